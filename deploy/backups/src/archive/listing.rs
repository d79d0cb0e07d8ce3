//! What a target holds: its timelines, their backups, and the ranges that can be restored. Needs no secret.

use std::fmt;

use jiff::Timestamp;

use super::segment::Header;
use super::timeline::{Timeline, segment_name};
use super::{ArchiveError, Record, Result, Target};

/// A revision and its timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The revision.
    pub revision: i64,
    /// A time at which it had been committed.
    pub time: Timestamp,
}

impl Position {
    pub(super) fn new(revision: i64, time_micros: i64) -> Self {
        let time = Timestamp::from_microsecond(time_micros).unwrap_or(Timestamp::MAX);
        Self { revision, time }
    }

    pub(super) fn of_backup(record: &Record) -> Self {
        let Record { revision, time, .. } = *record;
        Self { revision, time }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {} ({:.3})", self.revision, self.time)
    }
}

/// A range in which every revision can be restored, as far as the names and headers of its segments tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    /// The backup at its start.
    pub from: Position,
    /// Its end.
    pub to: Position,
}

/// The contents of one cluster's folder in a target.
pub struct Listing {
    /// The folder.
    pub location: String,
    /// The good backups, oldest first.
    pub backups: Vec<Record>,
    /// Oldest first.
    pub windows: Vec<Window>,
    /// Missing and damaged objects.
    pub problems: Vec<String>,
    /// Those of the problems that concern backups.
    pub(super) broken_backups: Vec<String>,
    pub(super) timeline: Timeline,
    /// The numbers of its segments, ascending.
    pub(super) numbers: Vec<u64>,
    /// The newest point; absent if the last segment is unreadable or there is nothing.
    pub(super) end: Option<Position>,
}

/// Lists a target, oldest cluster first.
///
/// # Errors
/// If the target cannot be read.
pub async fn list(target: &Target) -> Result<Vec<Listing>> {
    let mut listings = Vec::new();
    for timeline in Timeline::all(target).await? {
        listings.push(Listing::read(timeline).await?);
    }
    listings.sort_by_key(|listing| listing.backups.first().map(|record| record.time));
    Ok(listings)
}

impl Listing {
    /// The timeline's original name. Without a backup, that is taken to be its folder's.
    pub(super) fn name(&self) -> &str {
        let folder = self.location.rsplit('/').next().unwrap_or_default();
        self.backups
            .last()
            .map_or(folder, |record| record.timeline.as_str())
    }

    async fn read(timeline: Timeline) -> Result<Self> {
        let backups = timeline.read_backups().await?;
        let broken: Vec<String> = backups.broken.iter().map(ToString::to_string).collect();
        let mut listing = Self {
            location: timeline.root.to_string(),
            end: backups.good.last().map(Position::of_backup),
            backups: backups.good,
            windows: Vec::new(),
            problems: broken.clone(),
            broken_backups: broken,
            numbers: timeline.segment_numbers().await?,
            timeline,
        };
        if let Some(dir) = listing.timeline.root.directory() {
            let hazard = super::check_durable(&dir).unwrap_or_else(|error| Some(error.to_string()));
            listing.problems.extend(hazard);
        }
        let numbers = listing.numbers.clone();
        for present in numbers.chunk_by(|a, b| a + 1 == *b).rev() {
            listing
                .read_runs(present[0], present[present.len() - 1])
                .await?;
        }
        listing.windows.reverse();
        // An interrupted deletion leaves holes among the segments that no backup needs.
        let needed = listing.backups.iter().map(|record| record.segment).min();
        let is_hole = |pair: &&[u64]| pair[0] + 1 != pair[1] && Some(pair[1]) > needed;
        for pair in numbers.windows(2).filter(is_hole) {
            let path = listing.timeline.segments.path(&segment_name(pair[0] + 1));
            listing.problems.push(match pair[1] - pair[0] - 2 {
                0 => format!("{path} is missing"),
                more => format!("{path} and the next {more} segments are missing"),
            });
        }
        Ok(listing)
    }

    /// Adds the windows of the consecutive segments from `first` to `last`, newest first.
    async fn read_runs(&mut self, first: u64, last: u64) -> Result<()> {
        let mut next = Some(last);
        while let Some(number) = next.filter(|number| *number >= first) {
            let is_newest = self.numbers.last() == Some(&number);
            match self.timeline.read_header(number).await {
                Ok(header) => {
                    let to = Position::new(header.last, header.time_micros);
                    if is_newest && self.end.is_none_or(|end| end.revision < to.revision) {
                        self.end = Some(to);
                    }
                    let base = self.backups.iter().find(|one| is_base(one, first, &header));
                    let from = base.map(Position::of_backup);
                    self.windows.extend(from.map(|from| Window { from, to }));
                    next = header.run_number.checked_sub(1);
                }
                Err(error @ (ArchiveError::Missing(_) | ArchiveError::Damaged { .. })) => {
                    self.problems.push(error.to_string());
                    self.end = self.end.filter(|_| !is_newest);
                    next = number.checked_sub(1);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Whether the segments from `first` to `last` continue a backup.
fn is_base(record: &Record, first: u64, last: &Header) -> bool {
    record.segment >= first && (last.run_first - 1..last.last).contains(&record.revision)
}
