//! Point-in-time restore: selects a timeline and a backup, and replays segments onto it.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::Context;
use deploy::backup::{FileTag, SealedKeys, Secret};
use futures::StreamExt;
use jiff::Timestamp;
use raft_store::backup::{Auth, Source, saved};
use raft_store::pb::mvccpb::event::EventType;
use seams::RealDisk;
use tempfile::TempDir;

use super::cipher::Cipher;
use super::overlay::Overlay;
use super::segment::{Body, Header};
use super::snapshot::download;
use super::supersession::{candidates, not_superseded, supersedes};
use super::timeline::{cluster_in, segment_name};
use super::{ArchiveError, Listing, Position, Record, Result, Target, keys, list_with};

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

/// The options of a replay.
#[derive(Debug, Clone, Copy)]
pub struct Request {
    /// The point.
    pub point: Point,
    /// Whether the replay may start from a backup that is not authenticated.
    pub allows_unauthenticated: bool,
}

impl Request {
    fn allows(self, record: &Record) -> bool {
        record.is_authenticated || self.allows_unauthenticated
    }
}

impl From<Point> for Request {
    fn from(point: Point) -> Self {
        Self {
            point,
            allows_unauthenticated: false,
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
    /// Whether no later timeline is known that could hold newer keys. A folder that is read by itself hides those.
    pub has_newest_keys: bool,
    /// Whether the backup that it is based on is authenticated.
    pub is_authenticated: bool,
    /// The backup that it is based on.
    pub backup: String,
    /// The revision of the store's users and roles. It is earlier than the point after segments of release 0.3.0.
    pub users_revision: i64,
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
    request: impl Into<Request>,
    secret: &Secret,
    scratch: &Path,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<Replayed> {
    let request = request.into();
    let all = list_with(target, Some(secret)).await?;
    let listing = select_timeline(target, &all, request.point)?;
    let own_secret = listing.secret.as_ref().unwrap_or(secret);
    let mut replayed = replay_timeline(listing, request, own_secret, scratch, progress).await?;
    if request.point == Point::Latest {
        let is_unfinished = |one: &&Listing| {
            one.backups.is_empty() && !one.numbers.is_empty() && !supersedes(listing, one)
        };
        for later in all.iter().filter(is_unfinished) {
            let location = &later.location;
            replayed.warnings.push(format!(
                "{location} may hold later writes, but has no backup to replay them onto"
            ));
        }
    }
    let successor = successor(&all, listing, secret);
    if let (Some(then), Some(successor)) = (&mut replayed.keys, successor) {
        // Retired credentials stay retired.
        let warnings = &mut replayed.warnings;
        let newest = keys::of_timeline(successor, &Cipher::new(secret), scratch, warnings).await?;
        let opened = then
            .open(own_secret)
            .map_err(ArchiveError::failed("open the keys"))?;
        *then = keys::combine(&keys::seal(&opened, secret)?, &newest, secret, warnings)?;
    }
    let is_last = successor.is_some_and(|later| later.backups.is_empty())
        || successor.unwrap_or(listing).is_latest;
    replayed.has_newest_keys = is_last && listing.location != target.to_string();
    Ok(replayed)
}

/// The timeline with the newest keys for a point in `listing`, if that is another one: the last that has the given
/// secret, and either has replaced the listing's secret or supersedes it.
fn successor<'a>(all: &'a [Listing], listing: &Listing, secret: &Secret) -> Option<&'a Listing> {
    let has_secret = |one: &Listing| one.secret.as_ref() == Some(secret);
    let is_same_cluster = |one: &Listing| cluster_in(&one.name) == cluster_in(&listing.name);
    let later = all
        .iter()
        .filter(|one| has_secret(one) && (!has_secret(listing) || supersedes(one, listing)));
    later.max_by_key(|one| (one.is_latest, is_same_cluster(one)))
}

async fn replay_timeline(
    listing: &Listing,
    request: Request,
    secret: &Secret,
    scratch: &Path,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<Replayed> {
    let (point, cipher) = (request.point, Cipher::new(secret));
    if let (None, Some(newest)) = (&listing.secret, listing.backups.last()) {
        cipher.check_id(&newest.secret_id)?;
    }
    let mut warnings = listing.broken_backups.clone();
    let (record, (base, hash, keys)) = open_base(
        listing,
        request,
        secret,
        &scratch.join("backup"),
        &mut warnings,
    )
    .await?;
    let overlay = Overlay::new(base, &scratch.join("values"));
    let mut state = Replay {
        point,
        overlay: overlay.map_err(ArchiveError::failed("read the backup"))?,
        keys,
        reached: Position::of_backup(record),
        users_at: Position::of_backup(record),
        hash: record.history_hash,
        unchecked: None,
        next: None,
    };
    let ran = state.run(listing, record, &cipher, progress).await;
    ran.map_err(|error| blame_skipped_backups(error, listing, request, &warnings))?;
    let reached = state.reached;
    if let Some(path) = state.unchecked.filter(|_| record.is_authenticated) {
        warnings.push(format!(
            "{path} has no hash that links it to what precedes it, since an earlier release wrote one of them. If a master's \
             disk was rolled back then, the result may mix two histories"
        ));
    }
    if state.users_at != reached {
        warnings.push(format!(
            "the store's users and roles are those of {}, since an earlier release has archived none: repeat later \
             changes, such as revocations and `auth enable`",
            state.users_at.time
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
        has_newest_keys: false,
        is_authenticated: record.is_authenticated,
        backup: listing.timeline.backups.path(&record.file),
        users_revision: state.users_at.revision,
        reached,
        next: state.next,
        warnings,
    })
}

/// The timeline that holds the point and that no other one with that point supersedes.
fn select_timeline<'a>(target: &Target, all: &'a [Listing], point: Point) -> Result<&'a Listing> {
    let mut holders = candidates(all);
    let choices: String = holders.iter().copied().map(describe).collect();
    if holders.len() > 1 && point != Point::Latest {
        holders.retain(|listing| {
            listing.named.iter().any(|backup| point.includes(*backup))
                && listing.end.is_none_or(|end| !point.is_after(end))
        });
    }
    Err(ArchiveError::NoSuchPoint(
        match not_superseded(&holders)[..] {
            [listing] => return Ok(listing),
            _ if choices.is_empty() => format!("there are no backups in {target}"),
            _ if holders.is_empty() => format!("no cluster in {target} holds this point:{choices}"),
            _ => format!(
                "several clusters in {target} hold this point. Restore from one of their folders:{choices}"
            ),
        },
    ))
}

fn describe(listing: &Listing) -> String {
    match (listing.start(), listing.end) {
        (Some(start), Some(end)) => format!("\n  {}: {start} to {end}", listing.location),
        _ => format!("\n  {}: {}", listing.location, listing.problems.join("; ")),
    }
}

/// The backups from which the point can be reached, oldest first.
fn bases(listing: &Listing, point: Point) -> impl DoubleEndedIterator<Item = &Record> {
    listing
        .backups
        .iter()
        .filter(move |record| point.includes(Position::of_backup(record)))
}

/// Opens the newest backup that leads to the point. Those whose file is unreadable are added to `broken`.
async fn open_base<'a>(
    listing: &'a Listing,
    request: Request,
    secret: &Secret,
    path: &Path,
    broken: &mut Vec<String>,
) -> Result<(&'a Record, Opened)> {
    let mut first_error = None;
    for record in bases(listing, request.point)
        .rev()
        .filter(|record| request.allows(record))
    {
        match open_backup(listing, record, secret, path).await {
            Err(error) if error.is_unreadable() => {
                broken.push(error.to_string());
                first_error.get_or_insert(error);
            }
            opened => return Ok((record, opened?)),
        }
    }
    Err(first_error
        .or_else(|| skipped(listing, request))
        .unwrap_or_else(|| {
            let reason = match listing.start() {
                Some(oldest) => format!("the oldest backup in {} is of {oldest}", listing.location),
                None => format!("{} has no usable backup", listing.location),
            };
            ArchiveError::NoSuchPoint([&[reason], &broken[..]].concat().join("; "))
        }))
}

/// The error for the backup that is nearest to the point, if the request does not allow it.
fn skipped(listing: &Listing, request: Request) -> Option<ArchiveError> {
    let nearest = bases(listing, request.point).next_back();
    let path = listing
        .timeline
        .backups
        .path(&nearest.filter(|record| !request.allows(record))?.file);
    Some(ArchiveError::Unauthenticated(path))
}

/// Adds the backups that could have led further to the error of a replay that ended early.
fn blame_skipped_backups(
    mut error: ArchiveError,
    listing: &Listing,
    request: Request,
    broken: &[String],
) -> ArchiveError {
    if let ArchiveError::Incomplete { cause, .. } = &mut error {
        let skipped = skipped(listing, request).map(|error| error.to_string());
        for other in broken.iter().chain(&skipped) {
            cause.push_str(&format!("; {other}"));
        }
    }
    error
}

/// A backup's contents, its hash and its keys.
type Opened = (Box<dyn Source>, [u8; 32], Option<SealedKeys>);

async fn open_backup(
    listing: &Listing,
    record: &Record,
    secret: &Secret,
    path: &Path,
) -> Result<Opened> {
    let folder = &listing.timeline.backups;
    download(folder, record, &Cipher::new(secret), &RealDisk, path).await?;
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
    // An authenticated record vouches for the file by its hash.
    if !record.is_authenticated {
        let verified =
            FileTag::of_file(path).and_then(|tag| tag.map_or(Ok(()), |tag| tag.verify(secret)));
        verified.map_err(|error| folder.damaged(&record.file, error))?;
    }
    let keys = SealedKeys::of_file(path).map_err(|error| folder.damaged(&record.file, error))?;
    Ok((source, summary.hash, keys))
}

struct Replay {
    point: Point,
    overlay: Overlay,
    keys: Option<SealedKeys>,
    reached: Position,
    /// The last position at which the users and roles are known.
    users_at: Position,
    /// The store's chained hash at `reached`, if it is known.
    hash: Option<u64>,
    /// The first segment whose link to its predecessor could not be checked.
    unchecked: Option<String>,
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
        let after_backups = listing.authenticated().map(|one| one.segment).max();
        let end = after_backups.max(listing.numbers.last().map(|last| last + 1));
        let get = |number| async move { (number, listing.read_segment(number, cipher).await) };
        let numbers = futures::stream::iter(record.segment..end.unwrap_or(0));
        let mut segments = numbers.map(get).buffered(PREFETCH);
        while !self.is_done()
            && let Some((number, decoded)) = segments.next().await
        {
            let name = segment_name(number);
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
        if self.is_done() {
            return Ok(());
        }
        if self.point != Point::Latest {
            return Err(self.incomplete("the archive ends before this point".into()));
        }
        let newest = listing.extent().backup_revision;
        if newest > self.reached.revision {
            return Err(self.incomplete(format!(
                "the archive ends before the newest backup, of revision {newest}"
            )));
        }
        Ok(())
    }

    /// Fails if a segment that has the reached revision, or begins right after it, may be of another history.
    fn check_link(&mut self, header: &Header, body: &Body, path: &str) -> Result<()> {
        let linked = body.hash_at(header, self.reached.revision);
        let flaw = match (self.hash, linked) {
            (Some(reached), Some(linked)) if reached == linked => return Ok(()),
            (Some(_), Some(_)) => "continues another history",
            // It adds nothing.
            _ if header.last == self.reached.revision => return Ok(()),
            (Some(_), None) if !body.hashes.is_empty() => {
                "may continue another history: its hash was compacted"
            }
            // Release 0.3.0 wrote one of the two.
            _ => {
                self.unchecked.get_or_insert_with(|| path.to_string());
                return Ok(());
            }
        };
        Err(self.incomplete(format!("{path} {flaw}")))
    }

    /// Applies the part of a segment that lies after the reached revision and not after the point.
    fn apply(&mut self, header: &Header, body: Body, path: &str) -> Result<()> {
        let from = self.reached.revision + 1;
        if header.first > from {
            let last = header.first - 1;
            let cause = format!("revisions {from} to {last} were not archived before {path}");
            return Err(self.incomplete(cause));
        }
        if header.last < self.reached.revision {
            return Ok(());
        }
        self.check_link(header, &body, path)?;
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
        self.hash = body
            .hash_at(header, self.reached.revision)
            .or(self.hash.filter(|_| header.last < from));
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
        self.apply_roster(&body, from)
    }

    /// Takes the users and members from a segment that was applied from this revision on.
    fn apply_roster(&mut self, body: &Body, from: i64) -> Result<()> {
        let wanted = from..=self.reached.revision;
        let roster = body
            .rosters
            .iter()
            .rfind(|one| wanted.contains(&one.revision));
        if let Some(roster) = roster {
            let users = Auth::decode(roster.users.clone());
            let users = users.map_err(ArchiveError::failed("read the archived users"))?;
            self.overlay.set_roster(users, roster.peer_urls.clone());
        }
        // A release that writes hashes also records each change of the users.
        let is_unchanged = self.users_at.revision + 1 == from && !body.hashes.is_empty();
        if roster.is_some() || is_unchanged {
            self.users_at = self.reached;
        }
        Ok(())
    }

    fn incomplete(&self, cause: String) -> ArchiveError {
        let reached = self.reached;
        ArchiveError::Incomplete { cause, reached }
    }
}
