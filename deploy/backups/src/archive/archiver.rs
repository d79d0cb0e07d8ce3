//! Appends the store's history to a timeline.
//!
//! Every master runs an archiver, without an election. Segments are numbered and created conditionally, so each
//! has exactly one writer. The master that wrote the last segment is the writer; the others are standbys, which
//! write only if the archive falls behind. A master with a directory of its own is therefore always the writer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use raft_store::mvcc::Mvcc;
use raft_store::watch::{History, Revision, RingRead};
use seams::Backoff;
use tokio::time::{sleep, sleep_until, timeout};

use super::context::Context;
use super::continuity::{self, Tail};
use super::journal::Journal;
use super::segment::{self, Body, Header};
use super::space::Usage;
use super::timeline::segment_name;
use super::{ArchiveError, Result};

/// The age at which the writer archives a revision.
const WRITER_DELAY: Duration = Duration::from_secs(2);
/// The age at which a standby does. That leaves two seconds for the upload, within the promised five.
const STANDBY_DELAY: Duration = Duration::from_secs(3);
const RETRY_DELAY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// The deadline of the last segment at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// The size of a segment in `Revision::weight`, which counts keys and values three times.
const SEGMENT_WEIGHT: usize = 12 << 20;
/// An archiver that is further behind lists the segments instead of asking for them one by one.
const FOLLOW_MAX: u64 = 16;

pub(super) struct Archiver {
    context: Arc<Context>,
    journal: Arc<Journal>,
    tail: Option<Tail>,
    is_writer: bool,
    /// Whether the target was tested for conditional writes.
    has_probed: bool,
    /// The revision after the last segment that this archiver wrote or continued, and that a replay cannot check.
    linked_from: i64,
}

impl Archiver {
    pub(super) fn new(context: Arc<Context>, journal: Arc<Journal>) -> Self {
        Self {
            context,
            journal,
            tail: None,
            is_writer: false,
            has_probed: false,
            linked_from: 0,
        }
    }

    /// Archives until the tasks are cancelled, then writes what is pending. It ends early if the timeline has diverged.
    pub(super) async fn run(mut self) {
        let token = self.context.tasks.token();
        token.run_until_cancelled(self.archive()).await;
        if self.is_writer {
            match timeout(FLUSH_TIMEOUT, self.append(Duration::ZERO)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::warn!(%error, "cannot archive the last writes"),
                Err(_) => tracing::warn!("cannot archive the last writes in time"),
            }
        }
    }

    async fn archive(&mut self) {
        let mut backoff = RETRY_DELAY;
        loop {
            let result = self.append(self.delay()).await;
            if let Err(ArchiveError::Diverged(_)) = result {
                self.is_writer = false;
                self.context.diverged.cancel();
                return;
            }
            let last = self.tail.and_then(|tail| tail.last);
            let status = &self.context.status;
            // Segments that cannot be checked make a backup due, as a gap does.
            let reported = last.map(|last| Header {
                run_first: last.run_first.max(self.linked_from),
                ..last
            });
            status.archived(reported, self.is_writer, result.as_ref().err());
            if result.is_err() {
                sleep(backoff.next_exact()).await;
                continue;
            }
            backoff.reset();
            let Some(last) = last else { continue };
            self.journal.wait_after(last.last).await;
            if let Some(since) = self.journal.pending_since(last.last) {
                sleep_until(since + self.delay()).await;
            }
        }
    }

    fn delay(&self) -> Duration {
        match self.is_writer {
            true => WRITER_DELAY,
            false => STANDBY_DELAY,
        }
    }

    /// Finds the end of the archive, and appends a segment if a revision has been pending for `delay`.
    pub(super) async fn append(&mut self, delay: Duration) -> Result<()> {
        self.context.check_disk().await?;
        let was_writer = self.is_writer;
        let tail = self.follow().await?;
        self.tail = Some(tail);
        self.journal.mark();
        if let Some(last) = &tail.last {
            continuity::check_segment(&self.context, last).await?;
            self.journal.archived(last.last);
            let delay = match was_writer && !self.is_writer {
                true => delay.max(STANDBY_DELAY),
                false => delay,
            };
            let since = self.journal.pending_since(last.last);
            if since.is_none_or(|since| since.elapsed() < delay) {
                return Ok(());
            }
        }
        let (context, journal) = (self.context.clone(), self.journal.clone());
        let with_keys = !self.is_writer || tail.next.is_multiple_of(segment::KEYS_PERIOD);
        let building = move || build(&context, &journal, tail, with_keys);
        let (header, is_unlinked, bytes) = self.context.tasks.blocking(building).await?;
        let context = self.context.clone();
        let timeline = &context.timeline;
        let size = bytes.len() as u64;
        let store_bytes = context.member.mvcc().sizes().live_bytes;
        self.context.check_member()?;
        context
            .check_space(size, Usage::Segment { store_bytes })
            .await?;
        let name = segment_name(header.number);
        let probe = (!self.has_probed).then(|| bytes.clone());
        self.is_writer = timeline.segments.create(&name, bytes).await?;
        if !self.is_writer {
            let followed = self.follow().await?;
            if let Some(last) = &followed.last {
                continuity::check_segment(&context, last).await?;
            }
            self.tail = Some(followed);
            // S3 also reports a conflict with an upload that is still under way, and may yet fail.
            return match followed.next > tail.next {
                true => Ok(()),
                false => Err(ArchiveError::Missing(timeline.segments.path(&name))),
            };
        }
        self.journal.archived(header.last);
        self.tail = Some(Tail {
            next: header.number + 1,
            last: Some(header),
            is_unlinked,
        });
        if is_unlinked {
            self.linked_from = header.last + 1;
        } else if tail.is_unlinked {
            self.linked_from = header.first;
        }
        // Some S3 services ignore the condition. Creating the same segment again shows that, and is harmless.
        if let Some(bytes) = probe {
            if timeline.segments.create(&name, bytes).await? {
                self.context.status.note_unconditional_writes();
            }
            self.has_probed = true;
        }
        Ok(())
    }

    /// Moves the tail past the segments that others have written.
    async fn follow(&mut self) -> Result<Tail> {
        let Some(tail) = self.tail else {
            return continuity::locate(&self.context).await;
        };
        let next = match self.find_next(tail.next).await {
            Ok(Some(next)) if next == tail.next => return Ok(tail),
            Ok(next) => next,
            // The listing tells one inaccessible segment from an outage.
            Err(_) => None,
        };
        let followed = match next {
            Some(next) => continuity::read_tail(&self.context, next).await?,
            None => continuity::locate(&self.context).await?,
        };
        self.is_writer &= followed.next == tail.next;
        Ok(followed)
    }

    /// The first free number from `start` on, if it is near and its predecessor exists.
    async fn find_next(&self, start: u64) -> Result<Option<u64>> {
        let folder = &self.context.timeline.segments;
        for next in start..start + FOLLOW_MAX {
            if folder.size(&segment_name(next)).await?.is_none() {
                // A segment that retention deleted must not be taken for the end.
                let previous = segment_name(start.saturating_sub(1));
                let is_end = next > start || folder.size(&previous).await?.is_some();
                return Ok(is_end.then_some(next));
            }
        }
        Ok(None)
    }
}

/// Encodes the segment that follows `tail`, and says whether it lacks a hash. The first one of a timeline is empty, at the current revision.
fn build(
    context: &Context,
    journal: &Journal,
    tail: Tail,
    with_keys: bool,
) -> Result<(Header, bool, Vec<u8>)> {
    let mvcc = context.member.mvcc();
    let now = journal.mark();
    let mut header = Header {
        number: tail.next,
        first: now.revision + 1,
        last: now.revision,
        run_number: tail.next,
        run_first: now.revision + 1,
        hash: 0,
        time_micros: now.time_micros,
    };
    let mut body = Body::default();
    if let Some(previous) = tail.last {
        let revisions = read_history(mvcc, previous.last + 1, now.revision)?;
        let revisions = revisions.ok_or_else(|| ArchiveError::Failed {
            action: "read the store's history",
            reason: "it was compacted".into(),
        })?;
        header.first = previous.last + 1;
        header.last = previous.last + revisions.len() as i64;
        (header.run_number, header.run_first) = (previous.run_number, previous.run_first);
        let changes = revisions.iter().flat_map(|revision| &revision.changes);
        body.events = changes.map(|change| change.event.clone()).collect();
        let versions = body.events.iter().filter_map(|event| event.kv.as_ref());
        let leases: BTreeSet<i64> = versions.map(|kv| kv.lease).filter(|id| *id != 0).collect();
        body.leases = leases.into_iter().map(|id| journal.lease(id)).collect();
        let before = header.first - 1..header.last;
        body.hashes = before
            .map(|revision| context.hashes.at(revision).unwrap_or(0))
            .collect();
        body.marks = journal.marks(header.first, header.last);
        body.keys = journal.keys(header.first, header.last, with_keys);
        body.rosters = journal.rosters(header.first, header.last, with_keys);
        header.time_micros = body.marks.last().unwrap_or(&now).time_micros;
    } else {
        body.keys = journal.keys(header.first, header.last, true);
    }
    header.hash = context.hashes.at(header.last).unwrap_or(0);
    let bytes = segment::encode(&header, &body, &context.name, &context.cipher)?;
    Ok((header, !body.has_all_hashes(&header), bytes))
}

/// Consecutive revisions from `first` up to at most `last`; `None` if the store no longer has `first`.
fn read_history(mvcc: &Mvcc, first: i64, last: i64) -> Result<Option<Vec<Arc<Revision>>>> {
    let mut revisions = match mvcc.ring().read(first, last + 1, SEGMENT_WEIGHT) {
        RingRead::Revisions(revisions) => revisions,
        RingRead::CaughtUp | RingRead::Behind => match mvcc.revisions(first, SEGMENT_WEIGHT) {
            Ok(revisions) => revisions,
            Err(raft_store::Error::Compacted { .. }) => return Ok(None),
            Err(error) => return Err(ArchiveError::failed("read the store's history")(error)),
        },
    };
    let pairs = revisions.iter().zip(first..=last);
    let consecutive = pairs.take_while(|(found, wanted)| found.revision == *wanted);
    revisions.truncate(consecutive.count());
    Ok(Some(revisions).filter(|revisions| !revisions.is_empty()))
}
