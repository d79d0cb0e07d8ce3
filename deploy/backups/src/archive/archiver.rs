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
/// An archiver that is further behind lists the segments instead of reading their headers one by one.
const FOLLOW_MAX: usize = 16;

/// The end of the archive.
#[derive(Debug, Clone, Copy)]
struct Tail {
    next: u64,
    /// The header of the segment before `next`. Without one, the next segment starts a run.
    last: Option<Header>,
}

pub(super) struct Archiver {
    context: Arc<Context>,
    journal: Arc<Journal>,
    tail: Option<Tail>,
    is_writer: bool,
    /// Whether the target was tested for conditional writes.
    has_probed: bool,
}

impl Archiver {
    pub(super) fn new(context: Arc<Context>, journal: Arc<Journal>) -> Self {
        Self {
            context,
            journal,
            tail: None,
            is_writer: false,
            has_probed: false,
        }
    }

    /// Archives until the tasks are cancelled, then writes what is pending.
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
            let last = self.tail.and_then(|tail| tail.last);
            let status = &self.context.status;
            status.archived(last, self.is_writer, result.as_ref().err());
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
            self.check_history(last).await?;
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
        let (header, bytes) = self.context.tasks.blocking(building).await?;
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
            self.tail = Some(followed);
            // S3 also reports a conflict with an upload that is still under way, and may yet fail.
            return match followed.next > tail.next {
                true => Ok(()),
                false => Err(ArchiveError::Missing(timeline.segments.path(&name))),
            };
        }
        if header.run_number == header.number && header.number > 0 {
            self.context.status.count_gap();
            let revision = header.last;
            tracing::warn!(revision, "the archive resumes after a gap");
        }
        self.journal.archived(header.last);
        self.tail = Some(Tail {
            next: header.number + 1,
            last: Some(header),
        });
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
        let timeline = &self.context.timeline;
        let Some(mut tail) = self.tail else {
            return self.locate().await;
        };
        for _ in 0..FOLLOW_MAX {
            let last = match timeline.read_header(tail.next).await {
                Ok(header) => Some(header),
                Err(ArchiveError::Damaged { .. }) => None,
                Err(ArchiveError::Missing(_)) => {
                    // A segment that retention deleted must not be taken for the end.
                    let previous = segment_name(tail.next.saturating_sub(1));
                    match timeline.segments.size(&previous).await? {
                        Some(_) => return Ok(tail),
                        None => break,
                    }
                }
                Err(error) => return Err(error),
            };
            let next = tail.next + 1;
            tail = Tail { next, last };
            self.is_writer = false;
        }
        self.is_writer = false;
        self.locate().await
    }

    /// Finds the end by listing. The number of a lost segment that a backup follows is not used again.
    async fn locate(&self) -> Result<Tail> {
        let timeline = &self.context.timeline;
        let backups = timeline.read_backups().await?.good;
        let numbers = timeline.segment_numbers().await?;
        let after_segments = numbers.last().map(|last| last + 1);
        let after_backups = backups.iter().map(|record| record.segment).max();
        let next = after_segments.max(after_backups).unwrap_or(0);
        if next == 0 {
            return Ok(Tail { next, last: None });
        }
        match timeline.read_header(next - 1).await {
            Ok(header) => Ok(Tail {
                next,
                last: Some(header),
            }),
            Err(error @ (ArchiveError::Missing(_) | ArchiveError::Damaged { .. })) => {
                tracing::warn!(%error, "cannot continue the archive's last segment");
                Ok(Tail { next, last: None })
            }
            Err(error) => Err(error),
        }
    }

    /// Fails if the archive's last revision is not part of this member's history.
    async fn check_history(&self, last: &Header) -> Result<()> {
        let member = &self.context.member;
        if last.last > member.mvcc().revision() {
            self.context.read_barrier().await?;
        }
        let has_diverged = last.last > member.mvcc().revision()
            || (member.mvcc().hash(last.last))
                .is_ok_and(|own| last.hash != 0 && own.hash != last.hash);
        match has_diverged {
            true => Err(ArchiveError::Diverged(
                self.context.timeline.root.to_string(),
            )),
            false => Ok(()),
        }
    }
}

/// Encodes the segment that follows `tail`. If its revisions were compacted, it starts a new run at the current one.
fn build(
    context: &Context,
    journal: &Journal,
    tail: Tail,
    with_keys: bool,
) -> Result<(Header, Vec<u8>)> {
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
    if let Some(previous) = tail.last
        && let Some(revisions) = read_history(mvcc, previous.last + 1, now.revision)?
    {
        header.first = previous.last + 1;
        header.last = previous.last + revisions.len() as i64;
        (header.run_number, header.run_first) = (previous.run_number, previous.run_first);
        let changes = revisions.iter().flat_map(|revision| &revision.changes);
        body.events = changes.map(|change| change.event.clone()).collect();
        let versions = body.events.iter().filter_map(|event| event.kv.as_ref());
        let leases: BTreeSet<i64> = versions.map(|kv| kv.lease).filter(|id| *id != 0).collect();
        body.leases = leases.into_iter().map(|id| journal.lease(id)).collect();
        body.marks = journal.marks(header.first, header.last);
        body.keys = journal.keys(header.first, header.last, with_keys);
        header.time_micros = body.marks.last().unwrap_or(&now).time_micros;
    } else {
        body.keys = journal.keys(header.first, header.last, true);
    }
    header.hash = mvcc.hash(header.last).map_or(0, |at| at.hash);
    let bytes = segment::encode(&header, &body, &context.name, &context.cipher)?;
    Ok((header, bytes))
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
