//! Removal of trees that may contain mounts. A mount is unmounted and never entered, so the data of
//! host paths and PersistentVolumes cannot be deleted. A pod's CSI volumes are left to their drivers.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use node_base::files::if_exists;
use rustix::fs::{AtFlags, unlinkat};
use rustix::io::Errno;

use super::unmount::Unmount;
use super::{handles, plan, subpath, walk};

const CSI_PLUGIN: &str = "csi";

/// Removes a file or a tree. Succeeds if it does not exist. Not for a pod's whole directory.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    visit(path, remove_entry, remove_directory).map_err(located("remove", path))
}

/// Like [`remove`], but it deletes nothing unless every mount in the tree was idle and is gone.
pub(crate) fn remove_if_idle(path: &Path) -> io::Result<()> {
    unmount_idle(path)?;
    remove(path)
}

/// Unmounts every idle mount in a tree, and then fails if one was not.
pub(crate) fn unmount_idle(path: &Path) -> io::Result<()> {
    let mut failure = None;
    let enter = |directory: &OwnedFd, name: &Path| match uncover(directory, name, Unmount::Strict) {
        Ok(Some(entry)) if walk::is_directory(&entry)? => Ok(Some(entry)),
        Ok(_) => Ok(None),
        Err(error) => {
            failure.get_or_insert(error);
            Ok(None)
        }
    };
    let visited = visit(path, enter, |_, _| Ok(()));
    let result = failure.map_or(visited, Err);
    result.map_err(located("unmount below", path))
}

/// Removes a pod's `subPath` mounts. A lazy unmount would hide a writer from the volume's driver.
pub(super) fn remove_subpaths(pod_dir: &Path) -> io::Result<()> {
    let subpaths = pod_dir.join(subpath::DIRECTORY);
    if seams::Mutant::CleanupEntersMounts.is_planted() {
        let _ = std::fs::remove_dir_all(&subpaths);
    }
    remove_if_idle(&subpaths)
}

/// Removes a pod's volumes and device links.
pub(super) fn remove_all_but_csi(pod_dir: &Path) -> io::Result<()> {
    for csi in csi_dirs(pod_dir) {
        let parent = seams::disk::parent(&csi);
        if handles::is_mount_point(pod_dir)? || handles::is_mount_point(&parent)? {
            return Err(located("remove", &parent)(Errno::XDEV.into()));
        }
        for plugin in if_exists(parent.read_dir())?.into_iter().flatten() {
            let plugin = plugin?.path();
            if plugin != csi {
                remove(&plugin)?;
            }
        }
    }
    Ok(())
}

/// Fails while a CSI volume is left.
pub(super) fn remove_empty_volume_dirs(pod_dir: &Path) -> io::Result<()> {
    for csi in csi_dirs(pod_dir) {
        let parent = seams::disk::parent(&csi);
        for directory in [csi, parent] {
            let removed = match if_exists(std::fs::remove_dir(&directory)) {
                Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Err(io::Error::new(
                    ErrorKind::ResourceBusy,
                    "a CSI volume has not been unpublished",
                )),
                result => result,
            };
            removed.map_err(located("remove", &directory))?;
        }
    }
    Ok(())
}

/// Removes a pod's directory when no driver will run again, which is only at a reset.
pub(crate) fn remove_pod_without_drivers(pod_dir: &Path) -> io::Result<()> {
    remove_subpaths(pod_dir)?;
    for csi in csi_dirs(pod_dir) {
        remove_if_idle(&csi)?;
    }
    remove(pod_dir)
}

fn csi_dirs(pod_dir: &Path) -> [PathBuf; 2] {
    [
        plan::plugin_dir(pod_dir, CSI_PLUGIN),
        plan::device_dir(pod_dir, CSI_PLUGIN),
    ]
}

fn located(action: &str, path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| {
        io::Error::new(
            error.kind(),
            format!("{action} {}: {error}", path.display()),
        )
    }
}

/// A [`walk::walk`] that includes the root.
fn visit(
    path: &Path,
    mut enter: impl FnMut(&OwnedFd, &Path) -> io::Result<Option<OwnedFd>>,
    leave: fn(&OwnedFd, &Path) -> io::Result<()>,
) -> io::Result<()> {
    let name = Path::new(path.file_name().ok_or(Errno::INVAL)?);
    let Some(parent) = if_exists(handles::open(&seams::disk::parent(path)))? else {
        return Ok(());
    };
    if let Some(root) = enter(&parent, name)? {
        walk::walk(root, enter, leave)?;
        leave(&parent, name)?;
    }
    Ok(())
}

/// Unmounts what is mounted on an entry, and opens it. `None` if it does not exist.
fn uncover(directory: &OwnedFd, name: &Path, unmount: Unmount) -> io::Result<Option<OwnedFd>> {
    loop {
        match handles::entry(directory, name) {
            Err(Errno::XDEV) => unmount.entry(directory, name)?,
            result => return if_exists(result.map_err(Into::into)),
        }
    }
}

/// Unlinks an entry. A directory is returned instead.
fn remove_entry(directory: &OwnedFd, name: &Path) -> io::Result<Option<OwnedFd>> {
    let Some(entry) = uncover(directory, name, Unmount::Lazy)? else {
        return Ok(None);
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
