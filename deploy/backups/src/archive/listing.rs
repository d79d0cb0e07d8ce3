//! The contents of a target: its timelines, their backups, and the ranges that can be restored.

use std::fmt;

use deploy::backup::Secret;
use jiff::Timestamp;

use super::cipher::Cipher;
use super::segment::{self, Body, Header};
use super::supersession::{self, Extent};
use super::timeline::{Backups, Timeline, segment_name};
use super::{ArchiveError, Record, Result, Target, previous};

/// A listing gives up on a timeline's ranges after so many inaccessible segments.
const INACCESSIBLE_MAX: usize = 8;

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
    /// Whether a restore of the latest point reads this folder.
    pub is_latest: bool,
    /// The backups with a readable record, oldest first.
    pub backups: Vec<Record>,
    /// Oldest first.
    pub windows: Vec<Window>,
    /// Missing and damaged objects.
    pub problems: Vec<String>,
    /// Those of the problems that concern backups.
    pub(super) broken_backups: Vec<String>,
    pub(super) timeline: Timeline,
    /// The timeline's original name; its folder may have been renamed.
    pub(super) name: String,
    /// Its secret, if that is known. The tags of `backups` were verified then.
    pub(super) secret: Option<Secret>,
    /// See [`Backups`].
    pub(super) named: Vec<Position>,
    pub(super) unrecorded: Vec<String>,
    /// The backup folder, until it is authenticated and fills the fields above.
    stored: Backups,
    /// The numbers of its segments, ascending.
    pub(super) numbers: Vec<u64>,
    /// The newest point; absent if the last segment is unreadable or there is nothing.
    pub(super) end: Option<Position>,
}

/// Lists a target without a secret, so nothing is authenticated. Each timeline follows those that it supersedes.
///
/// # Errors
/// If the target cannot be read.
pub async fn list(target: &Target) -> Result<Vec<Listing>> {
    list_with(target, None).await
}

/// The same, but it authenticates the records of every timeline that the secret opens.
///
/// # Errors
/// If the target cannot be read.
pub async fn list_with(target: &Target, secret: Option<&Secret>) -> Result<Vec<Listing>> {
    let mut all = Vec::new();
    for timeline in Timeline::all(target).await? {
        all.push(Listing::read(timeline).await?);
    }
    // If no record at all is accessible, the target is at fault and not its backups.
    if all.iter().all(|listing| listing.backups.is_empty()) {
        let mut errors = all.iter_mut().flat_map(|listing| {
            listing
                .stored
                .broken
                .extract_if(.., |error| is_access(error))
        });
        if let Some(error) = errors.next() {
            return Err(error);
        }
    }
    complete(all, secret).await
}

/// A target as a master sees it, whose backups must not depend on the folders of others.
pub(super) struct Survey {
    pub(super) read: Vec<Listing>,
    /// The names of the folders that cannot be listed.
    pub(super) unreadable: Vec<String>,
}

pub(super) async fn survey(target: &Target, secret: &Secret) -> Result<Survey> {
    let (mut read, mut unreadable) = (Vec::new(), Vec::new());
    for timeline in Timeline::all(target).await? {
        let location = timeline.root.to_string();
        match Listing::read(timeline).await {
            Ok(listing) => read.push(listing),
            Err(error) => {
                tracing::warn!(%error, "cannot list a folder of the backup target");
                unreadable.push(last_part(&location).to_string());
            }
        }
    }
    let read = complete(read, Some(secret)).await?;
    Ok(Survey { read, unreadable })
}

async fn complete(mut all: Vec<Listing>, secret: Option<&Secret>) -> Result<Vec<Listing>> {
    if let Some(secret) = secret {
        previous::assign_secrets(&mut all, secret).await;
    }
    for listing in &mut all {
        listing.authenticate();
        listing.read_windows().await?;
    }
    Ok(supersession::arrange(all))
}

fn is_access(error: &ArchiveError) -> bool {
    matches!(error, ArchiveError::Access { .. })
}

fn last_part(location: &str) -> &str {
    location.rsplit('/').next().unwrap_or_default()
}

fn all_records(backups: &Backups) -> Vec<Record> {
    let mut records = [&backups.good[..], &backups.unauthenticated].concat();
    records.sort_by_key(|one| (one.revision, one.time));
    records
}

impl Listing {
    /// The name of its folder.
    pub(super) fn folder(&self) -> &str {
        last_part(&self.location)
    }

    /// The backups whose record has a tag, oldest first.
    pub(super) fn authenticated(&self) -> impl DoubleEndedIterator<Item = &Record> {
        self.backups.iter().filter(|record| record.is_authenticated)
    }

    /// The oldest point.
    pub(super) fn start(&self) -> Option<Position> {
        self.backups.first().map(Position::of_backup)
    }

    pub(super) fn extent(&self) -> Extent {
        Extent {
            next_segment: self.numbers.last().map_or(0, |last| last + 1),
            backup_revision: self
                .named
                .iter()
                .map(|backup| backup.revision)
                .max()
                .unwrap_or(0),
        }
    }

    /// Reads and authenticates a segment. An `Access` error means that the target fails, and not only this object.
    pub(super) async fn read_segment(
        &self,
        number: u64,
        cipher: &Cipher,
    ) -> Result<(Header, Body)> {
        let (folder, name) = (&self.timeline.segments, segment_name(number));
        let bytes = match (
            folder.get(&name, segment::BYTES_MAX).await,
            self.backups.last(),
        ) {
            (Err(ArchiveError::Access { reason, .. }), Some(record)) => {
                self.timeline.get_record(&record.file).await?;
                return Err(folder.damaged(&name, format!("it cannot be read: {reason}")));
            }
            (bytes, _) => bytes?,
        };
        segment::decode(number, &bytes, &self.name, cipher)
            .map_err(|reason| folder.damaged(&name, reason))
    }

    /// Reads the names of the objects, and the records.
    pub(super) async fn read(timeline: Timeline) -> Result<Self> {
        let mut stored = timeline.read_backups().await?;
        let (location, backups) = (timeline.root.to_string(), all_records(&stored));
        let folder = last_part(&location);
        let is_renamed = backups.iter().all(|record| record.timeline != folder);
        let original = stored.good.last().or(backups.last()).filter(|_| is_renamed);
        Ok(Self {
            name: original
                .map_or(folder, |record| &record.timeline)
                .to_string(),
            location,
            is_latest: false,
            backups,
            windows: Vec::new(),
            problems: Vec::new(),
            broken_backups: Vec::new(),
            secret: None,
            named: std::mem::take(&mut stored.named),
            unrecorded: std::mem::take(&mut stored.unrecorded),
            stored,
            numbers: timeline.segment_numbers().await?,
            end: None,
            timeline,
        })
    }

    fn authenticate(&mut self) {
        let mut stored = std::mem::take(&mut self.stored);
        if let Some(secret) = &self.secret {
            stored.authenticate(&self.timeline.backups, &self.name, secret);
        }
        self.backups = all_records(&stored);
        self.end = self.backups.last().map(Position::of_backup);
        self.broken_backups = stored.broken.iter().map(ToString::to_string).collect();
        self.problems = self.broken_backups.clone();
    }

    async fn read_windows(&mut self) -> Result<()> {
        if let Some(dir) = self.timeline.root.directory() {
            let hazard = super::check_durable(&dir).unwrap_or_else(|error| Some(error.to_string()));
            self.problems.extend(hazard);
        }
        let numbers = self.numbers.clone();
        for present in numbers.chunk_by(|a, b| a + 1 == *b).rev() {
            self.read_runs(present[0], present[present.len() - 1])
                .await?;
        }
        self.windows.reverse();
        // An interrupted deletion leaves holes among the segments that no backup needs.
        let needed = self.backups.iter().map(|record| record.segment).min();
        let is_hole = |pair: &&[u64]| pair[0] + 1 != pair[1] && Some(pair[1]) > needed;
        for pair in numbers.windows(2).filter(is_hole) {
            let path = self.timeline.segments.path(&segment_name(pair[0] + 1));
            self.problems.push(match pair[1] - pair[0] - 2 {
                0 => format!("{path} is missing"),
                more => format!("{path} and the next {more} segments are missing"),
            });
        }
        Ok(())
    }

    /// Adds the windows of the consecutive segments from `first` to `last`, newest first.
    async fn read_runs(&mut self, first: u64, last: u64) -> Result<()> {
        let (mut next, mut inaccessible) = (Some(last), 0);
        while let Some(number) =
            next.filter(|number| *number >= first && inaccessible < INACCESSIBLE_MAX)
        {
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
                Err(error) if error.is_unreadable() => {
                    inaccessible += usize::from(is_access(&error));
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
    record.segment >= first
        && (last.run_first.saturating_sub(1)..last.last).contains(&record.revision)
}
