//! Warns that a backup file brings back the authorities of its time.
//!
//! A file cannot know of a later rotation. Newer backups beside it or in its cluster's target can prove one; without
//! proof the warning is conditional.

use std::path::{Path, PathBuf};

use deploy::backup::{SealedKeys, Secret};
use deploy::master::Shared;
use deploy::pki::rotation::is_rotated;

use super::input::{Input, Origin};

/// Bounds the search in each directory.
const ENTRIES_MAX: usize = 1000;

/// `None` for a target, which supplies its newest authorities, and for authorities that the operator passed.
pub(super) fn warning(input: &Input, shared: &Shared) -> Option<String> {
    let (Origin::File(file), Some(secret)) = (&input.origin, &input.secret.read) else {
        return None;
    };
    let remedy = "`trireme certs rotate` and `trireme certs retire` replace them";
    Some(match later_backup(file, shared, secret) {
        Some(later) => format!(
            "this backup is older than a rotation of the authorities, as {} shows. It revives retired \
             credentials, and those issued since do not work; {remedy}",
            later.display()
        ),
        None => format!(
            "the authorities are those of {}. If they were rotated later, this restore revives retired \
             credentials; {remedy}",
            input.point()
        ),
    })
}

fn later_backup(file: &Path, shared: &Shared, secret: &Secret) -> Option<PathBuf> {
    let default =
        deploy::config::sibling(&deploy::config::StoreConfig::default().data_dir, "-backups");
    let target = shared
        .settings
        .get("backup-target")
        .and_then(|target| target.as_str());
    let folders =
        entries(target.map_or(default, PathBuf::from)).map(|folder| folder.join("backups"));
    let dirs = [seams::disk::parent(file)].into_iter().chain(folders);
    let open = |path: &Path| SealedKeys::of_file(path).ok()??.open(secret).ok();
    let is_later = |other: Shared| is_rotated(shared.api_authorities(), other.api_authorities());
    dirs.flat_map(entries)
        .find(|path| path.is_file() && open(path).is_some_and(is_later))
}

fn entries(dir: PathBuf) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten();
    entries
        .take(ENTRIES_MAX)
        .flatten()
        .map(|entry| entry.path())
}
