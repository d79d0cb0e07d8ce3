//! Keeps the backup secret. Backups may exist anywhere, so no reset can tell that it is no longer needed.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use deploy::backup::{BackupError, Secret};
use deploy::{files, master};

/// The file with the secret of the master in `dir`, if deleting `doomed` would remove it.
pub(super) fn find(dir: &Path, doomed: &[PathBuf]) -> Option<PathBuf> {
    // Unreadable settings have been reported, and need --force.
    let named = master::settings(dir)
        .ok()
        .and_then(|config| config.backup.backup_secret_file);
    let mut files = [Secret::path(dir)].into_iter().chain(named);
    files.find(|file| {
        doomed.iter().any(|path| file.starts_with(path)) && file.try_exists().unwrap_or(true)
    })
}

/// Copies the file to where it outlives the reset, and returns the copy's path.
pub(super) fn keep(dir: &Path, file: &Path) -> Result<PathBuf> {
    let copy = || match Secret::read(file) {
        // The operator may be able to repair it.
        Err(BackupError::NotASecret(_)) => {
            let kept = Secret::kept_dir(dir);
            let path = kept.join(format!(
                "{}.damaged",
                jiff::Timestamp::now().as_millisecond()
            ));
            files::private_dir(&kept)?;
            files::replace(&path, &std::fs::read(file)?, files::SECRET)?;
            anyhow::Ok(path)
        }
        secret => Ok(secret?.keep(dir)?),
    };
    copy().with_context(|| {
        format!(
            "cannot keep the backup secret: move {} away and reset again",
            file.display()
        )
    })
}
