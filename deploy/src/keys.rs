//! Rotation of the keys that all masters share: those that encrypt Secrets, and the authorities with the service
//! account key. `docs/design/keys.md` gives the reasons.
//!
//! - [`credentials`]: the list of all that a master holds; [`inventory`]: one master compared with it.
//! - [`ring`]: the state machine, without IO.
//! - [`keyring`]: the keys that this master holds; [`transfer`]: how they reach another master.
//! - [`encryption`], [`authorities`], `backup_secret`: the files that a ring stands for.
//! - [`local`]: all of a master's files, for either kind of keys.
//! - [`trust_bundle`]: how the authorities reach nodes. It shares `signature` with the transfer.
//!
//! It leaves the store and the API to `services::keys`.

pub mod authorities;
mod backup_secret;
pub mod credentials;
pub mod encryption;
pub mod inventory;
pub mod keyring;
pub mod local;
pub mod ring;
mod signature;
pub mod transfer;
pub mod trust_bundle;

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::files;
use crate::master::MasterError;
use crate::pki::PkiError;

/// The ConfigMap that nodes follow. Its data is a [`trust_bundle::SignedBundle`].
pub const AUTHORITIES: &str = "/api/v1/namespaces/kube-system/configmaps/trireme-authorities";
/// On a Node: the generation of its trust and its client certificate.
pub const GENERATION_ANNOTATION: &str = "trireme.io/key-generation";
/// On a Node: the number of CAs in the bundle that it has followed. It is 1 once the node has dropped the retired ones.
pub const TRUST_ANNOTATION: &str = "trireme.io/trusted-authorities";

/// Why keys could not be read, created or installed.
#[derive(Debug, Error)]
pub enum KeyError {
    /// A file could not be read or written.
    #[error("cannot {action} {path}")]
    File {
        /// `read` or `write`.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Keys or a file with them cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// The backup secret could not be read or kept.
    #[error(transparent)]
    Backup(#[from] crate::backup::BackupError),
    /// A certificate could not be issued.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The master's files could not be used.
    #[error(transparent)]
    Master(#[from] MasterError),
}

/// The text of a file, in UTF-8; `None` only if it does not exist.
fn read(path: &Path) -> Result<Option<Vec<u8>>, KeyError> {
    match seams::read_text(path) {
        Ok(text) => Ok(Some(text.into_bytes())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(KeyError::File {
            action: "read",
            path: path.into(),
            source,
        }),
    }
}

/// A file's text with the line ends that Trireme writes, whichever editor saved it since.
fn as_written(text: &str) -> String {
    text.trim_end().replace("\r\n", "\n") + "\n"
}

/// Replaces a file atomically unless it has these contents. Returns whether it was written.
fn write(path: &Path, contents: &[u8], mode: u32) -> Result<bool, KeyError> {
    if std::fs::read(path).is_ok_and(|found| found == contents) {
        return Ok(false);
    }
    let written = files::replace(path, contents, mode);
    written.map(|()| true).map_err(|source| KeyError::File {
        action: "write",
        path: path.into(),
        source,
    })
}

/// Whether a setting names this file, by whatever path. The file need not exist.
pub(crate) fn names(setting: &Path, file: &Path) -> bool {
    let dir = |path: &Path| path.parent().and_then(|dir| dir.canonicalize().ok());
    setting.file_name() == file.file_name() && dir(file).is_some() && dir(setting) == dir(file)
}
