//! Linearizable reads by ReadIndex.
//!
//! A round confirms the leadership *after* the reads of its batch arrived. A round under way never serves a read
//! that arrived later: reusing its index is how stale reads happen. Rounds overlap instead.
//!
//! A follower sends its term with the request. It had voted in no later term after its reads arrived, which is all
//! that a reply to a heartbeat would prove, so it counts toward the leader's quorum.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::RaftState;
use seams::{Backoff, Tasks};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::consensus::election::followers::{self, OVERLAP_MAX};
use crate::consensus::raft::{Attempt, Consensus, Pause};
use crate::consensus::types::{TypeConfig, position};
use crate::error::{Error, Result};
use crate::pb::peer::ReadIndexRequest;

/// Reads that may wait; more are refused.
pub(crate) const QUEUE_MAX: usize = 64 << 10;

type Batch = Vec<oneshot::Sender<Result<u64>>>;

/// Serves read barriers until the member stops.
pub(crate) async fn run(
    consensus: Consensus,
    mut waiting: mpsc::Receiver<oneshot::Sender<Result<u64>>>,
    tasks: Tasks,
) {
    let mut rounds = FuturesUnordered::new();
    let (mut last_start, mut last_duration) = (Instant::now(), Duration::ZERO);
    loop {
        let has_room = rounds.len() < OVERLAP_MAX;
        #[cfg(feature = "mutants")]
        let has_room = has_room && (rounds.is_empty() || !consensus.mutants.reused_read_index);
        let due = (!rounds.is_empty()).then(|| last_start + followers::spacing(last_duration));
        tokio::select! {
            biased;
            () = tasks.cancelled() => return,
            Some((batch, index, duration)) = rounds.next() => {
                last_duration = duration;
                // The bug: reads that arrived during the round are served by it as well.
                #[cfg(feature = "mutants")]
                if consensus.mutants.reused_read_index {
                    reply(std::iter::from_fn(|| waiting.try_recv().ok()).collect(), &index);
                }
                reply(batch, &index);
            }
            batch = next_batch(&mut waiting, due), if has_room => {
                let Some(batch) = batch else { return };
                last_start = Instant::now();
                let (consensus, start) = (&consensus, last_start);
                rounds.push(async move { (batch, round(consensus).await, start.elapsed()) });
            }
        }
    }
}

/// The reads that wait, once there is one and `due` has passed. Cancel safe.
async fn next_batch(
    waiting: &mut mpsc::Receiver<oneshot::Sender<Result<u64>>>,
    due: Option<Instant>,
) -> Option<Batch> {
    if let Some(due) = due {
        sleep_until(due).await;
    }
    let mut batch = Vec::new();
    (waiting.recv_many(&mut batch, QUEUE_MAX).await > 0).then_some(batch)
}

fn reply(batch: Batch, index: &Result<u64>) {
    for reader in batch {
        // A reader that gave up does not care.
        let _ = reader.send(index.clone());
    }
}

/// One index that covers every write acknowledged before the call.
async fn round(consensus: &Consensus) -> Result<u64> {
    let deadline = consensus.deadline();
    let mut pause = Pause::new(consensus);
    // A reply may be lost or merely slow: ask again before the deadline, and wait longer each time.
    let mut limits = Backoff::new(
        consensus.timings.election_max * 2,
        consensus.timings.request_timeout,
    );
    let mut limit = limits.next_exact();
    loop {
        let attempt = if consensus.is_leader() {
            consensus.read_index_here().await
        } else {
            let limit = consensus.peers.round_trips.deadline(limit);
            ask_leader(consensus, deadline.min(Instant::now() + limit)).await
        };
        if matches!(attempt, Err(Attempt::Retry(Error::Timeout))) {
            limit = limits.next_exact();
        }
        match attempt {
            Ok(index) => return Ok(index),
            Err(Attempt::Final(error)) => return Err(error),
            // Reads have no effect: they are tried again as long as there is time.
            Err(Attempt::Retry(error)) => pause.or_give_up(deadline, error).await?,
        }
    }
}

async fn ask_leader(consensus: &Consensus, deadline: Instant) -> Result<u64, Attempt> {
    let Some((leader, route)) = consensus.leader_route() else {
        return Err(Attempt::Retry(Error::NoLeader));
    };
    let call = async {
        // Not from the metrics, which may not show a vote that was just granted.
        let term = consensus.inspect(|state| state.vote_ref().leader_id().term);
        let request = ReadIndexRequest {
            member: consensus.id,
            term: term.await?,
        };
        let call = consensus.unless_failed(leader, route.read_index(request));
        match call.await {
            Some(Ok(index)) => Ok(index),
            Some(Err(_)) => {
                consensus.note_stalled_call();
                Err(Attempt::Retry(Error::LeaderChanged))
            }
            None => Err(Attempt::Retry(Error::LeaderChanged)),
        }
    };
    let index = timeout_at(deadline, call).await;
    index.unwrap_or(Err(Attempt::Retry(Error::Timeout)))
}

/// A leader's state at one instant.
struct Leadership {
    term: u64,
    /// Covers every entry that was committed in this term or an earlier one.
    read_index: u64,
    /// The voters of the newest membership, committed or not; two sets if it is joint.
    voters: Vec<BTreeSet<u64>>,
}

impl Leadership {
    /// `None` unless the member leads.
    fn of(state: &RaftState<TypeConfig>) -> Option<Self> {
        if !state.server_state.is_leader() {
            return None;
        }
        let term = state.vote_ref().leader_id().term;
        let committed = state.local_committed().map(position);
        let read_index = match committed.filter(|at| at.term == term) {
            Some(committed) => committed.index,
            // A new leader does not know how much its predecessors committed, only that it precedes its first entry.
            None => {
                let indexes = (0..=state.log_ids.last()?.index).rev();
                let entries = indexes.map_while(|index| state.log_ids.get(index));
                let own = entries.take_while(|id| position(id).term == term);
                own.last()?.index
            }
        };
        let membership = state.membership_state.effective().membership();
        Some(Self {
            term,
            read_index,
            voters: membership.get_joint_config().clone(),
        })
    }
}

impl Consensus {
    /// One ReadIndex round on this member, which must be the leader.
    pub(crate) async fn read_index_here(&self) -> Result<u64, Attempt> {
        self.read_index_for(ReadIndexRequest::default()).await
    }

    /// The same for a peer.
    pub(in crate::consensus) async fn answer_read_index(
        &self,
        peer: ReadIndexRequest,
    ) -> Result<u64, Attempt> {
        let index = self.read_index_for(peer).await?;
        self.awaited.raise(Some(peer.member), index);
        tracing::trace!(index, "read index for another member");
        Ok(index)
    }

    async fn read_index_for(&self, peer: ReadIndexRequest) -> Result<u64, Attempt> {
        // Replies may be queued behind appends on a slow link.
        let limit = self
            .peers
            .round_trips
            .deadline(self.timings.request_timeout / 2);
        let changed = self.next_change();
        tokio::select! {
            biased;
            index = timeout(limit, self.confirm_leadership(peer)) => {
                index.unwrap_or(Err(Attempt::Retry(Error::Timeout)))
            }
            () = changed => Err(Attempt::Retry(Error::LeaderChanged)),
        }
    }

    async fn confirm_leadership(&self, peer: ReadIndexRequest) -> Result<u64, Attempt> {
        let since = Instant::now();
        let leadership = self.inspect(Leadership::of).await?;
        let Leadership {
            term,
            read_index,
            voters,
        } = leadership.ok_or(Attempt::Retry(Error::LeaderChanged))?;
        // Only those among `voters` count: a learner or a removed member does not.
        let known: &[u64] = match peer.term == term {
            true => &[self.id, peer.member],
            false => &[self.id],
        };
        #[cfg(feature = "mutants")]
        let voters = self.count_learner(voters, known);
        if !self.followers.has_confirmed(known, &voters, term, since) {
            self.followers.request_heartbeat(since);
            let triggered = self.raft.trigger().heartbeat().await;
            triggered.map_err(|_| Attempt::Final(Error::Stopped))?;
            self.followers.confirm(known, &voters, term, since).await;
        }
        Ok(read_index)
    }

    /// Runs `read` in Raft's core, between two of its steps.
    pub(in crate::consensus) async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&RaftState<TypeConfig>) -> T + Send + 'static,
    ) -> Result<T, Attempt> {
        // `with_raft_state` logs an error whenever its caller has given up.
        let (sender, result) = oneshot::channel();
        let request = self.raft.external_request(move |state| {
            let _ = sender.send(read(state));
        });
        // A request that is not delivered drops the sender.
        let _ = self.unless_stopping(request).await;
        result.await.map_err(|_| Attempt::Final(Error::Stopped))
    }

    /// The bug: a learner that asks takes the place of a voter.
    #[cfg(feature = "mutants")]
    fn count_learner(&self, mut voters: Vec<BTreeSet<u64>>, known: &[u64]) -> Vec<BTreeSet<u64>> {
        if let (true, [_, peer]) = (self.mutants.learner_term_counts, known) {
            for set in voters.iter_mut().filter(|set| !set.contains(peer)) {
                let replaced = set.iter().copied().find(|id| *id != self.id);
                set.retain(|id| Some(*id) != replaced);
                set.insert(*peer);
            }
        }
        voters
    }
}
