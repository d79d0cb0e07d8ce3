//! The timers of heartbeats and campaigns.
//!
//! openraft's tick is off: it wakes every member five times per heartbeat, waits a second timeout before a campaign,
//! and cannot adapt to slow disks or links. A leader is woken for each round of heartbeats. A follower is woken when
//! the election timeout has passed, staggered from the others, and starts with a pre-vote.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::{AsyncRuntime, WatchReceiver};
use rand::RngExt;
use seams::{Tasks, lock};
use tokio::time::{Instant, sleep};

use super::leading;
use crate::consensus::raft::Consensus;
use crate::consensus::runtime::Runtime;
use crate::consensus::storage::log_store::VoteSync;

/// Election timeouts by which an impaired member campaigns after the others. It must still campaign, since it may
/// be the only survivor with a committed entry.
const IMPAIRED_DELAY: u32 = 4;
/// A longer sync of a vote was a stall, which says little about the next ones.
const VOTE_SYNC_MAX: Duration = Duration::from_secs(5);

/// The place of a member among the candidates of an election.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Precedence {
    /// No voter is preferred.
    #[default]
    Equal,
    /// It campaigns before the others.
    First,
    /// It campaigns after a preferred voter.
    Later,
}

impl Consensus {
    /// A member that has lost entries would vote for a log without them: its own.
    pub(in crate::consensus) fn may_campaign(&self) -> bool {
        !self.is_paused() && self.log.wal.floor().is_none()
    }

    /// Sets when this member campaigns, relative to the others.
    pub(crate) fn set_precedence(&self, precedence: Precedence) {
        *lock(&self.precedence) = precedence;
    }
}

/// Wakes Raft until the tasks end.
pub(in crate::consensus) async fn run(consensus: Consensus, tasks: Tasks) {
    let mut changes = consensus.subscribe();
    let metrics = consensus.raft.server_metrics();
    let mut pace = Pace {
        stands: false,
        draw: draw(),
        since: Instant::now(),
        consensus,
    };
    let mut vote = None;
    loop {
        let state = {
            let metrics = metrics.borrow_watched();
            if vote.replace(metrics.vote) != Some(metrics.vote) {
                pace.since = Instant::now();
                if metrics.current_leader.is_some() {
                    pace.consensus.tie_break.reset();
                }
            }
            metrics.current_leader.map(|_| metrics.state)
        };
        let pause = pace.turn(state).await;
        tokio::select! {
            () = tasks.cancelled() => return,
            changed = changes.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = sleep(pause) => {}
        }
    }
}

struct Pace {
    consensus: Consensus,
    /// Whether it stood for election since it heard a leader.
    stands: bool,
    /// A random number below 1 that staggers the next campaign.
    draw: f64,
    /// The start of its last campaign, or the last change of its vote.
    since: Instant,
}

impl Pace {
    /// Does what is due, and returns the time until the next turn. `state` is `None` without a leader.
    async fn turn(&mut self, state: Option<ServerState>) -> Duration {
        let consensus = &self.consensus;
        let (heartbeat, timeout) = (consensus.timings.heartbeat, consensus.election_timeout());
        if state == Some(ServerState::Leader) {
            self.lead(timeout).await;
            return heartbeat;
        }
        consensus.contact.set_muted(false);
        #[cfg(feature = "mutants")]
        if consensus.mutants.witness_refuses_to_lead && consensus.witness.load(Ordering::Acquire) {
            return heartbeat;
        }
        let is_following = matches!(state, Some(ServerState::Follower | ServerState::Learner));
        let handicap = self.witness_delay(timeout) + self.impaired_delay(timeout);
        if is_following {
            let due = timeout + self.delay(timeout) + handicap;
            let left = due
                .saturating_sub(consensus.contact.silence())
                .max(consensus.contact.congested_for());
            if !left.is_zero() {
                self.stands = false;
                // The handicap may end meanwhile.
                return left.min(timeout * 2);
            }
        }
        let is_due_now = (is_following || self.is_sole_voter()) && !self.stands;
        let retry = match is_due_now {
            true => Duration::ZERO,
            false => timeout.mul_f64(0.75 + self.draw / 4.0) + handicap,
        };
        let left = retry
            .saturating_sub(self.since.elapsed())
            .max(self.sync_delay());
        if left.is_zero() {
            self.campaign().await;
            return heartbeat;
        }
        left.min(heartbeat)
    }

    /// Whether this member is the only voter, and no candidate yet.
    fn is_sole_voter(&self) -> bool {
        self.consensus.view(|metrics| {
            let voters = metrics.membership_config.membership().voter_ids();
            metrics.state == ServerState::Follower && voters.eq([self.consensus.id])
        })
    }

    /// The time that the election under way may still need. After the candidate's sync come those of the voters and
    /// the winner, and each may wait for an earlier one.
    fn sync_delay(&self) -> Duration {
        #[cfg(feature = "mutants")]
        if self.consensus.mutants.elections_ignore_syncs {
            return Duration::ZERO;
        }
        match self.consensus.log.vote_sync() {
            VoteSync::Pending => Duration::MAX,
            VoteSync::ForCandidate { finished, took } => took
                .min(VOTE_SYNC_MAX)
                .mul_f64(3.0 + self.draw * 2.0)
                .saturating_sub(finished.elapsed()),
            VoteSync::Settled => Duration::ZERO,
        }
    }

    fn impaired_delay(&self, timeout: Duration) -> Duration {
        match self.consensus.impaired.load(Ordering::Acquire) {
            true => timeout * IMPAIRED_DELAY,
            false => Duration::ZERO,
        }
    }

    async fn lead(&self, timeout: Duration) {
        let consensus = &self.consensus;
        assert_eq!(
            consensus.log.wal.floor(),
            None,
            "a member leads without the entries that it has lost"
        );
        let without_quorum = leading::silence(consensus).min(self.since.elapsed());
        let is_muted = is_muted(without_quorum, timeout);
        consensus.contact.set_muted(is_muted);
        if !is_muted {
            // What is triggered fails once Raft has stopped: then the tasks end as well.
            let _ = consensus.raft.trigger().heartbeat().await;
        }
    }

    async fn campaign(&mut self) {
        if self.consensus.may_campaign() {
            (self.stands, self.draw, self.since) = (true, draw(), Instant::now());
            let _ = self.consensus.raft.trigger().elect(true).await;
        }
    }

    /// Members heard their leader at about the same time: far enough apart for one to be elected before the next
    /// one stands, most of the time. All of them stand within 1.3 timeouts and a round trip.
    fn delay(&self, timeout: Duration) -> Duration {
        let between = |first: f64, last: f64| timeout.mul_f64(first + (last - first) * self.draw);
        let precedence = *lock(&self.consensus.precedence);
        match precedence {
            Precedence::Equal => between(0.04, 0.27),
            Precedence::First => between(0.04, 0.07),
            // By then the preferred voter's pre-vote has arrived.
            Precedence::Later => {
                let farthest = self.consensus.peers.round_trips.longest();
                between(0.15, 0.27) + farthest.min(timeout / 5)
            }
        }
    }

    /// A witness waits until the last of the others has had time for its pre-vote and its vote.
    fn witness_delay(&self, timeout: Duration) -> Duration {
        let consensus = &self.consensus;
        match consensus.witness.load(Ordering::Acquire) {
            true => timeout / 2 + consensus.peers.round_trips.longest() * 2,
            false => Duration::ZERO,
        }
    }
}

fn draw() -> f64 {
    Runtime::thread_rng().random()
}

/// Whether a leader that has heard no quorum for so long withholds its heartbeats. They would keep the followers
/// that it still reaches from voting. After one timeout it alternates between two timeouts of silence, enough for
/// an election, and two of heartbeats, with which it may find its quorum again.
fn is_muted(without_quorum: Duration, timeout: Duration) -> bool {
    let overdue = without_quorum.checked_sub(timeout);
    overdue.is_some_and(|overdue| {
        overdue.as_nanos() % (timeout * 4).as_nanos() < (timeout * 2).as_nanos()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_without_a_quorum_alternates_between_silence_and_heartbeats() {
        let muted = |millis| is_muted(Duration::from_millis(millis), Duration::from_secs(1));
        let seen = [0, 999, 1000, 2999, 3000, 4999, 5000].map(muted);
        assert_eq!(seen, [false, false, true, true, false, false, true]);
    }
}
