//! Traversal of directory trees that containers control. It follows no symlink, and neither its
//! stack nor its number of descriptors grows with the depth of the tree.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{FileType, fstat};

use super::handles;

/// A directory whose entries are being visited.
struct Level {
    name: OsString,
    identity: (u64, u64),
    unvisited: Vec<OsString>,
}

impl Level {
    fn read(directory: &OwnedFd, name: OsString) -> io::Result<Self> {
        let entries = std::fs::read_dir(handles::path(directory))?;
        let names = entries.map(|entry| Ok(entry?.file_name()));
        Ok(Self {
            name,
            identity: handles::identity(directory)?,
            unvisited: names.collect::<io::Result<_>>()?,
        })
    }
}

/// Visits everything below `root`. Both closures get a directory and the name of an entry in it.
/// `enter` returns the entry's descriptor to descend into it; `leave` follows after its contents.
pub(super) fn walk(
    root: OwnedFd,
    mut enter: impl FnMut(&OwnedFd, &Path) -> io::Result<Option<OwnedFd>>,
    mut leave: impl FnMut(&OwnedFd, &Path) -> io::Result<()>,
) -> io::Result<()> {
    let mut level = Level::read(&root, OsString::new())?;
    let mut parents = Vec::new();
    let mut directory = root;
    loop {
        if let Some(name) = level.unvisited.pop() {
            if let Some(child) = enter(&directory, name.as_ref())? {
                parents.push(std::mem::replace(&mut level, Level::read(&child, name)?));
                directory = child;
            }
            continue;
        }
        let Some(parent) = parents.pop() else {
            return Ok(());
        };
        directory = handles::entry(&directory, Path::new(".."))?;
        if handles::identity(&directory)? != parent.identity {
            return Err(io::Error::other("a directory was moved during traversal"));
        }
        leave(&directory, level.name.as_ref())?;
        level = parent;
    }
}

pub(super) fn is_directory(handle: &OwnedFd) -> io::Result<bool> {
    Ok(FileType::from_raw_mode(fstat(handle)?.st_mode) == FileType::Directory)
}

/// The number of entries below `root` that are not directories.
pub(super) fn count_files(root: OwnedFd) -> io::Result<usize> {
    let mut count = 0;
    let enter = |directory: &OwnedFd, name: &Path| {
        let entry = handles::entry(directory, name)?;
        let is_directory = is_directory(&entry)?;
        count += usize::from(!is_directory);
        Ok(is_directory.then_some(entry))
    };
    walk(root, enter, |_, _| Ok(()))?;
    Ok(count)
}
