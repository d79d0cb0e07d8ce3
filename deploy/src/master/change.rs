//! Changing a shared setting on all masters. `docs/design/configuration.md` gives the reasons.
//!
//! - [`rollout`]: the state machine, without IO; [`rules`]: the settings that must not change.
//! - `snapshot`: a master's settings in a form that can be compared with another's.
//! - `payload`: a new value with its files; `directory`: staging and committing it.
//!
//! It leaves the store to `services::settings`, and restarts to the binary.

mod directory;
mod payload;
pub mod rollout;
pub mod rules;
mod snapshot;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use thiserror::Error;

use super::MasterError;
use crate::backup::BackupError;
use crate::config::ConfigError;

pub(super) use directory::APPLIED_FILE;
pub use directory::{Applied, Directory, Edits, Update};
pub use payload::{Payload, Slot};
pub use snapshot::{Setting, Snapshot};

/// Why a setting cannot be changed.
#[derive(Debug, Error)]
pub enum ChangeError {
    /// A file cannot be read or written.
    #[error(transparent)]
    Master(#[from] MasterError),
    /// The resulting settings are invalid.
    #[error("the settings are invalid")]
    Config(#[from] ConfigError),
    /// A value cannot be sealed, or the backup secret cannot be read.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// A value is sealed with the backup secret of this ID.
    #[error(
        "the value is sealed with the backup secret {0}, which this master lacks: copy pki/backup.secret from \
         another master"
    )]
    UnknownSecret(String),
    /// A value in the store was put there by somebody else than the command.
    #[error("the stored value was not sealed for this change of the setting: set it again")]
    Replayed,
    /// A change of `server.yaml` would have no effect.
    #[error(
        "{0} is set by a flag or a variable, which overrides server.yaml: remove it from server.env or the unit"
    )]
    Overridden(String),
    /// The value of a setting that names a file is empty.
    #[error("the path is empty: name a file, or remove the setting with `trireme config unset`")]
    EmptyPath,
    /// The setting is unknown to this release, or belongs to one machine.
    #[error("{0} is not a shared setting of this release")]
    NotShared(String),
    /// The record of the last applied change cannot be used.
    #[error(
        "{0} is damaged or from a later release: delete it, and the master applies all changes again"
    )]
    Applied(PathBuf),
}
