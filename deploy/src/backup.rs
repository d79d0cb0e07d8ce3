//! The part of a backup that is not in the store: a control plane's keys and settings, sealed with the backup secret.
//!
//! - `secret`: the backup secret, equal on all masters
//! - `sealed`: [`crate::master::Shared`], encrypted with it
//! - `file`: how a tag and sealed keys are attached to a snapshot, which stays one that etcd reads
//! - `encrypted`: whether an encryption configuration has the keys that a snapshot needs
//! - `stale`: the entries of a snapshot that describe its former masters
//!
//! Snapshots and data directories are `raft_store::backup`'s.

mod encrypted;
mod file;
mod sealed;
mod secret;
mod stale;

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::master::MasterError;

pub use encrypted::KeyCheck;
pub use file::{Attach, FileTag};
pub use sealed::SealedKeys;
pub use secret::Secret;
pub use stale::WithoutFormerMasters;

/// Why keys could not be sealed or opened.
#[derive(Debug, Error)]
pub enum BackupError {
    /// A file could not be read or written.
    #[error("cannot {action} {path}")]
    File {
        /// The operation that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// Why it failed.
        source: io::Error,
    },
    /// A file holds something else than a secret.
    #[error(
        "{0} does not hold a backup secret: expected the 64 hexadecimal digits that \
         `trireme backup secret` prints, saved as UTF-8"
    )]
    NotASecret(PathBuf),
    /// The keys were sealed with another secret.
    #[error(
        "wrong backup secret: the backup needs the secret with the ID {needed}, and this one has the ID {given}"
    )]
    WrongSecret {
        /// The ID in the backup.
        needed: String,
        /// The ID of the given secret.
        given: String,
    },
    /// The sealed keys are in an unknown format.
    #[error("the keys in the backup were written by a newer release: restore it with that release")]
    NewerFormat,
    /// The sealed keys or the snapshot are not what was written.
    #[error("the backup is damaged: {0}")]
    Damaged(&'static str),
    /// The file does not match its tag.
    #[error(
        "the backup was changed after it was saved: it fails authentication with the backup secret"
    )]
    Changed,
    /// The keys could not be encrypted.
    #[error("cannot seal the master's keys")]
    Seal,
    /// The master's files could not be read.
    #[error(transparent)]
    Master(#[from] MasterError),
}

/// Creates the secret of a new master, and returns the advice to keep it.
pub fn secret_notice(dir: &Path) -> Result<String, BackupError> {
    Secret::ensure(dir)?;
    Ok(format!(
        "Keep a copy of {} away from the masters, such as in a password manager.\n\
         It is the backup secret: without it, no backup of this cluster can be restored.",
        Secret::path(dir).display()
    ))
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> BackupError {
    let path = path.to_path_buf();
    move |source| BackupError::File {
        action,
        path,
        source,
    }
}
