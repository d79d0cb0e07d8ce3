//! Removal of a tree that may contain an operator's mounts. It follows no link, and neither enters nor detaches a mount.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

/// The outermost mount points at or below a path.
///
/// # Errors
/// If a directory cannot be read.
pub fn mounts(path: &Path) -> io::Result<Vec<PathBuf>> {
    walk(path, |_, _| Ok(()))
}

/// Removes a file or a tree, except for its [`mounts`] and the directories that lead to them. Idempotent.
///
/// # Errors
/// If anything else cannot be removed.
pub fn remove(path: &Path) -> io::Result<()> {
    let kept = walk(path, |path, is_dir| match is_dir {
        true => fs::remove_dir(path),
        false => fs::remove_file(path),
    });
    kept.map(drop)
}

/// Visits what has no mount at or below it, children first, and returns the mount points.
fn walk(path: &Path, visit: fn(&Path, bool) -> io::Result<()>) -> io::Result<Vec<PathBuf>> {
    let walked = fs::symlink_metadata(path).and_then(|metadata| {
        if is_mount_point(path, &metadata)? {
            return Ok(vec![path.to_path_buf()]);
        }
        let mut mounts = Vec::new();
        if metadata.is_dir() {
            for entry in fs::read_dir(path)? {
                mounts.extend(walk(&entry?.path(), visit)?);
            }
        }
        if mounts.is_empty() {
            visit(path, metadata.is_dir())?;
        }
        Ok(mounts)
    });
    match walked {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        walked => walked,
    }
}

fn is_mount_point(path: &Path, metadata: &fs::Metadata) -> io::Result<bool> {
    let stat = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty())?;
    match stat
        .stx_attributes_mask
        .contains(StatxAttributes::MOUNT_ROOT)
    {
        true => Ok(stat.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)),
        // Before Linux 5.8, only a mount of another device can be told.
        false => Ok(metadata.is_dir() && path.join("..").metadata()?.dev() != metadata.dev()),
    }
}
