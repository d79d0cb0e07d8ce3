//! Why a package cannot be verified or installed.

use std::io;
use std::path::{Path, PathBuf};

/// Why a package cannot be verified or installed.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("cannot {0} {1}")]
    File(&'static str, PathBuf, #[source] io::Error),
    #[error("`{command}` failed: {reason}")]
    Command { command: String, reason: String },
    #[error("cannot read {0}: put it beside the package, or pass --sha256")]
    NoChecksums(PathBuf, #[source] io::Error),
    #[error(
        "{file} has no line `CHECKSUM  {name}`: use the file from the same build, or pass --sha256"
    )]
    NotListed { file: PathBuf, name: String },
    #[error("{file} has different checksums for {name}")]
    Ambiguous { file: PathBuf, name: String },
    #[error(
        "the package's SHA-256 is {found}, not {expected}: it is damaged or from another build"
    )]
    Checksum { found: String, expected: String },
    #[error("it is not the .deb, .rpm or .tar.gz of `make package`")]
    NotAPackage,
    #[error(
        "the package is for another architecture than {}",
        std::env::consts::ARCH
    )]
    Architecture,
    #[error(
        "the package's program does not run here, or is from a release without `upgrade apply`"
    )]
    DoesNotRun(#[source] Box<Error>),
    #[error("{0} has a format that this release does not read")]
    Format(&'static str),
    #[error("{path} needs {needed_mib} MiB of free space")]
    Space { path: PathBuf, needed_mib: u64 },
    #[error("it does not run in the systemd unit {0}, with --config")]
    NotAService(String),
    #[error("{0} belongs to dpkg, so it needs the .deb")]
    NeedsDeb(PathBuf),
    #[error("{0} belongs to rpm, so it needs the .rpm")]
    NeedsRpm(PathBuf),
    #[error("{0} is not from a .deb or .rpm, so it needs the tarball")]
    NeedsTarball(PathBuf),
    #[error("an earlier installation has not ended: see `journalctl --unit trireme-upgrade`")]
    Busy,
    #[error("{unit} {reason}")]
    NotReady { unit: String, reason: String },
    #[error("the installation was interrupted {0} times")]
    Interrupted(u32),
}

/// For `map_err`.
pub(crate) fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
    let path = path.to_path_buf();
    move |source| Error::File(action, path, source)
}
