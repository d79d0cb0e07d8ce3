//! Why a host cannot be set up.

use std::io;
use std::path::{Path, PathBuf};

/// Why a host cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An operation on a file, a mount or a program failed.
    #[error("cannot {action} {path}")]
    Io {
        /// The operation.
        action: &'static str,
        /// Its object.
        path: PathBuf,
        /// Why it failed.
        source: io::Error,
    },
    /// containerd exited or did not open its socket in time.
    #[error("containerd failed to start ({how}); the end of {log}:\n{tail}")]
    Containerd {
        /// Its exit status, or the timeout.
        how: String,
        /// Its log file.
        log: PathBuf,
        /// The last lines of its log.
        tail: String,
    },
}

impl Error {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
        let path = path.to_path_buf();
        move |source| Error::Io {
            action,
            path,
            source,
        }
    }
}
