//! Damage to a log that is open.

use std::io;
use std::time::Duration;

use seams::{Tasks, lock};

use super::record::{Record, decode};
use super::recovery::{corrupt, failed, open_segment};
use super::segment::FIRST;
use super::window::Window;
use super::{Wal, WalError};
use crate::position::LogPosition;

/// The time by which the receipt on disk may lag. Each of its syncs competes with those of the log.
const RECEIPT_DELAY: Duration = Duration::from_millis(250);
const EIO: i32 = 5;

/// Whether a read failed because of what is on the disk.
pub(super) fn is_damage(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
    ) || error.raw_os_error() == Some(EIO)
}

impl WalError {
    /// Where and how the log is damaged; `None` for other errors.
    pub(crate) fn damage(&self) -> Option<String> {
        match self {
            WalError::Corrupt {
                file,
                offset,
                reason,
            } => Some(format!("{} at byte {offset}: {reason}", file.display())),
            WalError::Io {
                action: "read",
                path,
                source,
            } if is_damage(source) || source.kind() == io::ErrorKind::NotFound => {
                Some(format!("{}: {source}", path.display()))
            }
            _ => None,
        }
    }
}

impl Wal {
    /// The highest entry that this log may have lost, until it has that one or a higher one again.
    pub(crate) fn floor(&self) -> Option<LogPosition> {
        *lock(&self.shared.floor)
    }

    /// The damage that a read or [`Wal::verify`] has found.
    pub(crate) fn damage(&self) -> Option<&str> {
        self.shared.damage.get().map(String::as_str)
    }

    pub(crate) fn segments(&self) -> Vec<u32> {
        self.memory().segments.keys().copied().collect()
    }

    /// Reads the synced records of a segment from its file, as the next start would. Blocks.
    pub(crate) fn verify(&self, sequence: u32) -> Result<(), WalError> {
        match self.read_synced(sequence) {
            // Otherwise it was recycled meanwhile.
            Err(error) if self.segments().contains(&sequence) => {
                if let Some(damage) = error.damage() {
                    self.shared.damage.get_or_init(|| damage);
                }
                Err(error)
            }
            _ => Ok(()),
        }
    }

    fn read_synced(&self, sequence: u32) -> Result<(), WalError> {
        let end = self.shared.receipt.latest().end;
        let directory = &self.shared.directory;
        let segment = open_segment(
            &*directory.disk,
            &directory.segment_path(sequence),
            sequence,
        )?;
        // The writer would have to read an evicted page before it could add to it.
        let settled = if sequence < end.0 {
            segment.header.capacity
        } else {
            end.1
        };
        segment
            .file
            .evict(settled)
            .map_err(failed("evict", &segment.path))?;
        let mut window = Window::new(&segment);
        let mut at = FIRST;
        while (sequence, at) < end {
            match decode(window.record(at)?, segment.header.salt, at) {
                Ok(frame) if frame.record == Record::Seal => break,
                Ok(frame) => at += frame.len as u32,
                Err(_) => return Err(corrupt(&segment.path, at, "a synced record is unreadable")),
            }
        }
        Ok(())
    }

    /// Replaces the receipt if it is damaged. Blocks.
    pub(crate) fn verify_receipt(&self) -> io::Result<()> {
        self.shared.receipt.open(&self.shared.directory)
    }

    /// Syncs the receipt soon after it changes. Runs until it is dropped.
    pub(crate) async fn sync_receipts(self, tasks: Tasks) {
        loop {
            self.shared.receipt.written.notified().await;
            tokio::time::sleep(RECEIPT_DELAY).await;
            let shared = self.shared.clone();
            if let Err(error) = tasks.blocking(move || shared.receipt.sync()).await {
                tracing::warn!(%error, "cannot sync the receipt of the Raft log");
            }
        }
    }
}
