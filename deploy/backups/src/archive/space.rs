//! Keeps backups from filling a disk that the store or a node may share.

use std::path::Path;

use deploy::files;
use seams::{Disk, RealDisk};

use super::{ArchiveError, Result, eviction};

/// Well above the level at which a store member pauses.
const RESERVE_BYTES: u64 = 1 << 30;

/// The kind of a write.
#[derive(Debug, Clone, Copy)]
pub(super) enum Usage {
    Backup,
    /// It is brief, and must not stop backups to another disk, so it may use a node's eviction margin.
    TestRestore,
    /// Segments stop first, and leave room for the store to grow and for its next backup.
    Segment {
        store_bytes: u64,
    },
}

/// The bytes that must stay free; less on a small disk.
fn reserve(capacity: u64, usage: Usage) -> u64 {
    match usage {
        Usage::Backup | Usage::TestRestore => RESERVE_BYTES.min(capacity / 4),
        Usage::Segment { store_bytes } => (RESERVE_BYTES + 4 * store_bytes).min(capacity / 3),
    }
}

/// Creates a target's directory, private to its owner, and checks it.
pub(super) fn prepare(
    dir: &Path,
    bytes: u64,
    usage: Usage,
    master_dir: Option<&Path>,
) -> Result<()> {
    files::private_dir(dir).map_err(ArchiveError::io("create", dir))?;
    check(&RealDisk, dir, bytes, usage, master_dir)
}

/// Checks that the disk of a directory has room for `bytes`.
pub(super) fn check(
    disk: &dyn Disk,
    dir: &Path,
    bytes: u64,
    usage: Usage,
    master_dir: Option<&Path>,
) -> Result<()> {
    let free = disk
        .free_bytes(dir)
        .map_err(ArchiveError::io("inspect", dir))?;
    let capacity = disk
        .total_bytes(dir)
        .map_err(ArchiveError::io("inspect", dir))?;
    let margin = match usage {
        Usage::TestRestore => 0,
        Usage::Backup | Usage::Segment { .. } => eviction::margin(dir, capacity, master_dir),
    };
    let reserve = reserve(capacity, usage).saturating_add(margin);
    if free < reserve.saturating_add(bytes) {
        let dir = dir.to_path_buf();
        return Err(ArchiveError::Full { dir, free, reserve });
    }
    Ok(())
}
