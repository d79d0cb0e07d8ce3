//! Idempotent bind mounts in the mount namespace of the calling thread.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use rustix::mount::{MountFlags, UnmountFlags, mount_bind, mount_remount, unmount};

/// Mounts a directory on one that exists.
pub(super) fn bind(source: &Path, target: &str) -> io::Result<()> {
    if !is_mounted(target) {
        mount_bind(source, target)?;
    }
    Ok(())
}

/// Never lazy: a mount that is in use stays, and the call fails.
pub(super) fn unbind(target: &str) -> io::Result<()> {
    if is_mounted(target) {
        unmount(target, UnmountFlags::NOFOLLOW)?;
    }
    Ok(())
}

/// The driver creates the target, and the caller its parent.
pub(super) fn publish(staging: &str, target: &str, is_read_only: bool) -> io::Result<()> {
    if !is_mounted(staging) {
        return Err(io::Error::other(format!(
            "nothing is staged at {staging:?}"
        )));
    }
    ignoring(ErrorKind::AlreadyExists, fs::create_dir(target))?;
    bind(Path::new(staging), target)?;
    if is_read_only {
        mount_remount(target, MountFlags::BIND | MountFlags::RDONLY, "")?;
    }
    Ok(())
}

pub(super) fn unpublish(target: &str) -> io::Result<()> {
    unbind(target)?;
    ignoring(ErrorKind::NotFound, fs::remove_dir(target))
}

/// The mount points of a directory with a unique name, and of anything below it.
pub(super) fn mount_points(dir: &Path) -> io::Result<Vec<String>> {
    // A node with its own PID namespace does not see this thread.
    let table = fs::read_to_string("/proc/thread-self/mountinfo")
        .or_else(|_| fs::read_to_string("/proc/1/mountinfo"))?;
    let mount_point = |line: &str| {
        let mut fields = line.split(' ');
        let (root, point) = (Path::new(fields.nth(3)?), fields.next()?);
        let is_inside = root.iter().any(|part| Some(part) == dir.file_name());
        is_inside.then(|| point.to_owned())
    };
    Ok(table.lines().filter_map(mount_point).collect())
}

fn is_mounted(path: &str) -> bool {
    let status = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
    status.is_ok_and(|status| status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

fn ignoring(kind: ErrorKind, result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == kind => Ok(()),
        other => other,
    }
}
