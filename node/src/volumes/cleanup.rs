//! Removal of trees that may contain mounts. A mount is detached and never entered, so the data of
//! host paths and PersistentVolumes cannot be deleted.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{AtFlags, unlinkat};
use rustix::io::Errno;
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_change, unmount};

use super::{handles, walk};
use crate::files::if_exists;

/// Removes a file or a tree. Succeeds if it does not exist.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    let located = |error: io::Error| {
        io::Error::new(error.kind(), format!("remove {}: {error}", path.display()))
    };
    remove_tree(path).map_err(located)
}

fn remove_tree(path: &Path) -> io::Result<()> {
    let name = Path::new(path.file_name().ok_or(Errno::INVAL)?);
    let Some(parent) = if_exists(handles::open(&seams::disk::parent(path)))? else {
        return Ok(());
    };
    if let Some(root) = remove_entry(&parent, name)? {
        walk::walk(root, remove_entry, remove_directory)?;
        remove_directory(&parent, name)?;
    }
    Ok(())
}

/// Detaches what is mounted on an entry, then unlinks it. A directory is returned instead.
fn remove_entry(directory: &OwnedFd, name: &Path) -> io::Result<Option<OwnedFd>> {
    let entry = loop {
        match handles::entry(directory, name) {
            Ok(entry) => break entry,
            Err(Errno::XDEV) => detach(&handles::path(directory).join(name))?,
            Err(Errno::NOENT) => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    };
    if walk::is_directory(&entry)? {
        return Ok(Some(entry));
    }
    if_exists(unlinkat(directory, name, AtFlags::empty()).map_err(Into::into))?;
    Ok(None)
}

fn remove_directory(parent: &OwnedFd, name: &Path) -> io::Result<()> {
    if_exists(unlinkat(parent, name, AtFlags::REMOVEDIR).map_err(Into::into)).map(drop)
}

pub(super) fn detach(mount_point: &Path) -> io::Result<()> {
    // A bind mount is a peer of its source. Unless it is made private first, detaching its
    // submounts would also unmount their originals on the host.
    let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    mount_change(mount_point, private)?;
    let flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
    Ok(unmount(mount_point, flags)?)
}

#[cfg(test)]
mod tests {
    use rustix::fs::{Mode, mkdirat};

    use super::*;
    use crate::volumes::tests::names;

    #[test]
    fn deep_trees_are_removed_and_symlinks_are_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let [tree, kept] = ["tree", "kept"].map(|name| directory.path().join(name));
        std::fs::create_dir_all(kept.join("data")).unwrap();
        std::fs::create_dir(&tree).unwrap();
        std::os::unix::fs::symlink(&kept, tree.join("link")).unwrap();
        // Deeper than PATH_MAX and than the usual limit on descriptors.
        let mut level = handles::open(&tree).unwrap();
        for _ in 0..2100 {
            mkdirat(&level, "d", Mode::RWXU).unwrap();
            level = handles::entry(&level, Path::new("d")).unwrap();
        }
        remove(&tree).unwrap();
        remove(&tree.join("absent")).unwrap();
        assert_eq!(names(directory.path()), ["kept"]);
        assert_eq!(names(&kept), ["data"]);
    }
}
