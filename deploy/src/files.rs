//! Files that are there whole or not at all.

pub mod tree;

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// Mode of files that everyone may read.
pub const PUBLIC: u32 = 0o644;

/// Mode of files that hold secrets.
pub const SECRET: u32 = 0o600;

/// Writes a file by renaming a finished one into place, durably, replacing what was there.
///
/// The mode holds from the first byte on: a secret is never readable by others for a moment.
pub fn replace(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    draft(path, contents, mode)?.persist(path)?;
    sync_parent(path)
}

/// Writes a file that must not exist yet.
///
/// # Errors
/// `AlreadyExists` if it does, which leaves it as it is.
pub(crate) fn create(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    draft(path, contents, mode)?.persist_noclobber(path)?;
    sync_parent(path)
}

/// Reads a regular file of bounded size, so that a wrong path neither blocks nor fills the memory.
///
/// # Errors
/// If it is unreadable, larger, or of another type.
pub fn read_bounded(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > max_bytes {
        let message = format!("it is not a regular file of at most {max_bytes} bytes");
        return Err(io::Error::other(message));
    }
    let mut bytes = Vec::new();
    let file = fs::File::open(path)?;
    file.take(max_bytes).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// [`read_bounded`] for a text file.
///
/// # Errors
/// Also if it is not text.
pub fn read_text_bounded(path: &Path, max_bytes: u64) -> io::Result<String> {
    plain_text::decode_file(&read_bounded(path, max_bytes)?, path)
}

/// A directory that only its owner may enter. One that exists stays as it is: it may be somebody's home, or `/tmp`.
pub fn private_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    match DirBuilder::new().mode(0o700).create(path) {
        Err(_) if path.is_dir() => Ok(()),
        made => made,
    }
}

/// What was removed may have been absent.
pub fn gone(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Resolves the symbolic links of a path whose end need not exist.
///
/// # Errors
/// If a directory on the way cannot be read.
pub fn resolve(path: &Path) -> io::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    match (path.canonicalize(), path.parent().zip(path.file_name())) {
        (Err(error), Some((parent, name))) if error.kind() == io::ErrorKind::NotFound => {
            Ok(resolve(parent)?.join(name))
        }
        (resolved, _) => resolved,
    }
}

/// A synced temporary file beside `path`, which is removed when it is dropped.
pub fn draft(path: &Path, contents: &[u8], mode: u32) -> io::Result<NamedTempFile> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(mode);
    let mut file = tempfile::Builder::new()
        .prefix(&format!(
            "{}.",
            path.file_name().unwrap_or_default().display()
        ))
        .suffix(".tmp")
        .make_in(seams::disk::parent(path), |path| options.open(path))?;
    file.as_file_mut().write_all(contents)?;
    file.as_file().sync_all()?;
    Ok(file)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    fs::File::open(seams::disk::parent(path))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn only_new_directories_are_made_private() {
        let dir = tempfile::tempdir().unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o7777;
        fs::set_permissions(dir.path(), Permissions::from_mode(0o1777)).unwrap();
        private_dir(dir.path()).unwrap();
        assert_eq!(mode(dir.path()), 0o1777);
        let new = dir.path().join("a/b");
        private_dir(&new).unwrap();
        assert_eq!(mode(&new), 0o700);
        fs::write(new.join("c"), "").unwrap();
        assert!(private_dir(&new.join("c")).is_err());
    }

    #[test]
    fn a_large_file_and_a_device_are_not_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "abc").unwrap();
        assert_eq!(read_bounded(file.path(), 3).unwrap(), b"abc");
        assert!(read_bounded(file.path(), 2).is_err());
        assert!(read_bounded(Path::new("/dev/null"), 3).is_err());
    }

    #[test]
    fn concurrent_writers_of_one_file_all_succeed() {
        let dir = tempfile::tempdir().unwrap();
        let path = &dir.path().join("f");
        std::thread::scope(|scope| {
            for byte in 0..4 {
                scope.spawn(move || {
                    for _ in 0..20 {
                        replace(path, &[byte; 100], SECRET).unwrap();
                        let found = fs::read(path).unwrap();
                        assert_eq!(found, [found[0]; 100]);
                    }
                });
            }
        });
    }

    #[test]
    fn create_never_overwrites_and_replace_does() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        create(&path, b"one", SECRET).unwrap();
        let again = create(&path, b"two", SECRET).unwrap_err();
        assert_eq!(again.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"one");
        replace(&path, b"three", PUBLIC).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"three");
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            PUBLIC
        );
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            1,
            "no temporary file stays"
        );
    }
}
