//! `O_PATH` descriptors. Containers can swap files for symlinks at any time, so a path in a volume
//! is resolved once and then used only through its descriptor.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, OFlags, ResolveFlags, StatxAttributes, StatxFlags};
use rustix::fs::{fstat, openat2, statx};
use rustix::io::Errno;

/// `openat2` asks for a retry when a rename or a mount anywhere races with resolving `..`.
const RESOLVE_ATTEMPTS: usize = 32;

/// Opens a trusted path, following symlinks.
pub(crate) fn open(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?)
}

/// Opens an untrusted path. `scope` is `BENEATH` or `IN_ROOT`.
pub(crate) fn resolve(root: impl AsFd, path: &Path, scope: ResolveFlags) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let scope = scope | ResolveFlags::NO_MAGICLINKS;
    for _ in 0..RESOLVE_ATTEMPTS {
        match openat2(&root, path, flags, Mode::empty(), scope) {
            Err(Errno::AGAIN) => {}
            Err(Errno::XDEV) => return Err(outside()),
            result => return Ok(result?),
        }
    }
    Err(Errno::AGAIN.into())
}

pub(super) fn outside() -> io::Error {
    io::Error::new(
        io::ErrorKind::CrossesDevices,
        "the path leads outside the volume, or through a broken link",
    )
}

/// Opens a directory entry itself, even a symlink. A mount point fails with `EXDEV`.
pub(crate) fn entry(directory: impl AsFd, name: &Path) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat2(directory, name, flags, Mode::empty(), ResolveFlags::NO_XDEV)
}

/// A path to the descriptor's file, for system calls that take no descriptor.
pub(crate) fn path(handle: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", handle.as_raw_fd()).into()
}

/// The device and inode numbers.
pub(super) fn identity(handle: impl AsFd) -> io::Result<(u64, u64)> {
    let stat = fstat(handle)?;
    Ok((stat.st_dev, stat.st_ino))
}

/// Whether something is mounted at a path. A path that does not exist is not a mount point.
/// It does not wait for the mounted file system, which may be dead or stale.
pub(crate) fn is_mount_point(path: &Path) -> io::Result<bool> {
    if let (Ok(parent), Some(name)) = (open(&seams::disk::parent(path)), path.file_name())
        && matches!(entry(&parent, name.as_ref()), Err(Errno::XDEV))
    {
        return Ok(true);
    }
    // The path may be a symlink to a mount point.
    match statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::empty()) {
        Ok(stat)
            if stat
                .stx_attributes_mask
                .contains(StatxAttributes::MOUNT_ROOT) =>
        {
            Ok(stat.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
        }
        Ok(_) => Err(io::Error::other("volumes need Linux 5.8 or later")),
        Err(Errno::NOENT) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
