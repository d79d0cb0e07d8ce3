//! Tries a target with the operations that backups need, before a master depends on it.

use std::path::Path;
use std::time::Duration;

use deploy::config::ServerConfig;
use seams::Tasks;
use tokio::time::timeout;

use super::cipher::random;
use super::space::{self, Usage};
use super::{ArchiveError, Result, S3Options, Target, check_durable};

/// Below the 30 s for which the other masters wait at least for this one to validate a change.
const PROBE_TIMEOUT: Duration = Duration::from_secs(25);
/// Written like a segment.
const CREATED: &str = "created";
/// Written like a backup.
const UPLOADED: &str = "uploaded";

/// Writes, reads, lists and deletes two small objects in the target of the master in `master_dir`.
///
/// # Errors
/// If this machine could not back up to it with these settings and variables.
pub async fn probe(
    config: &ServerConfig,
    master_dir: &Path,
    environment: Vec<(String, String)>,
    tasks: &Tasks,
) -> Result<()> {
    let location = config.backup.location(&config.store.data_dir);
    let Some(location) = location.map_err(ArchiveError::Settings)? else {
        return Ok(());
    };
    let options = S3Options::of_master(&config.backup, environment);
    let target = Target::open(&location, &options)?;
    let probed = timeout(PROBE_TIMEOUT, probe_target(&target, master_dir, tasks)).await;
    probed.map_err(|_| unusable(&target, format!("no response within {PROBE_TIMEOUT:?}")))?
}

pub(super) async fn probe_target(target: &Target, master_dir: &Path, tasks: &Tasks) -> Result<()> {
    // Not the name of a timeline, so listing, pruning and restores skip what a crash leaves.
    let folder = target.child(&format!("probe-{}", hex::encode(random::<8>()?)));
    let Some(dir) = folder.directory() else {
        return try_operations(target, &folder).await;
    };
    let (checked, master_dir) = (dir.clone(), master_dir.to_path_buf());
    let checking = tasks.blocking(move || check_directory(&checked, &master_dir));
    let outcome = match checking.await {
        Ok(()) => try_operations(target, &folder).await,
        Err(error) => Err(error),
    };
    // An empty folder that stays is harmless.
    let _ = tasks.blocking(move || std::fs::remove_dir(dir)).await;
    outcome
}

/// Checks the disk of the probe's folder, and creates the target as a master would.
fn check_directory(folder: &Path, master_dir: &Path) -> Result<()> {
    let target = seams::disk::parent(folder);
    check_durable(&target)?;
    space::prepare(&target, 0, Usage::Backup, Some(master_dir))
}

async fn try_operations(target: &Target, folder: &Target) -> Result<()> {
    // The result is false if a retry met the first attempt, so only the read below decides.
    folder.create(CREATED, CREATED.into()).await?;
    let outcome = try_after_create(target, folder).await;
    // Backups work without the permission to delete, and retention reports its lack.
    let names = [CREATED, UPLOADED].map(String::from);
    let _ = folder.delete(names.into_iter()).await;
    outcome
}

async fn try_after_create(target: &Target, folder: &Target) -> Result<()> {
    if folder.create(CREATED, "overwritten".into()).await? {
        let reason = "it does not enforce conditional writes (If-None-Match)";
        return Err(unusable(target, reason.into()));
    }
    let parts = futures::stream::iter([Ok(UPLOADED.into())]);
    folder.upload(UPLOADED, parts).await?;
    let listed = folder.list(|name, _| Some(name.to_string())).await?;
    for name in [CREATED, UPLOADED] {
        if folder.get_range(name, 0..name.len() as u64).await? != name {
            return Err(folder.damaged(name, "it differs from what was written"));
        }
        if !listed.iter().any(|listed| listed == name) {
            let reason = "it does not list an object that was written";
            return Err(unusable(target, reason.into()));
        }
    }
    Ok(())
}

fn unusable(target: &Target, reason: String) -> ArchiveError {
    ArchiveError::Access {
        action: "use",
        path: target.to_string(),
        reason,
    }
}
