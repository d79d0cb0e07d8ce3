//! The errors of backups and the archive. Each message is complete without its source, since `status` shows it.

use std::error::Error;
use std::path::{Path, PathBuf};

use seams::error_chain;
use thiserror::Error;

use super::Position;

/// Why a backup, a segment or a restore failed.
#[derive(Debug, Error)]
pub enum ArchiveError {
    /// The settings cannot be used.
    #[error("{0}")]
    Settings(String),
    /// An object or a local file could not be accessed.
    #[error("cannot {action} {path}: {reason}")]
    Access {
        /// The operation.
        action: &'static str,
        /// The object or file.
        path: String,
        /// The cause.
        reason: String,
    },
    /// A write would use the space that is reserved for the store.
    #[error(
        "the disk of {} is full: {} MiB are free, and backups leave {} MiB to others. Free some space or set \
         another backup-target",
        dir.display(), free >> 20, reserve >> 20
    )]
    Full {
        /// The directory.
        dir: PathBuf,
        /// Free bytes.
        free: u64,
        /// Bytes that must stay free.
        reserve: u64,
    },
    /// The disk of a directory is absent, so a write would go to the disk below it.
    #[error("{} is not mounted: mount it, or {otherwise} if the disk is gone for good", point.display())]
    NotMounted {
        /// The mount point.
        point: PathBuf,
        /// How to accept the directory without the disk.
        otherwise: String,
    },
    /// An object that is needed does not exist.
    #[error("{0} is missing")]
    Missing(String),
    /// An object fails its checks.
    #[error("{path} is damaged: {reason}")]
    Damaged {
        /// The object.
        path: String,
        /// The check that failed.
        reason: String,
    },
    /// The secret is not the one that the backup was sealed with.
    #[error(
        "wrong secret: the backup needs the secret with ID {wanted}, and this one has ID {given}"
    )]
    WrongSecret {
        /// The ID of the backup's secret.
        wanted: String,
        /// The ID of the given secret.
        given: String,
    },
    /// The history between a backup and the requested point is not complete.
    #[error(
        "{cause}. Nothing was restored. The last point before it is {reached}: restore that with --at {}",
        reached.revision
    )]
    Incomplete {
        /// The missing or damaged part.
        cause: String,
        /// The last point that can be restored.
        reached: Position,
    },
    /// The target does not hold the requested point, or holds it more than once.
    #[error("{0}")]
    NoSuchPoint(String),
    /// This member cannot prove that it continues a timeline. It holds the reason.
    #[error("{0}")]
    Diverged(String),
    /// Only a backup that is not authenticated leads to the requested point.
    #[error(
        "{0} is not authenticated: an earlier release wrote it, or somebody without the backup secret. If you trust \
         everyone who can write there, pass --allow-unauthenticated"
    )]
    Unauthenticated(String),
    /// The bucket cannot be an arbiter.
    #[error(
        "{0} does not enforce conditional writes (If-None-Match): use a service that does, and restart this master"
    )]
    Unconditional(String),
    /// The store or the master's keys could not be read, or a test restore failed.
    #[error("cannot {action}: {reason}")]
    Failed {
        /// The operation.
        action: &'static str,
        /// The cause.
        reason: String,
    },
}

impl ArchiveError {
    /// Whether an object is missing, damaged or inaccessible. The last may also be an outage of the whole target.
    pub(super) fn is_unreadable(&self) -> bool {
        matches!(
            self,
            Self::Missing(_) | Self::Damaged { .. } | Self::Access { .. }
        )
    }

    /// For `map_err` on a local file.
    pub(super) fn io<E: Error + 'static>(
        action: &'static str,
        path: &Path,
    ) -> impl FnOnce(E) -> Self {
        move |error| Self::Access {
            action,
            path: path.display().to_string(),
            reason: error_chain(&error),
        }
    }

    /// For `map_err` on any other operation.
    pub(super) fn failed<E: Error + 'static>(action: &'static str) -> impl FnOnce(E) -> Self {
        move |error| Self::Failed {
            action,
            reason: error_chain(&error),
        }
    }
}
