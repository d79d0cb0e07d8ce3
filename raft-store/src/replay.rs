//! Applies log entries to a state without Raft: at a start, for a repair and for a recovery.

use std::io;

use thiserror::Error;

use crate::engine::EngineError;
use crate::mvcc::{Decoded, Entry, Mvcc};
use crate::position::LogPosition;
use crate::wal::{LogRecord, Wal};

/// The bytes of log that are applied in one batch.
pub(crate) const BATCH_BYTES: usize = 1 << 20;

#[derive(Debug, Error)]
pub(crate) enum ReplayError {
    #[error("the log does not reach back to entry {0}, where the database ends")]
    Gap(u64),
    #[error("cannot read the log: {0}")]
    Log(#[from] io::Error),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// Applies the entries that the state lacks, up to the index `last`. Blocks.
pub(crate) fn apply(wal: &Wal, mvcc: &Mvcc, last: u64) -> Result<(), ReplayError> {
    let mut next = mvcc.applied().map_or(0, |applied| applied.index + 1);
    while next <= last {
        let records = wal.read(next, last + 1, BATCH_BYTES)?;
        if records.first().map(|record| record.position.index) != Some(next) {
            return Err(ReplayError::Gap(next));
        }
        next += records.len() as u64;
        let entries: Vec<_> = records.into_iter().map(decode).collect::<Result<_, _>>()?;
        mvcc.apply(Decoded::from(entries).answering(std::iter::repeat(false)))?;
    }
    Ok(())
}

pub(crate) fn decode(record: LogRecord) -> Result<(LogPosition, Entry), EngineError> {
    let LogRecord {
        position,
        kind,
        payload,
    } = record;
    let entry = match kind {
        0 => Entry::Blank,
        1 => Entry::Command(payload),
        2 => Entry::Membership(payload),
        _ => {
            let detail = format!("it is of the unknown kind {kind}, so a newer trireme wrote it");
            return Err(EngineError::UnknownCommand { position, detail });
        }
    };
    Ok((position, entry))
}
