//! Whether a member continues a timeline, and which timeline it writes to.
//!
//! The proof is an authenticated hash at the timeline's end that equals the member's own. A member without one begins
//! the next generation. Masters do not agree on that in advance: they derive the same name, and each writes to the
//! highest generation that it continues.

use std::time::Duration;

use raft_store::watch::RingRead;
use tokio::time::sleep;

use super::context::Context;
use super::segment::{self, Header};
use super::timeline::{Backups, GENERATIONS, record_name, segment_name};
use super::{ArchiveError, Result};

/// A master does not load more, whoever wrote it. Only a revision of this size makes a segment so large.
const SEGMENT_BYTES_MAX: usize = 64 << 20;
/// The object by which a master tells an unreadable segment from an outage.
pub(super) const PROBE: &str = "probe";
/// A master looks so often for a proof before it begins a timeline. Together the attempts outlast the delay after
/// which another master appends a segment that can be checked.
const ATTEMPTS: usize = 3;
const ATTEMPT_DELAY: Duration = Duration::from_secs(2);

/// The end of a timeline's segments.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tail {
    pub(super) next: u64,
    /// The authenticated header of the segment before `next`. Without one, the next segment starts a run.
    pub(super) last: Option<Header>,
    /// Whether that segment lacks a hash that a replay may need.
    pub(super) is_unlinked: bool,
}

/// The result of a search for the timeline to write to.
pub(super) enum Choice {
    Continue(Context),
    /// A new timeline, and why this member does not continue the last one.
    Begin(Context, String),
}

/// Selects a timeline. A master begins one only if that has been the answer for a while.
pub(super) async fn choose_patiently(context: &Context) -> Result<Choice> {
    for _ in 1..ATTEMPTS {
        if let found @ Choice::Continue(_) = choose(context).await? {
            return Ok(found);
        }
        sleep(ATTEMPT_DELAY).await;
    }
    choose(context).await
}

pub(super) async fn choose(context: &Context) -> Result<Choice> {
    context.check_disk().await?;
    let generations = context.generations(&context.secret).await?;
    let mut of_highest = None;
    for generation in generations.iter().rev() {
        let candidate = context.in_generation(*generation);
        let choice = match is_proven(&candidate).await {
            Ok(true) => return Ok(Choice::Continue(candidate)),
            // It has no segments to be joined with, or this master writes none.
            Ok(false) => Choice::Continue(candidate),
            Err(ArchiveError::Diverged(reason)) => {
                let mut free = (generation + 1..GENERATIONS).chain(0..*generation);
                let Some(next) = free.find(|next| !generations.contains(next)) else {
                    return Err(ArchiveError::Diverged(reason));
                };
                Choice::Begin(context.in_generation(next), reason)
            }
            Err(error) => return Err(error),
        };
        of_highest.get_or_insert(choice);
    }
    Ok(of_highest.unwrap_or_else(|| Choice::Continue(context.in_generation(0))))
}

/// Whether the timeline ends in this member's history; false if nothing shows that or the contrary.
pub(super) async fn is_proven(context: &Context) -> Result<bool> {
    let backups = context.read_backups().await?;
    let (_, is_proven) = inspect(context, &backups).await?;
    Ok(is_proven)
}

/// The end of the timeline, or `Diverged` if this member must not write to it.
pub(super) async fn locate(context: &Context) -> Result<Tail> {
    let backups = context.read_backups().await?;
    let (tail, _) = inspect(context, &backups).await?;
    Ok(tail)
}

async fn inspect(context: &Context, backups: &Backups) -> Result<(Tail, bool)> {
    let has_backup = check_backups(context, backups).await?;
    let numbers = context.timeline.segment_numbers().await?;
    let after_segments = numbers.last().map(|last| last + 1);
    // A backup proves that the segments before it existed.
    let after_backups = backups.good.iter().map(|record| record.segment).max();
    let next = after_segments.max(after_backups).unwrap_or(0);
    let tail = read_tail(context, next).await?;
    let has_segment = match &tail.last {
        Some(last) => check_segment(context, last).await?,
        None => false,
    };
    Ok((tail, has_segment || has_backup))
}

/// Fails if the newest backup is of another history. Returns whether it is known to be of this member's.
pub(super) async fn check_backups(context: &Context, backups: &Backups) -> Result<bool> {
    let Some(newest) = backups.good.last() else {
        return Ok(false);
    };
    let path = context.timeline.backups.path(&record_name(&newest.file));
    matches(context, newest.revision, newest.history_hash, &path).await
}

/// Fails unless this member can write the segment after `last`. One that writes no segments needs no proof, and gets
/// false without one.
pub(super) async fn check_segment(context: &Context, last: &Header) -> Result<bool> {
    let path = context.timeline.segments.path(&segment_name(last.number));
    let hash = Some(last.hash).filter(|hash| *hash != 0);
    let is_match = matches(context, last.last, hash, &path).await?;
    if context.policy.history.is_zero() || (is_match && has_revision(context, last.last + 1)) {
        return Ok(is_match);
    }
    Err(ArchiveError::Diverged(format!(
        "the store has compacted the history that follows {path}"
    )))
}

/// Whether the store's history or the watch ring reaches back to a revision.
fn has_revision(context: &Context, revision: i64) -> bool {
    let mvcc = context.member.mvcc();
    revision >= mvcc.compact_revision()
        || matches!(
            mvcc.ring().read(revision, revision + 1, 1),
            RingRead::Revisions(_)
        )
}

/// Compares a hash with this member's. It fails if they differ, and returns false if one is unknown.
async fn matches(context: &Context, revision: i64, hash: Option<u64>, path: &str) -> Result<bool> {
    let mvcc = context.member.mvcc();
    if revision > mvcc.revision() {
        context.read_barrier().await?;
    }
    let is_ahead = revision > mvcc.revision();
    let hashes = hash.zip(context.hashes.at(revision));
    if is_ahead || hashes.is_some_and(|(theirs, own)| theirs != own) {
        // A corrupt member differs too, and must begin nothing.
        context.check_member()?;
        return Err(ArchiveError::Diverged(format!(
            "{path} holds another history than this member's, as after a rollback of its disk or a split"
        )));
    }
    Ok(hashes.is_some())
}

/// Reads the segment before `next`; `Diverged` if that is unreadable while the target works.
pub(super) async fn read_tail(context: &Context, next: u64) -> Result<Tail> {
    let mut tail = Tail {
        next,
        last: None,
        is_unlinked: false,
    };
    let Some(number) = next.checked_sub(1) else {
        return Ok(tail);
    };
    let (folder, name) = (&context.timeline.segments, segment_name(number));
    let reading = async {
        // A response is buffered before its size is checked.
        if folder.size(&name).await? > Some(SEGMENT_BYTES_MAX as u64) {
            return Err(folder.damaged(&name, "it is too large"));
        }
        let bytes = folder.get(&name, SEGMENT_BYTES_MAX).await?;
        let decoded = segment::decode(number, &bytes, &context.name, &context.cipher);
        decoded.map_err(|reason| folder.damaged(&name, reason))
    };
    let error = match reading.await {
        Ok((header, body)) => {
            tail.is_unlinked = !body.has_all_hashes(&header);
            tail.last = Some(header);
            return Ok(tail);
        }
        Err(error) => error,
    };
    if let ArchiveError::Access { .. } = error {
        folder.replace(PROBE, PROBE.into()).await?;
        folder.get(PROBE, PROBE.len()).await?;
    }
    Err(ArchiveError::Diverged(error.to_string()))
}
