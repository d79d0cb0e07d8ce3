//! A recovery in place: a restore in place whose source is the member's own database and whole log.
//!
//! Those can be read only while the member is stopped. The request file makes its process restart, and the start then
//! waits for the restore lock. The request orders nothing else: if the recovery fails or its process dies before the
//! journal is written, the member starts with its old data. Older releases ignore the file.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use seams::{Backoff, Disk};
use tokio::time::{Instant, sleep};

use super::journal::{self, Journal, STAGING_DIR};
use super::{InPlace, InPlaceError, RESTORE_LOCK_FILE, try_lock};
use crate::backup::live::Directories;
use crate::backup::recover::{SCRATCH, Stopped};
use crate::backup::restore::Restored;
use crate::backup::{Header, OnProgress, Source};
use crate::member::start::LOCK_FILE;
use crate::member::{Identity, StartError, exists};

/// Holds the name of the directory for the old data, which distinguishes one request from the next.
pub(super) const REQUEST_FILE: &str = "recovery.request";
/// How long a starting member waits for a recovery, which copies the whole database.
const START_TIMEOUT: Duration = Duration::from_secs(3600);
const LOCK_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(200));

/// A member that is stopped for a recovery. It can start once this is dropped.
pub struct Recovery {
    /// Whether the member ran before the request.
    pub was_running: bool,
    format_level: u32,
    journal: Journal,
    /// Released before the restore lock, since the member takes it right after that.
    _member_lock: Box<dyn Send + Sync>,
    restore: InPlace,
}

impl InPlace {
    /// Requests a restart of the member, and waits at most `timeout` until it has stopped.
    pub async fn stop_member(mut self, timeout: Duration) -> Result<Recovery, InPlaceError> {
        self.overrule_rivals();
        let disk = &*self.seams.disk;
        let dir = &self.dir;
        let refused = |why| InPlaceError::Refused(dir.clone(), why);
        let lock_file = dir.join(LOCK_FILE);
        let was_running = try_lock(disk, &lock_file)?.is_none();
        let journal = Journal::new(&self.seams, None);
        let request = dir.join(REQUEST_FILE);
        disk.write_atomic(&request, journal.aside.as_bytes())
            .map_err(|error| StartError::io("write", &request, error))?;
        // The request stays after a failure: a process that is still draining would exit without it.
        let Some(lock) = wait_for_lock(disk, &lock_file, timeout).await? else {
            return Err(refused(
                "its member did not stop, and may run an older release. Stop it and try again",
            ));
        };
        let is_following = Journal::load(disk, dir)?.is_some();
        let identity = Identity::load(disk, dir)?
            .filter(|identity| identity.cluster_id == self.cluster_id && !is_following)
            .ok_or_else(|| refused("its member is following another restore or recovery"))?;
        Ok(Recovery {
            was_running,
            format_level: identity.format,
            journal,
            _member_lock: lock,
            restore: self,
        })
    }
}

impl Recovery {
    /// The member's state with its whole log applied, including uncommitted entries. Drop it before the recovery.
    pub fn read(&self, files: &dyn Stopped) -> Result<Box<dyn Source>, InPlaceError> {
        let InPlace { seams, dir, .. } = &self.restore;
        let scratch = dir.join(SCRATCH);
        journal::remove_dir(&*seams.disk, &scratch)?;
        let header = Header {
            cluster_id: self.restore.cluster_id,
            member_id: self.restore.member_id,
            ..Header::default()
        };
        Ok(files.replay(dir, &scratch, header, None)?)
    }

    /// Builds the new member, which replaces the old one at the next start. Returns it, and the directory that the old
    /// one moves to.
    pub fn commit(
        &self,
        source: &mut dyn Source,
        files: &Directories,
        report: OnProgress<'_>,
    ) -> Result<(Restored, PathBuf), InPlaceError> {
        let disk = &*self.restore.seams.disk;
        let dir = &self.restore.dir;
        // The old cluster ID, the member and the first revision make the new ID unique without a fingerprint.
        let staged = self.restore.stage(source, [0; 32], 0, files, report)?;
        // A new cluster may have its format level only in its members' directories.
        let staging = dir.join(STAGING_DIR);
        let mut identity = Identity::load(disk, &staging)?
            .ok_or_else(|| InPlaceError::Refused(dir.clone(), "the new member is missing"))?;
        identity.format = self.format_level;
        identity.save(disk, &staging)?;
        self.journal.save(disk, dir)?;
        Ok((staged.restored, dir.join(&self.journal.aside)))
    }
}

/// If a recovery has requested a restart, the directory that it moves the old data to.
pub(super) fn requested(disk: &dyn Disk, dir: &Path) -> Result<Option<PathBuf>, StartError> {
    let path = dir.join(REQUEST_FILE);
    match disk.read(&path) {
        Ok(name) => Ok(Some(dir.join(&*String::from_utf8_lossy(&name)))),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(error) => Err(StartError::io("read", &path, error)),
    }
}

/// Waits for the end of a requested recovery, and removes its temporary files.
pub(super) async fn wait(disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
    let request = dir.join(REQUEST_FILE);
    if !exists(disk, &request)? {
        return Ok(());
    }
    tracing::info!("waiting for the recovery in place");
    let lock_file = dir.join(RESTORE_LOCK_FILE);
    let Some(_lock) = wait_for_lock(disk, &lock_file, START_TIMEOUT).await? else {
        let message = format!("{} is still in use by a recovery", dir.display());
        return Err(StartError::InUse(message));
    };
    // An offline recovery has the same scratch directory.
    let Some(_member_lock) = try_lock(disk, &dir.join(LOCK_FILE))? else {
        return Ok(());
    };
    let mut removed = journal::remove_dir(disk, &dir.join(SCRATCH));
    if Journal::load(disk, dir)?.is_none() {
        removed = removed.and(journal::remove_staged(disk, dir));
    }
    if let Err(error) = removed {
        tracing::warn!(%error, "cannot clean up after the recovery in place");
    }
    disk.remove_file(&request)
        .map_err(|error| StartError::io("remove", &request, error))
}

/// `None` if another process still holds the lock after `timeout`.
async fn wait_for_lock(
    disk: &dyn Disk,
    path: &Path,
    timeout: Duration,
) -> Result<Option<Box<dyn Send + Sync>>, StartError> {
    let started = Instant::now();
    let mut backoff = LOCK_BACKOFF;
    loop {
        let lock = try_lock(disk, path)?;
        if lock.is_some() || started.elapsed() >= timeout {
            return Ok(lock);
        }
        sleep(backoff.next_exact()).await;
    }
}

#[cfg(test)]
mod tests;
