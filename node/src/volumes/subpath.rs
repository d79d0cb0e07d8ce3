//! `subPath`: resolves a path inside a volume and pins the result with a bind mount, so that a
//! container cannot redirect it with a symlink before the runtime mounts it.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags, fchmod, fstat, mkdirat, openat};
use rustix::io::Errno;
use rustix::mount::mount_bind;

use super::{cleanup, handles, walk};
use crate::files::{self, POD_DIR_MODE};

/// The directory of the bind mounts in a pod's directory.
pub(super) const DIRECTORY: &str = "volume-subpaths";

/// Binds `subpath` of `volume` at `target`. Missing directories get the mode of the volume's root, if
/// `may_create` succeeds.
pub(super) fn bind(
    volume: &Path,
    subpath: &Path,
    target: &Path,
    may_create: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let root = handles::open(volume)?;
    let source = match resolve(&root, subpath) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            may_create()?;
            create(&root, subpath)?
        }
        result => result?,
    };
    // An earlier bind is unreadable for good once an NFS server has replaced its directory, or a FUSE
    // driver has restarted. Replacing it only unmounts.
    if let Ok(bound) = handles::open(target).and_then(handles::identity)
        && bound == handles::identity(&source)?
    {
        return Ok(());
    }
    // The previous run of the container may have had another file, or another `subPathExpr` value.
    cleanup::remove(target)?;
    if walk::is_directory(&source)? {
        files::create_dirs(target, POD_DIR_MODE)?;
    } else {
        files::create_dirs(&seams::disk::parent(target), POD_DIR_MODE)?;
        files::write(target, b"", 0o640)?;
    }
    Ok(mount_bind(handles::path(&source), target)?)
}

fn resolve(root: &OwnedFd, path: &Path) -> io::Result<OwnedFd> {
    handles::resolve(root, &Path::new(".").join(path), ResolveFlags::BENEATH)
}

fn create(root: &OwnedFd, subpath: &Path) -> io::Result<OwnedFd> {
    let mode = Mode::from_raw_mode(fstat(root)?.st_mode);
    let mut directory = root.try_clone()?;
    let mut prefix = PathBuf::new();
    for name in subpath {
        prefix.push(name);
        match mkdirat(&directory, name, mode) {
            Ok(()) => {
                let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                fchmod(openat(&directory, name, flags, Mode::empty())?, mode)?;
            }
            Err(Errno::EXIST) => {}
            Err(Errno::ROFS) => {
                let message = "it does not exist and the volume is read-only";
                return Err(io::Error::new(ErrorKind::NotFound, message));
            }
            Err(error) => return Err(error.into()),
        }
        directory = resolve(root, &prefix)?;
    }
    Ok(directory)
}
