//! Warns that a backup brings back the authorities of its time.
//!
//! A file cannot know of a later rotation. Newer backups beside it or in its cluster's target can prove one; without
//! proof the warning is conditional.

use std::path::{Path, PathBuf};

use anyhow::Result;
use backups::archive::{Target, list};
use deploy::backup::{SealedKeys, Secret};
use deploy::master::Shared;
use deploy::pki::rotation::is_rotated;

use crate::commands::backup::input::{Input, Origin};

/// Bounds the search in each directory.
const ENTRIES_MAX: usize = 1000;

/// `None` for the newest authorities of a target, and for those that the operator passed.
pub(super) async fn warning(input: &Input, shared: &Shared) -> Option<String> {
    let secret = input.secret.read.as_ref()?;
    let remedy = "`trireme certs rotate` and `trireme certs retire` replace them";
    let Origin::File(file) = &input.origin else {
        let millis = input.source.header().taken_at_ms;
        let is_newest = match &input.origin {
            Origin::Target { target, .. } => {
                has_newest(target, millis, secret).await.unwrap_or(false)
            }
            _ => false,
        };
        return (!is_newest).then(|| format!(
            "the authorities are the last ones in this folder of the target. If they were rotated later, this \
             restore revives retired credentials; {remedy}"
        ));
    };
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

/// Whether a point of the target comes with its newest keys: it is in the last folder, or a later secret opened it.
async fn has_newest(target: &Target, point_millis: i64, secret: &Secret) -> Result<bool> {
    let folders = list(target).await?;
    // A folder that is passed by itself hides its successors.
    if folders
        .iter()
        .any(|folder| folder.location == target.to_string())
    {
        return Ok(false);
    }
    let starts = Vec::from_iter(folders.iter().filter_map(|folder| folder.backups.first()));
    let begun = starts.partition_point(|start| start.time.as_millisecond() <= point_millis);
    let (earlier, later) = starts.split_at(begun);
    Ok(later.is_empty()
        || earlier
            .last()
            .is_some_and(|own| own.secret_id != secret.id()))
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
