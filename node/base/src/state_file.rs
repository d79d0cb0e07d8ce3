//! A JSON file of the agent's state, replaced atomically. Its owner checks the format's version.

use std::marker::PhantomData;
use std::path::PathBuf;
use std::{fs, io};

use seams::{Disk, RealDisk};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::files::{self, if_exists};

/// It may hold secrets, so its mode is 0600 and errors never quote it. Methods block, and callers serialize writes.
pub struct StateFile<T>(PathBuf, PhantomData<fn() -> T>);

impl<T> StateFile<T> {
    /// The file and its directory need not exist.
    pub fn new(path: PathBuf) -> Self {
        Self(path, PhantomData)
    }

    /// A missing file is no error.
    pub fn remove(&self) -> io::Result<()> {
        self.with_path(if_exists(fs::remove_file(&self.0)).map(drop))
    }

    /// The error for contents that this release cannot use.
    pub fn invalid(&self) -> io::Error {
        let message = format!("{}: it is damaged, or of a later release", self.0.display());
        io::Error::new(io::ErrorKind::InvalidData, message)
    }

    fn with_path<R>(&self, result: io::Result<R>) -> io::Result<R> {
        let path = self.0.display();
        result.map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))
    }
}

impl<T: DeserializeOwned> StateFile<T> {
    /// `None` only if the file does not exist.
    pub fn read(&self) -> io::Result<Option<T>> {
        let bytes = self.with_path(if_exists(fs::read(&self.0)))?;
        let value = bytes.map(|bytes| client::from_slice(&bytes));
        value.transpose().map_err(|_| self.invalid())
    }
}

impl<T: Serialize> StateFile<T> {
    /// The value survives a power cut.
    pub fn write_synced(&self, value: &T) -> io::Result<()> {
        self.write(value, |bytes| RealDisk.write_atomic(&self.0, bytes))
    }

    /// The value survives a crash of the agent. A power cut may damage the file.
    pub fn write_unsynced(&self, value: &T) -> io::Result<()> {
        self.write(value, |bytes| {
            let temporary = self.0.with_extension("tmp");
            files::write(&temporary, bytes, 0o600)?;
            fs::rename(temporary, &self.0)
        })
    }

    fn write(&self, value: &T, replace: impl FnOnce(&[u8]) -> io::Result<()>) -> io::Result<()> {
        self.with_path(files::create_dirs(&seams::disk::parent(&self.0), 0o700))?;
        self.with_path(replace(&serde_json::to_vec(value)?))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_file_is_compact_json_and_private_also_in_errors() {
        for write in [StateFile::write_synced, StateFile::write_unsynced] {
            let root = tempfile::tempdir().unwrap();
            let path = root.path().join("state/a.json");
            write(&StateFile::new(path.clone()), &("hunter2", 1)).unwrap();
            assert_eq!(fs::read(&path).unwrap(), br#"["hunter2",1]"#);
            assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
            let error = StateFile::<Vec<u8>>::new(path).read().unwrap_err();
            assert!(!format!("{error:?}").contains("hunter2"));
        }
    }
}
