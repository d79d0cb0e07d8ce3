//! Blocks and inodes that are held back from pods, and released when a file system is full. The runtime needs some to
//! record that a container has exited, and to remove it.
//!
//! The files have no names, so they also return when the agent exits or the machine reboots.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, open};

use crate::stats::disk::filesystem;
use crate::stats::storage::Filesystem;

const FILES: usize = 32;
const FILE_BYTES: u64 = 256 << 10;
/// A file system with room for fewer such files is full.
const FULL_BELOW_FILES: u64 = 8;
/// The reserve is taken only from ample room.
const REFILL_FROM_FILES: u64 = 256;

/// The files by device.
#[derive(Debug, Default)]
pub(super) struct Reserve(BTreeMap<u64, Vec<OwnedFd>>);

impl Reserve {
    /// Fills or releases the reserve on the file systems of some directories. Blocks.
    pub(super) fn adjust(&mut self, dirs: &[PathBuf]) {
        let devices = dirs
            .iter()
            .filter_map(|dir| Some((dir.metadata().ok()?.dev(), dir)));
        for (device, dir) in BTreeMap::from_iter(devices) {
            if let Err(error) = resize(self.0.entry(device).or_default(), dir) {
                tracing::debug!(?dir, %error, "cannot reserve disk space");
            }
        }
    }
}

fn resize(files: &mut Vec<OwnedFd>, dir: &Path) -> io::Result<()> {
    let wanted = wanted_files(files.len(), &filesystem(dir)?);
    if wanted < files.len() {
        files.truncate(wanted);
        tracing::warn!(?dir, "the disk is full; released reserved space");
    }
    while files.len() < wanted {
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        let file = open(dir, flags, Mode::empty())?;
        fallocate(&file, FallocateFlags::empty(), 0, FILE_BYTES)?;
        files.push(file);
    }
    Ok(())
}

/// Only half is released at a time, since a writer that is still running takes it at once.
fn wanted_files(held: usize, disk: &Filesystem) -> usize {
    // File systems that allocate inodes on demand report none.
    let inodes = if disk.inodes == 0 {
        u64::MAX
    } else {
        disk.inodes_free
    };
    match inodes.min(disk.available / FILE_BYTES) {
        ..FULL_BELOW_FILES => held / 2,
        REFILL_FROM_FILES.. => FILES,
        _ => held,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lack_of_bytes_or_inodes_releases_half_and_only_ample_room_refills() {
        let wanted = |available, inodes, inodes_free| {
            wanted_files(
                16,
                &Filesystem {
                    available,
                    inodes,
                    inodes_free,
                    ..Filesystem::default()
                },
            )
        };
        assert_eq!(wanted(0, 9000, 9000), 8);
        assert_eq!(wanted(1 << 30, 9000, 0), 8);
        assert_eq!(wanted(8 << 20, 9000, 9000), 16);
        assert_eq!(wanted(1 << 30, 0, 0), FILES);
    }
}
