//! Keeps backups from filling a disk that the store may share.

use std::path::Path;

use super::{ArchiveError, Result};
use deploy::files;

/// Well above the level at which a store member pauses.
const RESERVE_BYTES: u64 = 1 << 30;

/// The kind of a write.
#[derive(Debug, Clone, Copy)]
pub(super) enum Usage {
    Backup,
    /// Segments stop first, and leave room for the store to grow and for its next backup.
    Segment {
        store_bytes: u64,
    },
}

/// The bytes that must stay free; less on a small disk.
fn reserve(capacity: u64, usage: Usage) -> u64 {
    match usage {
        Usage::Backup => RESERVE_BYTES.min(capacity / 4),
        Usage::Segment { store_bytes } => (RESERVE_BYTES + 4 * store_bytes).min(capacity / 3),
    }
}

/// Creates the directory, private to its owner, and checks that its disk has room for `bytes`.
pub(super) fn check(dir: &Path, bytes: u64, usage: Usage) -> Result<()> {
    files::private_dir(dir).map_err(ArchiveError::io("create", dir))?;
    let disk = rustix::fs::statvfs(dir).map_err(ArchiveError::io("inspect", dir))?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let reserve = reserve(disk.f_blocks.saturating_mul(disk.f_frsize), usage);
    if free < reserve.saturating_add(bytes) {
        let dir = dir.to_path_buf();
        return Err(ArchiveError::Full { dir, free, reserve });
    }
    Ok(())
}
