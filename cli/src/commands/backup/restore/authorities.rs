//! Keeps a restore from bringing back authorities that were retired after its backup.
//!
//! A file cannot know of a later rotation. Newer backups beside it or in its cluster's target can prove one, and then
//! supply the keys, as the end of a target does. Without proof there is only a warning.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use backups::archive::{combine_keys, is_sealed, scratch, unseal};
use deploy::backup::{FileTag, SealedKeys, Secret};
use deploy::master::Shared;
use deploy::pki::rotation::is_rotated;
use raft_store::backup::saved;

use crate::base::output::{complain, say};
use crate::cli::RestoreArguments;
use crate::commands::backup::input::{Input, Origin};

/// Bounds the search in each directory.
const ENTRIES_MAX: usize = 1000;
const REMEDY: &str = "`trireme certs rotate` and `trireme certs retire` replace them";

/// A backup from after a rotation.
struct Later {
    path: PathBuf,
    keys: SealedKeys,
    authorities: Vec<u8>,
    /// Whether it is intact and has the cluster ID of the restored backup. The secret alone proves no more than a
    /// common ancestor.
    is_own: bool,
    revision: i64,
}

/// Replaces the backup's keys in `shared` with the newest that can be found. Returns the warning to print after the
/// restore, unless the authorities are known to be current or the operator passed them.
pub(super) fn update(
    input: &Input,
    shared: &mut Shared,
    arguments: &RestoreArguments,
) -> Result<Option<String>> {
    let (Some(then), Some(secret), None) =
        (&input.keys, &input.secret.read, &arguments.authorities)
    else {
        return Ok(None);
    };
    let header = input.source.header();
    if let Origin::Target {
        has_newest_keys: true,
        ..
    } = input.origin
    {
        return Ok(None);
    }
    let files = candidates(&input.origin, shared);
    let source = match newest(files, shared, secret, header.cluster_id)? {
        None => input.point(),
        Some(later) if later.is_own => {
            let mut warnings = Vec::new();
            *shared = combine_keys(then, &later.keys, secret, &mut warnings)?.open(secret)?;
            let path = later.path.display();
            say(&format!(
                "This backup is older than a rotation of the authorities, so the keys and settings are those of {path}."
            ));
            for warning in warnings {
                complain(&format!("warning: {warning}"));
            }
            path.to_string()
        }
        Some(later) => {
            let proof = format!(
                "this backup is older than a rotation of the authorities, as {} shows",
                later.path.display()
            );
            ensure!(
                arguments.force,
                "{proof}, but that one is damaged or has another cluster ID, as after a restore. Nothing was changed. \
                 Restore a backup from after the rotation, and then this one with --in-place; --force revives the \
                 retired credentials instead"
            );
            return Ok(Some(format!(
                "{proof}. It revives retired credentials, and those issued since do not work; {REMEDY}"
            )));
        }
    };
    Ok(Some(format!(
        "the authorities are those of {source}. If they were rotated later, this restore revives retired \
         credentials; {REMEDY}"
    )))
}

/// The files beside the backup, and those in the folders of its own and its cluster's target.
fn candidates(origin: &Origin, shared: &Shared) -> impl Iterator<Item = PathBuf> + use<> {
    let default =
        deploy::config::sibling(&deploy::config::StoreConfig::default().data_dir, "-backups");
    let target = shared
        .settings
        .get("backup-target")
        .and_then(|target| target.as_str());
    let mut targets = vec![target.map_or(default, PathBuf::from)];
    let mut dirs = Vec::new();
    match origin {
        Origin::File(file) => dirs.push(seams::disk::parent(file)),
        Origin::Target { target, .. } => {
            // It may be one folder of a target.
            let given = PathBuf::from(target.to_string());
            targets.extend([seams::disk::parent(&given), given]);
        }
        Origin::DataDir(_) => {}
    }
    let folders = targets.into_iter().flat_map(entries);
    dirs.extend(folders.map(|folder| folder.join("backups")));
    dirs.sort();
    dirs.dedup();
    dirs.into_iter()
        .flat_map(entries)
        .filter(|path| path.is_file())
}

/// The backup with the newest authorities, if they are newer than those of `shared`.
fn newest(
    files: impl Iterator<Item = PathBuf>,
    shared: &Shared,
    secret: &Secret,
    cluster_id: u64,
) -> Result<Option<Later>> {
    let mut best: Option<Later> = None;
    for path in files {
        let scratch = is_sealed(&path).then(scratch).transpose()?;
        let plain = match &scratch {
            Some(dir) => dir.path().join("backup"),
            None => path.clone(),
        };
        // Most files are no backups, or belong to another secret.
        if scratch.is_some() && unseal(&path, secret, &plain).is_err() {
            continue;
        }
        let Some((keys, authorities)) = read_keys(&plain, secret) else {
            continue;
        };
        if !is_rotated(&shared.api_authorities(), &authorities) {
            continue;
        }
        let summary = saved::verify(&seams::RealDisk, &plain, &mut |_| {});
        let tag = FileTag::of_file(&plain);
        let is_unchanged = tag.is_ok_and(|tag| tag.is_none_or(|tag| tag.verify(secret).is_ok()));
        let header = summary
            .ok()
            .filter(|_| is_unchanged)
            .map(|summary| summary.header);
        let found = Later {
            path,
            keys,
            authorities,
            is_own: header.iter().any(|header| header.cluster_id == cluster_id),
            revision: header.map_or(0, |header| header.revision),
        };
        if best.as_ref().is_none_or(|best| found.is_better_than(best)) {
            best = Some(found);
        }
    }
    Ok(best)
}

impl Later {
    fn is_better_than(&self, other: &Later) -> bool {
        if is_rotated(&self.authorities, &other.authorities) {
            return false;
        }
        is_rotated(&other.authorities, &self.authorities)
            || (self.is_own, self.revision) > (other.is_own, other.revision)
    }
}

/// A backup's keys and the API's authorities among them, if the secret opens them.
fn read_keys(file: &Path, secret: &Secret) -> Option<(SealedKeys, Vec<u8>)> {
    let keys = SealedKeys::of_file(file).ok()??;
    let authorities = keys.open(secret).ok()?.api_authorities();
    Some((keys, authorities))
}

fn entries(dir: PathBuf) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten();
    entries
        .take(ENTRIES_MAX)
        .flatten()
        .map(|entry| entry.path())
}
