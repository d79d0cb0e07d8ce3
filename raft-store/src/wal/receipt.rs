//! Two small files beside the segments, which outlive damage to them. Format 1; earlier releases ignore both.
//!
//! `receipt` says how far the log was synced, and so tells a damaged end from a torn one (compare the persist records
//! in Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage"). It is written after each sync and
//! before any acknowledgement, but synced later: after a power cut it may be behind the log, and never ahead.
//!
//! `floor` exists while the log lacks entries that it once had, and names the highest of them.
//!
//! Each is a magic number, little-endian 64-bit words, and the CRC-32C of both.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use seams::{Disk, File, Open, lock};
use tokio::sync::Notify;

use super::segment::Directory;
use crate::position::LogPosition;

const RECEIPT_FILE: &str = "receipt";
const FLOOR_FILE: &str = "floor";
const MAGIC: &[u8; 8] = b"TRIMARK1";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Receipt {
    /// The segment and the offset at which the synced records end.
    pub(super) end: (u32, u32),
    /// The highest entry or purge mark among them.
    pub(super) highest: LogPosition,
    /// The term of the vote.
    pub(super) term: u64,
    /// See [`boot`].
    pub(super) boot: u64,
}

impl Receipt {
    pub(super) fn read(directory: &Directory) -> io::Result<Option<Receipt>> {
        let words = read_words(directory, RECEIPT_FILE)?;
        Ok(
            words.map(|[segment, offset, term, index, vote, boot]| Receipt {
                end: (segment as u32, offset as u32),
                highest: LogPosition { term, index },
                term: vote,
                boot,
            }),
        )
    }

    /// Whether a log with this highest entry and vote has all that was synced. Its length does not tell: a repair
    /// numbers its segments anew, so a file from before it can be longer than the one that it displaces.
    pub(super) fn is_covered_by(&self, highest: LogPosition, term: u64) -> bool {
        highest >= self.highest && term >= self.term
    }

    /// Whether the machine has run ever since it was written, so that no later one can have been lost.
    pub(super) fn is_latest(&self, disk: &dyn Disk) -> bool {
        self.boot != 0 && self.boot == boot(disk)
    }

    fn encode(&self) -> Vec<u8> {
        let Receipt {
            end: (segment, offset),
            highest,
            term,
            boot,
        } = *self;
        encode(&[
            segment.into(),
            offset.into(),
            highest.term,
            highest.index,
            term,
            boot,
        ])
    }
}

/// A hash of the kernel's boot ID; 0 if that is unknown.
pub(super) fn boot(disk: &dyn Disk) -> u64 {
    disk.read(Path::new(BOOT_ID))
        .map_or(0, |id| xxhash_rust::xxh3::xxh3_64(&id))
}

/// The receipt of an open log.
#[derive(Default)]
pub(super) struct ReceiptFile {
    state: Mutex<(Receipt, Option<Arc<dyn File>>)>,
    pub(super) written: Notify,
}

impl ReceiptFile {
    pub(super) fn latest(&self) -> Receipt {
        lock(&self.state).0
    }

    pub(super) fn write(&self, receipt: Receipt) -> io::Result<()> {
        let (latest, file) = &mut *lock(&self.state);
        *latest = receipt;
        if let Some(file) = file {
            file.write_all_at(&receipt.encode(), 0)?;
            self.written.notify_one();
        }
        Ok(())
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        let file = lock(&self.state).1.clone();
        file.map_or(Ok(()), |file| file.sync_data())
    }

    /// Opens the file and writes the latest receipt. One that is missing or damaged is replaced.
    pub(super) fn open(&self, directory: &Directory) -> io::Result<()> {
        let path = directory.path.join(RECEIPT_FILE);
        let (latest, file) = &mut *lock(&self.state);
        let stored = Receipt::read(directory).ok().flatten();
        if stored != Some(*latest) {
            directory.disk.write_atomic(&path, &latest.encode())?;
        }
        *file = Some(directory.disk.open(&path, Open::EDIT)?.into());
        Ok(())
    }
}

pub(super) fn floor_path(directory: &Directory) -> PathBuf {
    directory.path.join(FLOOR_FILE)
}

pub(super) fn read_floor(directory: &Directory) -> io::Result<Option<LogPosition>> {
    Ok(read_words(directory, FLOOR_FILE)?.map(|[term, index]| LogPosition { term, index }))
}

pub(super) fn write_floor(directory: &Directory, floor: LogPosition) -> io::Result<()> {
    directory
        .disk
        .write_atomic(&floor_path(directory), &encode(&[floor.term, floor.index]))
}

fn encode(words: &[u64]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(MAGIC.len() + size_of_val(words) + size_of::<u32>());
    bytes.extend(MAGIC);
    bytes.extend(words.iter().flat_map(|word| word.to_le_bytes()));
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

fn read_words<const N: usize>(directory: &Directory, name: &str) -> io::Result<Option<[u64; N]>> {
    let bytes = match directory.disk.read(&directory.path.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let mut chunks = bytes.as_chunks().0.iter().skip(1);
    let words = std::array::from_fn(|_| chunks.next().map_or(0, |word| u64::from_le_bytes(*word)));
    match encode(&words) == bytes {
        true => Ok(Some(words)),
        false => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "its checksum is wrong",
        )),
    }
}
