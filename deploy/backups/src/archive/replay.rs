//! Point-in-time restore: selects a timeline and a backup, and replays segments onto it.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::Context;
use deploy::backup::{SealedKeys, Secret};
use futures::StreamExt;
use jiff::Timestamp;
use raft_store::backup::{Source, saved};
use raft_store::pb::mvccpb::event::EventType;
use seams::RealDisk;
use tempfile::TempDir;

use super::cipher::Cipher;
use super::overlay::Overlay;
use super::previous::{self, Replaced};
use super::segment::{self, Body, Header};
use super::snapshot::download;
use super::timeline::{record_name, segment_name};
use super::{ArchiveError, Listing, Position, Record, Result, Target, keys, list};

/// Segments that are downloaded at once.
pub(super) const PREFETCH: usize = 16;

/// The point to restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Point {
    /// The end of the archive.
    Latest,
    /// Exactly this revision.
    Revision(i64),
    /// The last revision that is known to have been committed at this time.
    Time(Timestamp),
}

impl FromStr for Point {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match (text, text.parse(), text.parse()) {
            ("latest", _, _) => Ok(Self::Latest),
            (_, Ok(revision @ 1..), _) => Ok(Self::Revision(revision)),
            (_, _, Ok(time)) => Ok(Self::Time(time)),
            _ => Err(
                "expected a time with its offset (2027-01-31T14:05:00Z), a revision, or `latest`"
                    .into(),
            ),
        }
    }
}

impl Point {
    /// Whether a restore to this point includes `position`.
    fn includes(self, position: Position) -> bool {
        match self {
            Self::Latest => true,
            Self::Revision(revision) => position.revision <= revision,
            Self::Time(time) => position.time <= time,
        }
    }

    /// Whether this point lies after `position`.
    fn is_after(self, position: Position) -> bool {
        match self {
            Self::Latest => true,
            Self::Revision(revision) => position.revision < revision,
            Self::Time(time) => position.time < time,
        }
    }
}

/// The state of a cluster at a point.
pub struct Replayed {
    /// The keys and leases. It reads from the scratch directory.
    pub source: Box<dyn Source>,
    /// Identifies the state.
    pub fingerprint: [u8; 32],
    /// The newest keys of the cluster, with the encryption keys of that point.
    pub keys: Option<SealedKeys>,
    /// The backup that it is based on.
    pub backup: String,
    /// That backup's revision. The store's users and roles are its own, since segments have none.
    pub backup_revision: i64,
    /// The point that was reached.
    pub reached: Position,
    /// For a point in time, the next timestamp in the archive.
    pub next: Option<Position>,
    /// Damaged objects that were not needed.
    pub warnings: Vec<String>,
}

/// A private directory for decrypted data. `/tmp` is not the default, since it is often in memory.
///
/// # Errors
/// If it cannot be created.
pub fn scratch() -> anyhow::Result<TempDir> {
    let parent = std::env::var_os("TMPDIR").map_or("/var/tmp".into(), PathBuf::from);
    tempfile::Builder::new()
        .prefix("trireme-restore-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(&parent)
        .with_context(|| {
            format!(
                "cannot create a directory in {}: set TMPDIR",
                parent.display()
            )
        })
}

/// Reads the state at a point. Only `scratch`, an empty directory, is written to. `progress` gets the number of
/// segments that were replayed.
///
/// # Errors
/// If the secret is wrong, or anything between the backup and the point is missing or damaged.
pub async fn replay(
    target: &Target,
    point: Point,
    secret: &Secret,
    scratch: &Path,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<Replayed> {
    let all = list(target).await?;
    let replaced = previous::find(&all, secret).await?;
    let listing = select_timeline(target, &all, &replaced, point)?;
    let Some(earlier) = replaced
        .iter()
        .find(|one| one.listing.location == listing.location)
    else {
        return replay_timeline(listing, point, secret, scratch, progress).await;
    };
    let mut replayed = replay_timeline(listing, point, &earlier.secret, scratch, progress).await?;
    if let Some(keys) = &mut replayed.keys {
        *keys = earlier
            .update_keys(keys, secret, scratch, &mut replayed.warnings)
            .await?;
    }
    Ok(replayed)
}

async fn replay_timeline(
    listing: &Listing,
    point: Point,
    secret: &Secret,
    scratch: &Path,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<Replayed> {
    let record = select_backup(listing, point)?;
    let cipher = Cipher::new(secret);
    cipher.check_id(&record.secret_id)?;
    let opened = open_backup(listing, record, &cipher, &scratch.join("backup")).await;
    let (base, hash, keys) = opened.map_err(|error| match error {
        ArchiveError::Damaged { path, reason } => {
            let record = record_name(&record.file);
            let reason = format!("{reason}. Move {record} away to start from an earlier backup");
            ArchiveError::Damaged { path, reason }
        }
        other => other,
    })?;
    let overlay = Overlay::new(base, &scratch.join("values"));
    let mut state = Replay {
        point,
        overlay: overlay.map_err(ArchiveError::failed("read the backup"))?,
        keys,
        reached: Position::of_backup(record),
        next: None,
    };
    state.run(listing, record, &cipher, progress).await?;
    let reached = state.reached;
    let mut warnings = listing.broken_backups.clone();
    if state.overlay.auth().is_some() {
        warnings.push(format!(
            "the store's users and roles are those of the full backup of {}: repeat later changes, such as revocations",
            record.time
        ));
    }
    let newest = keys::newest(listing, &cipher, reached.revision, &mut warnings).await?;
    let keys = match (state.keys, newest) {
        (Some(then), Some(newest)) => Some(keys::combine(&then, &newest, secret, &mut warnings)?),
        (then, _) => then,
    };
    let time_millis = reached.time.as_millisecond();
    state.overlay.advance(reached.revision, time_millis);
    let identity = [&hash[..], &reached.revision.to_le_bytes()].concat();
    let mut fingerprint = [0; 32];
    fingerprint.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, &identity).as_ref());
    Ok(Replayed {
        source: Box::new(state.overlay),
        fingerprint,
        keys,
        backup: listing.timeline.backups.path(&record.file),
        backup_revision: record.revision,
        reached,
        next: state.next,
        warnings,
    })
}

/// The one timeline that holds the point. The latest point is in the one that began after all others ended.
fn select_timeline<'a>(
    target: &Target,
    all: &'a [Listing],
    replaced: &[Replaced<'_>],
    point: Point,
) -> Result<&'a Listing> {
    let mut all = Vec::from_iter(all);
    all.retain(|listing| !listing.backups.is_empty() || !listing.broken_backups.is_empty());
    let start = |listing: &Listing| listing.backups.first().map(Position::of_backup);
    let newest = all
        .iter()
        .copied()
        .filter_map(start)
        .max_by_key(|start| start.time);
    let holds = |listing: &Listing| match (point, newest) {
        (Point::Latest, Some(newest)) => listing.end.is_none_or(|end| end.time >= newest.time),
        _ => {
            start(listing).is_none_or(|start| point.includes(start))
                && listing.end.is_none_or(|end| !point.is_after(end))
        }
    };
    let describe = |listing: &Listing| match (start(listing), listing.end) {
        (Some(start), Some(end)) => format!("\n  {}: {start} to {end}", listing.location),
        _ => format!("\n  {}: {}", listing.location, listing.problems.join("; ")),
    };
    let choices: String = all.iter().copied().map(describe).collect();
    if all.len() > 1 {
        all.retain(|listing| holds(listing));
        let holders = all.clone();
        all.retain(|earlier| {
            !holders
                .iter()
                .any(|later| previous::continues(later, earlier, replaced))
        });
    }
    Err(ArchiveError::NoSuchPoint(match all.pop() {
        Some(listing) if all.is_empty() => return Ok(listing),
        Some(_) => format!(
            "several clusters in {target} hold this point. Restore from one of their folders:{choices}"
        ),
        None if choices.is_empty() => format!("there are no backups in {target}"),
        None => format!("no cluster in {target} holds this point:{choices}"),
    }))
}

fn select_backup(listing: &Listing, point: Point) -> Result<&Record> {
    let is_base = |record: &&Record| point.includes(Position::of_backup(record));
    listing.backups.iter().rfind(is_base).ok_or_else(|| {
        let reason = match listing.backups.first().map(Position::of_backup) {
            Some(oldest) => format!("the oldest backup in {} is of {oldest}", listing.location),
            None => format!("{} has no usable backup", listing.location),
        };
        let reasons = [vec![reason], listing.broken_backups.clone()].concat();
        ArchiveError::NoSuchPoint(reasons.join("; "))
    })
}

async fn open_backup(
    listing: &Listing,
    record: &Record,
    cipher: &Cipher,
    path: &Path,
) -> Result<(Box<dyn Source>, [u8; 32], Option<SealedKeys>)> {
    let folder = &listing.timeline.backups;
    download(folder, record, cipher, path).await?;
    let (summary, source) =
        saved::open(&RealDisk, path, &mut |_| {}).map_err(|error| match error {
            raft_store::backup::BackupError::Io { .. } => {
                ArchiveError::failed("read the backup")(error)
            }
            _ => folder.damaged(&record.file, "its contents do not match its hash"),
        })?;
    if hex::encode(summary.hash) != record.file_hash || summary.header.revision != record.revision {
        let reason = "it is not the file that its record describes";
        return Err(folder.damaged(&record.file, reason));
    }
    let keys = SealedKeys::of_file(path).map_err(|error| folder.damaged(&record.file, error))?;
    Ok((source, summary.hash, keys))
}

struct Replay {
    point: Point,
    overlay: Overlay,
    keys: Option<SealedKeys>,
    reached: Position,
    next: Option<Position>,
}

impl Replay {
    fn is_done(&self) -> bool {
        self.next.is_some() || !self.point.is_after(self.reached)
    }

    async fn run(
        &mut self,
        listing: &Listing,
        record: &Record,
        cipher: &Cipher,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<()> {
        let folder = &listing.timeline.segments;
        // A later backup proves that the segments before it existed.
        let after_backups = listing.backups.iter().map(|one| one.segment).max();
        let end = after_backups.max(listing.numbers.last().map(|last| last + 1));
        let get = |number| async move {
            let name = segment_name(number);
            (number, folder.get(&name, segment::BYTES_MAX).await)
        };
        let numbers = futures::stream::iter(record.segment..end.unwrap_or(0));
        let mut segments = numbers.map(get).buffered(PREFETCH);
        while !self.is_done()
            && let Some((number, bytes)) = segments.next().await
        {
            let name = segment_name(number);
            let decoded = bytes.and_then(|bytes| {
                let decoded = segment::decode(number, &bytes, &record.timeline, cipher);
                decoded.map_err(|reason| folder.damaged(&name, reason))
            });
            let is_expired = listing.numbers.first().is_none_or(|first| number < *first);
            match decoded {
                Ok((header, body)) => self.apply(&header, body, &folder.path(&name))?,
                Err(error @ ArchiveError::Missing(_)) if is_expired => {
                    return Err(self.incomplete(format!("{error}, or older than backup-history")));
                }
                Err(error @ (ArchiveError::Missing(_) | ArchiveError::Damaged { .. })) => {
                    return Err(self.incomplete(error.to_string()));
                }
                Err(error) => return Err(error),
            }
            progress(number + 1 - record.segment);
        }
        match self.is_done() || self.point == Point::Latest {
            true => Ok(()),
            false => Err(self.incomplete("the archive ends before this point".into())),
        }
    }

    /// Applies the part of a segment that lies after the reached revision and not after the point.
    fn apply(&mut self, header: &Header, body: Body, path: &str) -> Result<()> {
        let from = self.reached.revision + 1;
        if header.first > from {
            let last = header.first - 1;
            let cause = format!("revisions {from} to {last} were not archived before {path}");
            return Err(self.incomplete(cause));
        }
        for mark in body.marks.iter().filter(|mark| mark.revision >= from) {
            let position = Position::new(mark.revision, mark.time_micros);
            if self.point.includes(position) {
                self.reached = position;
                continue;
            }
            match self.point {
                Point::Revision(revision) if revision == self.reached.revision => {}
                Point::Revision(revision) => {
                    self.reached = Position {
                        revision,
                        ..position
                    }
                }
                Point::Time(_) | Point::Latest => self.next = Some(position),
            }
            break;
        }
        let wanted = from..=self.reached.revision;
        for event in &body.events {
            let Some(kv) = event
                .kv
                .as_ref()
                .filter(|kv| wanted.contains(&kv.mod_revision))
            else {
                continue;
            };
            if event.r#type == EventType::Delete as i32 {
                self.overlay.delete(&kv.key);
                continue;
            }
            let lease = body
                .leases
                .binary_search_by_key(&kv.lease, |lease| lease.id);
            let applied = self.overlay.put(kv, lease.ok().map(|at| body.leases[at]));
            applied.map_err(ArchiveError::failed("replay the archive"))?;
        }
        if let Some(keys) = body
            .keys
            .iter()
            .rfind(|keys| wanted.contains(&keys.revision))
        {
            self.keys = Some(keys::decode(keys)?);
        }
        Ok(())
    }

    fn incomplete(&self, cause: String) -> ArchiveError {
        let reached = self.reached;
        ArchiveError::Incomplete { cause, reached }
    }
}
