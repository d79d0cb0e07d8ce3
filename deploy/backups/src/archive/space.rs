//! Keeps backups from filling a disk that the store or a node may share.

use std::path::Path;

use super::{ArchiveError, Result, eviction};
use deploy::files;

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

/// Creates the directory, private to its owner, and checks that its disk has room for `bytes`.
pub(super) fn check(dir: &Path, bytes: u64, usage: Usage, master_dir: Option<&Path>) -> Result<()> {
    files::private_dir(dir).map_err(ArchiveError::io("create", dir))?;
    let disk = rustix::fs::statvfs(dir).map_err(ArchiveError::io("inspect", dir))?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let capacity = disk.f_blocks.saturating_mul(disk.f_frsize);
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
