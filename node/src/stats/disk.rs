//! Disk usage of directory trees and file systems. Every function blocks.

use std::collections::HashSet;
use std::ffi::{CStr, OsStr};
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::{Duration, Instant};

use node_base::files::at;
use rustix::fs::{
    AtFlags, CWD, Dir, FileType, Mode, OFlags, Statx, StatxAttributes, StatxFlags, statx,
};
use rustix::io::Errno;
use tokio_util::sync::CancellationToken;

use super::storage::{Coverage, Filesystem, Usage};
use crate::volumes::handles;

/// Pods control the trees, so a walk is bounded in time and in open directories.
const WALK_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const MAX_DEPTH: usize = 256;
/// If a walk runs out of time with fewer entries, the disk is to blame.
const MANY_ENTRIES: u64 = 100_000;

const DIRECTORY: OFlags = OFlags::DIRECTORY
    .union(OFlags::NOFOLLOW)
    .union(OFlags::CLOEXEC);

/// A mount in the tree may belong to a dead server.
const CACHED: AtFlags = AtFlags::SYMLINK_NOFOLLOW
    .union(AtFlags::NO_AUTOMOUNT)
    .union(AtFlags::STATX_DONT_SYNC);

/// Measures trees, each within a timeout.
#[derive(Clone)]
pub(crate) struct Walker {
    pub(crate) timeout: Duration,
    /// Ends a walk early.
    pub(crate) stop: CancellationToken,
}

impl Default for Walker {
    fn default() -> Self {
        Self {
            timeout: WALK_TIMEOUT,
            stop: CancellationToken::new(),
        }
    }
}

/// The size and use of the file system that holds `path`.
pub(crate) fn filesystem(path: &Path) -> io::Result<Filesystem> {
    let stats = rustix::fs::statvfs(path).map_err(|error| at(path)(error.into()))?;
    let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
    Ok(Filesystem {
        capacity: bytes(stats.f_blocks),
        available: bytes(stats.f_bavail),
        inodes: stats.f_files,
        inodes_free: stats.f_ffree,
        used: Usage::new(
            bytes(stats.f_blocks.saturating_sub(stats.f_bfree)),
            stats.f_files.saturating_sub(stats.f_ffree),
        ),
    })
}

/// [`Walker::usage`] with the default timeout.
pub(crate) fn usage(path: &Path) -> io::Result<Usage> {
    Walker::default().usage(path)
}

impl Walker {
    /// The blocks and inodes of a file or tree, like `du -x`. It follows no symbolic link and counts
    /// hard links once. If it cannot count everything, the coverage says so.
    pub(crate) fn usage(&self, path: &Path) -> io::Result<Usage> {
        let root = statx(CWD, path, CACHED, StatxFlags::BASIC_STATS);
        let root = root.map_err(|error| at(path)(error.into()))?;
        let mut total = own_usage(&root);
        if is_directory(&root)
            && let Err(error) = self.walk(path, &root, &mut total)
        {
            tracing::warn!(path = %path.display(), %error, "cannot measure a directory completely");
            total.coverage = total.coverage.max(Coverage::Unreadable);
        }
        if total.coverage == Coverage::TooLarge {
            tracing::warn!(path = %path.display(), "directory is too large to measure completely");
        }
        Ok(total)
    }

    fn walk(&self, path: &Path, root: &Statx, total: &mut Usage) -> Result<(), Errno> {
        let mut open = vec![Dir::new(rustix::fs::open(path, DIRECTORY, Mode::empty())?)?];
        let mut linked = HashSet::new();
        let deadline = Instant::now() + self.timeout;
        let mut entries = 0;
        loop {
            let depth = open.len();
            let Some(directory) = open.last_mut() else {
                return Ok(());
            };
            if self.stop.is_cancelled() {
                return Err(Errno::CANCELED);
            }
            if Instant::now() >= deadline {
                if entries < MANY_ENTRIES {
                    return Err(Errno::TIMEDOUT);
                }
                total.coverage = Coverage::TooLarge;
                return Ok(());
            }
            let Some(entry) = unless_gone(directory.read().transpose())?.flatten() else {
                open.pop();
                continue;
            };
            let (parent, name) = (directory.fd()?, entry.file_name());
            if name == c"." || name == c".." {
                continue;
            }
            entries += 1;
            let device = |stat: &Statx| (stat.stx_dev_major, stat.stx_dev_minor);
            let Some(stat) = stat_entry(parent, name)?.filter(|stat| device(stat) == device(root))
            else {
                continue;
            };
            if is_directory(&stat) || stat.stx_nlink < 2 || linked.insert(stat.stx_ino) {
                *total = *total + own_usage(&stat);
            }
            if is_directory(&stat) && depth == MAX_DEPTH {
                total.coverage = Coverage::TooLarge;
            } else if is_directory(&stat) {
                let child =
                    unless_gone(rustix::fs::openat(parent, name, DIRECTORY, Mode::empty()))?;
                open.extend(child.map(Dir::new).transpose()?);
            }
        }
    }
}

/// `None` for an entry that is gone, and for a mount point, even of the same file system.
fn stat_entry(parent: BorrowedFd<'_>, name: &CStr) -> Result<Option<Statx>, Errno> {
    let name = Path::new(OsStr::from_bytes(name.to_bytes()));
    match unless_gone(statx(parent, name, CACHED, StatxFlags::BASIC_STATS)) {
        Ok(Some(stat)) if stat.stx_attributes.contains(StatxAttributes::MOUNT_ROOT) => Ok(None),
        Err(_) if matches!(handles::entry(parent, name), Err(Errno::XDEV)) => Ok(None),
        result => result,
    }
}

/// `None` for an entry that was removed or replaced during the walk.
fn unless_gone<T>(result: Result<T, Errno>) -> Result<Option<T>, Errno> {
    match result {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        other => other.map(Some),
    }
}

fn is_directory(stat: &Statx) -> bool {
    FileType::from_raw_mode(stat.stx_mode.into()) == FileType::Directory
}

fn own_usage(stat: &Statx) -> Usage {
    Usage::new(stat.stx_blocks.saturating_mul(512), 1)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn links_are_neither_followed_nor_counted_twice() {
        let (tree, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let root = tree.path();
        fs::write(outside.path().join("large"), vec![1; 4 << 20]).unwrap();
        fs::create_dir(root.join("sub")).unwrap();
        fs::write(root.join("sub/file"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(root.join("sub/file"), root.join("again")).unwrap();
        std::os::unix::fs::symlink(outside.path(), root.join("link")).unwrap();
        let used = usage(root).unwrap();
        assert_eq!(used.inodes, 4);
        assert!((1 << 20..2 << 20).contains(&used.bytes), "{used:?}");
    }

    #[test]
    fn a_tree_that_is_too_deep_yields_a_lower_bound() {
        let tree = tempfile::tempdir().unwrap();
        fs::create_dir_all(tree.path().join("d/".repeat(MAX_DEPTH + 10))).unwrap();
        let used = usage(tree.path()).unwrap();
        assert_eq!(used.inodes, MAX_DEPTH as u64 + 1);
        assert_eq!(used.coverage, Coverage::TooLarge);
    }

    #[test]
    fn a_timeout_in_a_small_tree_is_the_disks_fault() {
        let tree = tempfile::tempdir().unwrap();
        let walker = Walker {
            timeout: Duration::ZERO,
            ..Walker::default()
        };
        assert_eq!(
            walker.usage(tree.path()).unwrap().coverage,
            Coverage::Unreadable
        );
    }

    #[test]
    fn a_missing_tree_is_an_error() {
        let tree = tempfile::tempdir().unwrap();
        assert!(usage(&tree.path().join("missing")).is_err());
    }
}
