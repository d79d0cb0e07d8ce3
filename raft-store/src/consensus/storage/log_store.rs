//! The Raft log as openraft sees it, on our write-ahead log.
//!
//! Appends return as soon as the records are readable; the WAL's own worker makes them durable,
//! many at a time, and reports back. Votes and truncations are awaited. Purges and commit marks
//! are only enqueued: losing them costs a replay, never a record.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::{Stream, stream};
use openraft::alias::VoteOf;
use openraft::storage::{IOFlushed, LeaderBoundedStreamError, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use seams::lock;
use tokio::time::Instant;

use crate::consensus::trace;
use crate::consensus::types::{
    Entry, LogId, TypeConfig, Vote, entry_from_record, entry_to_record, log_id, position,
    vote_from_wal, vote_to_wal,
};
use crate::wal::{LogRecord, Wal, completion};

/// Bytes of entries in one append to a follower: enough to fill a link, small enough to be
/// encoded, written and acknowledged well within a heartbeat.
const APPEND_BYTES_MAX: usize = 1 << 20;
/// Entries in one append.
pub(in crate::consensus) const APPEND_ENTRIES_MAX: u64 = 1024;

/// A shared handle to the log.
#[derive(Clone)]
pub struct LogStore {
    pub(in crate::consensus) wal: Wal,
    vote_sync: Arc<Mutex<VoteSync>>,
    /// The index of the latest membership that this handle has appended, until that is committed.
    membership: Option<u64>,
}

/// The latest sync of a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::consensus) enum VoteSync {
    /// Raft's core waits for it: it handles no message, and its metrics are outdated.
    Pending,
    /// It was for a candidate, who needs further syncs to take office.
    ForCandidate { finished: Instant, took: Duration },
    /// It was for a leader, or there was none.
    Settled,
}

impl LogStore {
    /// Wraps an open WAL.
    pub fn new(wal: Wal) -> Self {
        let vote_sync = Arc::new(Mutex::new(VoteSync::Settled));
        Self {
            wal,
            vote_sync,
            membership: None,
        }
    }

    pub(in crate::consensus) fn vote_sync(&self) -> VoteSync {
        *lock(&self.vote_sync)
    }

    /// Bytes of entries that wait to be written.
    pub(in crate::consensus) fn unwritten_bytes(&self) -> usize {
        self.wal.queued_bytes()
    }

    fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        if from >= to {
            return Ok(Vec::new());
        }
        let records = self.wal.read(from, to, max_bytes)?;
        records.into_iter().map(entry_from_record).collect()
    }

    /// The half-open index range that a range of openraft's means.
    fn indexes(&self, range: &impl RangeBounds<u64>) -> (u64, u64) {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index + 1,
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        (from, to)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (mut from, to) = self.indexes(&range);
        let mut entries = Vec::new();
        loop {
            let batch = self.read(from, to, usize::MAX)?;
            let Some(last) = batch.last() else {
                return Ok(entries);
            };
            from = last.log_id.index + 1;
            entries.extend(batch);
        }
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<TypeConfig>>, io::Error> {
        Ok(self.wal.vote().map(vote_from_wal))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end, APPEND_BYTES_MAX)
    }

    async fn leader_bounded_stream<RB>(
        &mut self,
        leader: openraft::alias::LeaderIdOf<TypeConfig>,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, LeaderBoundedStreamError<TypeConfig>>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = self.indexes(&range);
        let store = self.clone();
        // The vote is checked after each read: records read while the vote still stands were not
        // truncated by a later leader.
        in_batches(from, move |from| store.bounded_batch(leader, from, to))
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = self.indexes(&range);
        let store = self.clone();
        in_batches(from, move |from| {
            let entries = store.read(from, to, APPEND_BYTES_MAX)?;
            // What is to be applied is there, unless the log has failed meanwhile: to end early
            // would count as having applied it.
            if entries.is_empty() && from < to && to != u64::MAX {
                let text = format!("entry {from} is not in the log");
                return Err(io::Error::other(text));
            }
            Ok(entries)
        })
    }
}

/// The entries from `from` on as `read` gives them, one batch per poll, until a batch is empty or
/// a read fails.
fn in_batches<E: Send + 'static>(
    from: u64,
    read: impl Fn(u64) -> Result<Vec<Entry>, E> + Send + 'static,
) -> impl Stream<Item = Result<Entry, E>> + Send + Unpin {
    let batches = stream::unfold(Some(from), move |from| {
        let batch = from.map(&read);
        async move {
            let batch = batch?;
            let next = match &batch {
                Ok(entries) => entries.last().map(|last| last.log_id.index + 1),
                Err(_) => None,
            };
            Some((batch, next))
        }
    });
    let entries = futures::StreamExt::flat_map(batches, |batch| {
        let items: Vec<_> = match batch {
            Ok(entries) => entries.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        };
        stream::iter(items)
    });
    Box::pin(entries)
}

impl LogStore {
    /// Whether this member has voted in a later term.
    pub(in crate::consensus) fn is_outvoted(&self, vote: &Vote) -> bool {
        let saved = self.wal.vote();
        saved.is_some_and(|saved| saved.term > vote_to_wal(vote).term)
    }

    /// Whether no entry follows this one.
    pub(in crate::consensus) fn ends_with(&self, id: &LogId) -> bool {
        self.wal.last() == Some(position(id))
    }

    /// Whether this log holds an entry while `vote` still stands.
    pub(in crate::consensus) fn holds(&self, vote: &Vote, id: &LogId) -> bool {
        let found = self.bounded_batch(*vote.leader_id(), id.index, id.index.saturating_add(1));
        found.is_ok_and(|found| found.first().is_some_and(|entry| entry.log_id == *id))
    }

    /// One append's worth of the entries after `last`; `None` unless this log holds `last` and `vote` still stands.
    pub(in crate::consensus) fn continuation(
        &self,
        vote: &Vote,
        last: &LogId,
    ) -> Option<Vec<Entry>> {
        let next = last.index + 1;
        let held = self.read(last.index, next, APPEND_BYTES_MAX).ok()?;
        let held = held.first().map(|entry| entry.log_id);
        if held.or(self.wal.purged().map(log_id)) != Some(*last) {
            return None;
        }
        let entries = self.bounded_batch(*vote.leader_id(), next, next + APPEND_ENTRIES_MAX);
        let entries = entries.ok()?;
        (entries.first()?.log_id.index == next).then_some(entries)
    }

    fn bounded_batch(
        &self,
        leader: openraft::alias::LeaderIdOf<TypeConfig>,
        from: u64,
        to: u64,
    ) -> Result<Vec<Entry>, LeaderBoundedStreamError<TypeConfig>> {
        let entries = self.read(from, to, APPEND_BYTES_MAX)?;
        let vote = self.wal.vote().map(vote_from_wal);
        let stands = vote
            .as_ref()
            .is_some_and(|vote| *vote.leader_id() == leader && vote.is_committed());
        if stands {
            Ok(entries)
        } else {
            Err(openraft::errors::LeaderChanged::new(leader, vote).into())
        }
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let purged = self.wal.purged();
        Ok(LogState {
            last_purged_log_id: purged.map(log_id),
            last_log_id: self.wal.last().or(purged).map(log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let saved = self.wal.vote().map(vote_from_wal);
        assert!(
            saved.is_none_or(|saved| saved.leader_id().term <= vote.leader_id().term),
            "the vote fell from {saved:?} to {vote}"
        );
        let (done, wait) = completion();
        let started = Instant::now();
        *lock(&self.vote_sync) = VoteSync::Pending;
        self.wal.save_vote(vote_to_wal(vote), done);
        wait.await?;
        *lock(&self.vote_sync) = match vote.is_committed() {
            true => VoteSync::Settled,
            false => VoteSync::ForCandidate {
                finished: Instant::now(),
                took: started.elapsed(),
            },
        };
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some(committed) = committed {
            let committed = position(&committed);
            assert!(
                self.wal.committed() <= Some(committed),
                "the commit fell to {committed}"
            );
            assert!(
                Some(committed) <= self.wal.last() || self.wal.failed().is_some(),
                "{committed} is committed beyond the log"
            );
            self.wal.save_committed(committed);
            // A site takes over only if it knows its votes to be committed, also after a crash.
            if self
                .membership
                .take_if(|index| *index <= committed.index)
                .is_some()
            {
                self.wal.sync_committed();
            }
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.wal.committed().map(log_id))
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut syncs = Vec::new();
        let records: Vec<LogRecord> = entries
            .into_iter()
            .inspect(|entry| {
                syncs.extend(trace::span("raft sync", entry));
                if matches!(entry.payload, openraft::EntryPayload::Membership(_)) {
                    self.membership = Some(entry.log_id.index);
                }
            })
            .map(|entry| entry_to_record(&entry))
            .collect();
        let positions = self
            .wal
            .last()
            .into_iter()
            .chain(records.iter().map(|record| record.position));
        let voted = self.wal.vote().map_or(0, |vote| vote.term);
        assert!(
            positions.map(|at| at.term).chain([voted]).is_sorted(),
            "terms fall in the log, or exceed the vote's"
        );
        self.wal.append(
            records,
            Box::new(move |result| {
                drop(syncs);
                callback.io_completed(result);
            }),
        );
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let committed = self.wal.committed().map(|at| at.index);
        assert!(
            committed <= last_log_id.map(|id| id.index),
            "a truncation would drop the committed entry {committed:?}"
        );
        let (done, wait) = completion();
        self.wal
            .truncate_after(last_log_id.map(|id| id.index), done);
        wait.await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.wal.purge(position(&log_id));
        Ok(())
    }
}
