//! Requests on their way to a follower: some wait for the next ones, to go with them.
//!
//! openraft tells followers of entries and of commits in requests of their own, and each of them wakes half a dozen
//! tasks and a disk. Three kinds can wait:
//!
//! - News of a commit, a millisecond at most: who writes one thing after the other sends the next a moment later.
//! - While a follower has had no client for some time, also such news as go with entries: it then applies every
//!   few milliseconds, and not entry by entry.
//! - Everything for a follower that the others make a majority without: it hears of what happened every
//!   few milliseconds, unless an entry lacks a majority for longer than usual.
//!
//! Where a client of a follower waits for what was committed, that follower is told at once (`awaited`).

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::{Fuse, Peekable, unfold};
use futures::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::awaited::Demand;
use crate::consensus::types::{Entry, LogId, TypeConfig};

/// How long news wait: for a client that answers at once, and hardly longer than a clock can tell.
const HOLD: Duration = Duration::from_millis(1);
/// How often a follower is sent something that the others make a majority without.
const PACE: Duration = Duration::from_millis(10);
/// How often followers without clients are told of commits.
const NEWS_PACE: Duration = Duration::from_millis(5);
/// How long entries wait for the others to make a majority.
const PATIENCE: Duration = Duration::from_millis(2);
/// Followers that had no client for so long are not expected to have one.
const UNASKED: Duration = Duration::from_millis(100);
/// A request with more bytes has nothing to gain from waiting.
const WAITING_BYTES_MAX: usize = 64 << 10;

type Request = AppendEntriesRequest<TypeConfig>;

/// Whether a follower is needed for a majority, as its last answer has shown.
///
/// An answer that comes when the entry is committed was not needed. So of those that are, at least as many as
/// a majority takes always stay.
#[derive(Debug, Default)]
pub(in crate::consensus) struct Spare {
    committed: AtomicU64,
    acknowledged: AtomicU64,
    is_spare: AtomicBool,
}

impl Spare {
    /// The follower has all entries up to this one.
    pub(in crate::consensus) fn acknowledge(&self, index: u64) {
        // Answers to mere news say nothing.
        if self.acknowledged.fetch_max(index, Ordering::Relaxed) < index {
            let committed = self.committed.load(Ordering::Relaxed);
            self.is_spare.store(index <= committed, Ordering::Relaxed);
        }
    }

    fn is_spare(&self) -> bool {
        self.is_spare.load(Ordering::Relaxed)
    }
}

/// The requests of a stream, as they are sent. `is_known` says whether the peer is known to have everything before a
/// request.
pub(in crate::consensus) fn paced<S>(
    input: S,
    demand: watch::Receiver<Demand>,
    follower: Arc<Spare>,
    is_known: impl Fn(&Request) -> bool + Send + Sync + 'static,
) -> impl Stream<Item = Request> + Send + 'static
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    let outgoing = Outgoing {
        input: input.fuse().peekable(),
        demand,
        follower,
        is_known,
        told: (None, Instant::now()),
        asked: (0, Instant::now()),
        sent: None,
    };
    unfold(outgoing, |mut outgoing| async move {
        Some((outgoing.next().await?, outgoing))
    })
}

struct Outgoing<S: Stream, F> {
    input: Peekable<Fuse<S>>,
    demand: watch::Receiver<Demand>,
    follower: Arc<Spare>,
    is_known: F,
    /// The last commit that the peer was told of, and when.
    told: (Option<LogId>, Instant),
    /// The last entry that a client of this follower waited for, and when.
    asked: (u64, Instant),
    sent: Option<Instant>,
}

impl<S, F> Outgoing<S, F>
where
    S: Stream<Item = Request> + Unpin,
    F: Fn(&Request) -> bool,
{
    async fn next(&mut self) -> Option<Request> {
        let mut request = self.input.next().await?;
        let mut bytes = size(&request);
        // When entries were last committed, or else these came.
        let mut progress = Instant::now();
        while bytes <= WAITING_BYTES_MAX
            && let Some(end) = self.end_of_wait(&request, progress)
        {
            let (told, commit) = (index(self.told.0), index(request.leader_commit));
            let input = Pin::new(&mut self.input);
            tokio::select! {
                biased;
                later = input.next_if(|later| later.prev_log_id == last(&request)) => {
                    let Some(later) = later else { break };
                    if index(later.leader_commit) > commit {
                        progress = Instant::now();
                    }
                    bytes += size(&later);
                    request.entries.extend(later.entries);
                    request.leader_commit = later.leader_commit;
                }
                // The sender lives as long as this member's Raft.
                _ = self.demand.wait_for(|demand| demand.index > told), if commit > told => break,
                () = sleep_until(end) => break,
            }
        }
        let now = Instant::now();
        match self.can_news_wait(&request, now) {
            true => request.leader_commit = self.told.0,
            false => self.told = (request.leader_commit, now),
        }
        self.sent = Some(now);
        Some(request)
    }

    /// Whether a request can leave without its news: it has entries whose commit will be news again.
    fn can_news_wait(&mut self, request: &Request, now: Instant) -> bool {
        let demand = *self.demand.borrow();
        if demand.index > self.asked.0 || demand.urgent > 0 {
            self.asked = (demand.index, now);
        }
        index(last(request)) > index(request.leader_commit)
            && now < self.told.1 + NEWS_PACE
            && now >= self.asked.1 + UNASKED
    }

    /// Until when a request can wait for the next one; `None` if it cannot.
    fn end_of_wait(&self, request: &Request, progress: Instant) -> Option<Instant> {
        let commit = index(request.leader_commit);
        self.follower.committed.fetch_max(commit, Ordering::Relaxed);
        if self.demand.borrow().urgent > 0 {
            return None;
        }
        if self.follower.is_spare() {
            let end = self.sent? + PACE;
            // An entry that the others are still writing would make this one race with them.
            return Some(match index(last(request)) <= commit {
                true => end,
                false => end.min(progress) + PATIENCE,
            });
        }
        let is_news = request.entries.is_empty() && (self.is_known)(request);
        is_news.then(|| progress + HOLD)
    }
}

/// The last entry that a peer has that accepts a request.
fn last(request: &Request) -> Option<LogId> {
    let last = request.entries.last().map(|entry| entry.log_id);
    last.or(request.prev_log_id)
}

fn index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index)
}

fn size(request: &Request) -> usize {
    let size = |entry: &Entry| match &entry.payload {
        EntryPayload::Normal(command) => command.0.len(),
        _ => 0,
    };
    request.entries.iter().map(size).sum()
}

#[cfg(test)]
mod tests {
    use futures::stream::BoxStream;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
    use tokio::time::timeout;
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;
    use crate::consensus::replication::awaited::Awaited;
    use crate::consensus::types::{log_id, vote_from_pb};
    use crate::position::LogPosition;

    const FOLLOWER: u64 = 2;

    /// A request after entry `prev` with that many entries, which tells of a commit.
    fn request(prev: u64, entries: u64, commit: u64) -> Request {
        let id = |index| log_id(LogPosition { term: 1, index });
        let entry = |at| Entry {
            log_id: id(prev + at),
            payload: EntryPayload::Blank,
        };
        Request {
            vote: vote_from_pb(None),
            prev_log_id: Some(id(prev)),
            entries: (1..=entries).map(entry).collect(),
            leader_commit: Some(id(commit)),
        }
    }

    struct Link {
        awaited: Awaited,
        follower: Arc<Spare>,
        requests: UnboundedSender<Request>,
        sent: BoxStream<'static, Request>,
    }

    /// A link to a peer that is known to have entries up to the fifth.
    fn link() -> Link {
        let (requests, input) = unbounded_channel();
        let (awaited, follower) = (Awaited::default(), Arc::<Spare>::default());
        let is_known = |request: &Request| index(request.prev_log_id) <= 5;
        let input = UnboundedReceiverStream::new(input);
        let sent = paced(
            input,
            awaited.subscribe(FOLLOWER),
            follower.clone(),
            is_known,
        );
        Link {
            awaited,
            follower,
            requests,
            sent: sent.boxed(),
        }
    }

    impl Link {
        fn push(&self, prev: u64, entries: u64, commit: u64) {
            self.requests.send(request(prev, entries, commit)).unwrap();
        }

        /// How many entries the next request has, which commit it tells of, and how long it took.
        async fn next(&mut self) -> (usize, u64, Duration) {
            let begun = Instant::now();
            let request = self.sent.next().await.unwrap();
            let commit = index(request.leader_commit);
            (request.entries.len(), commit, begun.elapsed())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn news_wait_for_entries_and_not_for_long() {
        let mut link = link();
        link.push(4, 0, 4);
        link.push(4, 1, 4);
        assert_eq!(link.next().await, (1, 4, Duration::ZERO));
        link.push(5, 0, 5);
        assert_eq!(link.next().await, (0, 5, HOLD));
        assert!(timeout(HOLD * 9, link.sent.next()).await.is_err());
        link.push(5, 0, 5);
        drop(link.requests);
        assert!(link.sent.next().await.is_some());
        assert!(link.sent.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn what_somebody_waits_for_is_told_at_once() {
        let mut link = link();
        link.awaited.raise(Some(FOLLOWER), 4);
        link.awaited.raise(Some(FOLLOWER), 3);
        link.push(4, 0, 4);
        assert_eq!(link.next().await, (0, 4, Duration::ZERO));
        // Whether the peer has what comes before is the question here.
        link.push(6, 0, 6);
        assert_eq!(link.next().await, (0, 6, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn only_its_own_clients_hurry_a_follower() {
        let mut link = link();
        let _other = link.awaited.subscribe(3);
        let _urgent = link.awaited.urge(3);
        link.awaited.raise(Some(3), 2);
        link.push(2, 0, 2);
        assert_eq!(link.next().await, (0, 2, HOLD));
        link.follower.acknowledge(2);
        let urgent = link.awaited.urge(FOLLOWER);
        link.push(2, 1, 2);
        assert_eq!(link.next().await, (1, 2, Duration::ZERO));
        link.push(3, 0, 3);
        assert_eq!(link.next().await, (0, 3, Duration::ZERO));
        drop(urgent);
        link.push(3, 1, 4);
        assert_eq!(link.next().await, (1, 4, PACE));
    }

    #[tokio::test(start_paused = true)]
    async fn followers_without_clients_hear_of_many_commits_together() {
        let mut link = link();
        let told = async |link: &mut Link, commit, entries| {
            link.push(commit, entries, commit);
            link.next().await.1
        };
        tokio::time::advance(UNASKED).await;
        assert_eq!(told(&mut link, 1, 1).await, 1);
        assert_eq!(told(&mut link, 2, 1).await, 1);
        tokio::time::advance(NEWS_PACE).await;
        assert_eq!(told(&mut link, 3, 1).await, 3);
        // No other news will follow these.
        assert_eq!(told(&mut link, 4, 0).await, 4);
        link.awaited.raise(Some(FOLLOWER), 4);
        assert_eq!(told(&mut link, 5, 1).await, 5);
    }

    #[tokio::test(start_paused = true)]
    async fn who_is_not_needed_hears_of_many_things_together() {
        let mut link = link();
        link.push(1, 1, 1);
        assert_eq!(link.next().await, (1, 1, Duration::ZERO));
        link.push(2, 0, 2);
        assert_eq!(link.next().await, (0, 2, HOLD));
        link.follower.acknowledge(2);
        for index in 2..9 {
            link.push(index, 1, index);
            link.push(index + 1, 0, index + 1);
        }
        assert_eq!(link.next().await, (7, 9, PACE));
        tokio::time::advance(PACE + PATIENCE).await;
        link.push(9, 1, 9);
        assert_eq!(link.next().await, (1, 9, Duration::ZERO), "after a pause");
        link.push(10, 1, 10);
        assert_eq!(link.next().await, (1, 10, PATIENCE), "no majority");
        link.follower.acknowledge(11);
        link.push(11, 1, 11);
        assert_eq!(link.next().await, (1, 11, Duration::ZERO), "needed now");
    }

    #[tokio::test(start_paused = true)]
    async fn entries_for_who_is_not_needed_do_not_wait_for_ever_more() {
        let mut link = link();
        link.push(1, 1, 2);
        link.next().await;
        link.follower.acknowledge(2);
        link.push(2, 1, 3);
        link.requests.send(request(7, 1, 3)).unwrap();
        assert_eq!(link.next().await, (1, 3, Duration::ZERO), "a gap");
        link.awaited.raise(None, 8);
        link.push(8, 1, 8);
        assert_eq!(link.next().await, (2, 8, Duration::ZERO), "a client waits");
    }
}
