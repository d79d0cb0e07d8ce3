//! What is left of a damaged log: the entries that provably continue the applied state, and a bound on those lost.

use std::io;
use std::path::Path;

use seams::{Open, Seams};

use super::memory::Memory;
use super::reading::to_record;
use super::receipt::{self, Receipt};
use super::record::{ALIGN, Record, decode};
use super::segment::{Directory, FIRST, Header};
use super::writer::Shared;
use super::{LogRecord, Vote, Wal, WalConfig, completion, is_damage};
use crate::position::LogPosition;

/// What an unreadable sector takes with it.
const PAGE_BYTES: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Salvage {
    applied: Option<LogPosition>,
    entries: Vec<LogRecord>,
    /// Whether the log is known to have ended with `entries` when the last record that was read was written.
    is_linked: bool,
    vote: Option<Vote>,
    /// Upper bounds of the entries and the vote that the log held.
    highest: LogPosition,
    term: u64,
    /// Whether those bounds hold: without a receipt, any amount may be missing.
    pub(crate) is_bounded: bool,
    /// Whether the disk has failed to read some. They may be sound.
    pub(crate) has_unreadable_pages: bool,
}

impl Salvage {
    /// Reads every intact record, and changes nothing. `applied` is the last entry of the durable applied state.
    pub(crate) fn read(
        dir: &Path,
        seams: &Seams,
        applied: Option<LogPosition>,
    ) -> io::Result<Salvage> {
        let directory = Directory::new(dir, seams);
        let mut salvage = Salvage {
            applied,
            ..Salvage::default()
        };
        let end = salvage.scan(&directory)?;
        let Ok(Some(receipt)) = Receipt::read(&directory) else {
            return Ok(salvage);
        };
        // An earlier release may have written segments that the receipt does not cover.
        salvage.is_bounded = directory.list()?.segments.last() <= Some(&end.0.max(receipt.end.0));
        let has_end = end >= receipt.end && receipt.is_covered_by(salvage.highest, salvage.term);
        salvage.term = salvage.term.max(receipt.term);
        let is_end_known = has_end || receipt.is_latest(&*seams.disk);
        let bound = match receipt::read_floor(&directory) {
            Ok(floor) if is_end_known => receipt.highest.max(floor.unwrap_or_default()),
            _ => LogPosition {
                term: salvage.term,
                index: u64::MAX,
            },
        };
        salvage.highest = salvage.highest.max(bound);
        Ok(salvage)
    }

    pub(crate) fn last(&self) -> Option<LogPosition> {
        self.entries
            .last()
            .map(|entry| entry.position)
            .or(self.applied)
    }

    /// The highest entry that may be lost.
    pub(crate) fn floor(&self) -> Option<LogPosition> {
        Some(self.highest).filter(|highest| Some(*highest) > self.last())
    }

    /// Writes a sound log for the member `own` into a new directory.
    ///
    /// After a loss, the member enters a new term as a candidate does. That replaces a lost vote, and deposes the
    /// leader that still counts the lost entries as acknowledged.
    pub(crate) async fn write(
        self,
        dir: &Path,
        seams: &Seams,
        config: WalConfig,
        own: u64,
    ) -> io::Result<()> {
        let floor = self.floor();
        let kept = self
            .vote
            .filter(|vote| vote.term == self.term && floor.is_none());
        let vote = kept.unwrap_or(Vote {
            term: self.term + 1,
            node: own,
            committed: false,
        });
        let tasks = seams.tasks();
        let (wal, _) = Wal::open(dir, seams, &tasks, config).map_err(io::Error::other)?;
        wal.save_vote(vote, Box::new(|_| {}));
        self.applied.inspect(|applied| wal.purge(*applied));
        let (done, durable) = completion();
        wal.append(self.entries, done);
        let written = durable.await;
        tasks.shutdown().await;
        written?;
        floor.map_or(Ok(()), |floor| {
            receipt::write_floor(&wal.shared.directory, floor)
        })
    }

    /// A log in memory that can only be read.
    pub(crate) fn into_wal(self, dir: &Path, seams: &Seams) -> io::Result<Wal> {
        let mut memory = Memory::new(usize::MAX);
        memory.marks.vote = self.vote;
        self.applied.inspect(|applied| memory.purge(*applied));
        memory.append(&self.entries)?;
        let shared = Shared::new(
            memory,
            Directory::new(dir, seams),
            seams,
            WalConfig::default(),
        );
        Ok(Wal { shared })
    }

    /// Returns the segment and the offset at which the last intact record ends.
    fn scan(&mut self, directory: &Directory) -> io::Result<(u32, u32)> {
        let mut end = (0, 0);
        let mut expected = (1, FIRST);
        for sequence in directory.list()?.segments {
            let bytes = read_around_errors(directory, sequence, &mut self.has_unreadable_pages)?;
            let Some(header) = Header::decode(&bytes)
                .ok()
                .filter(|header| header.sequence == sequence)
            else {
                continue;
            };
            let mut at = FIRST;
            let mut previous = header.checksum();
            end = (sequence, at);
            while let Some(rest) = bytes.get(at as usize..) {
                let Ok(frame) = decode(rest, header.salt, at) else {
                    at += ALIGN as u32;
                    continue;
                };
                self.is_linked &= expected == (sequence, at) && frame.previous == previous;
                self.add(frame.record);
                previous = frame.checksum;
                at += frame.len as u32;
                end = (sequence, at);
                expected = if frame.record == Record::Seal {
                    (sequence + 1, FIRST)
                } else {
                    end
                };
            }
        }
        Ok(end)
    }

    fn add(&mut self, record: Record<'_>) {
        match record {
            Record::Entry {
                position,
                kind,
                payload,
            } => {
                self.highest = self.highest.max(position);
                let slot = self.slot_of(position);
                self.is_linked = slot.is_some();
                if let Some(slot) = slot {
                    self.entries.truncate(slot);
                    self.entries.push(to_record(position, kind, payload));
                } else if Some(position) == self.applied {
                    self.entries.clear();
                    self.is_linked = true;
                }
            }
            Record::Truncate(after) => {
                self.entries
                    .retain(|entry| Some(entry.position.index) <= after);
                self.is_linked &= after >= self.applied.map(|applied| applied.index);
            }
            Record::Purge(upto) => {
                self.highest = self.highest.max(upto);
                self.is_linked |= Some(upto) == self.last();
            }
            Record::Vote(vote) => {
                self.term = self.term.max(vote.term);
                self.vote = Some(vote);
            }
            Record::Commit(_) | Record::Seal => {}
        }
        self.term = self.term.max(self.highest.term);
    }

    /// The place of an entry in `entries`, if the one before that place is certain to be its predecessor. Across
    /// unreadable records, which may have replaced entries, only an equal term proves that.
    fn slot_of(&self, position: LogPosition) -> Option<usize> {
        let first = self.applied.map_or(0, |applied| applied.index + 1);
        let slot = usize::try_from(position.index.checked_sub(first)?).ok()?;
        let before = self
            .entries
            .get(..slot)?
            .last()
            .map(|entry| entry.position)
            .or(self.applied);
        let follows = self.is_linked && slot == self.entries.len();
        (follows || before.is_none_or(|before| before.term == position.term)).then_some(slot)
    }
}

/// The bytes of a segment, with zeros for those that the disk cannot read.
fn read_around_errors(
    directory: &Directory,
    sequence: u32,
    has_failed: &mut bool,
) -> io::Result<Vec<u8>> {
    let file = directory
        .disk
        .open(&directory.segment_path(sequence), Open::READ)?;
    let mut bytes = vec![0; file.len()?.min(super::recovery::SEGMENT_BYTES_MAX) as usize];
    for (page, offset) in bytes.chunks_mut(PAGE_BYTES).zip((0..).step_by(PAGE_BYTES)) {
        match file.read_exact_at(page, offset) {
            Err(error) if is_damage(&error) => {
                page.fill(0);
                *has_failed |= error.raw_os_error().is_some();
            }
            read => read?,
        }
    }
    Ok(bytes)
}
