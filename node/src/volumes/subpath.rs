//! `subPath`: resolves a path inside a volume and pins the result with a bind mount, so that a
//! container cannot redirect it with a symlink before the runtime mounts it.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use node_base::files::{self, POD_DIR_MODE};
use rustix::fs::{Mode, OFlags, ResolveFlags, fchmod, fstat, mkdirat, openat};
use rustix::io::Errno;
use rustix::mount::mount_bind;

use super::{cleanup, handles, walk};

/// The directory of the bind mounts in a pod's directory.
pub(super) const DIRECTORY: &str = "volume-subpaths";

/// The kernel's limit for one path.
const LINKS_MAX: u32 = 40;

/// Binds `subpath` of `volume` at `target`. Missing directories get the mode of the volume's root, if
/// `may_create` succeeds.
pub(super) fn bind(
    volume: &Path,
    subpath: &Path,
    target: &Path,
    may_create: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let root = handles::open(volume)?;
    let (resolved, subpath) = match resolve(&root, subpath) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => {
            let followed = follow_links(volume, subpath)?;
            (resolve(&root, &followed), followed)
        }
        result => (result, subpath.to_path_buf()),
    };
    let source = match resolved {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            may_create()?;
            create(&root, &subpath)?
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

/// Follows links as the host sees them, which `BENEATH` does not if they are absolute. The result is only a candidate,
/// since a container can change the links meanwhile.
fn follow_links(volume: &Path, subpath: &Path) -> io::Result<PathBuf> {
    let volume = volume.canonicalize()?;
    let mut path = volume.clone();
    let mut links = 0;
    for name in subpath {
        path.push(name);
        if path.is_symlink() {
            links += 1;
            // One error for all causes, so that it tells nothing about the host's files.
            path = path
                .canonicalize()
                .ok()
                .filter(|_| links <= LINKS_MAX)
                .ok_or_else(handles::outside)?;
        }
    }
    path.strip_prefix(&volume)
        .map(PathBuf::from)
        .map_err(|_| handles::outside())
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
