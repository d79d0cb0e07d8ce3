//! When Raft is woken although nobody calls it.
//!
//! openraft's own clock strikes five times per heartbeat interval, on every member, whether or not there is
//! something to do: that was a third of what an idle member cost. Here it stands still as long as nothing can
//! be due. A leader is woken for each round of heartbeats. A follower is woken once its leader's lease has run
//! out: it then stands for election, at a moment of its own so that votes are rarely split, and with a
//! pre-vote, which disturbs nobody who still hears the leader. openraft by itself would wait for an election
//! timeout after the lease. Whatever follows is timed by its clock again, until a leader is heard, unless the
//! election timeout has grown beyond openraft's: further campaigns then start here too.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::{AsyncRuntime, WatchReceiver};
use rand::RngExt;
use seams::{Tasks, lock};
use tokio::time::{Instant, sleep};

use super::leading;
use super::raft::Consensus;
use super::runtime::Runtime;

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
    /// Sets when this member campaigns, relative to the others.
    pub(crate) fn set_precedence(&self, precedence: Precedence) {
        *lock(&self.precedence) = precedence;
    }
}

/// Wakes Raft until the tasks end.
pub(super) async fn run(consensus: Consensus, tasks: Tasks) {
    let mut metrics = consensus.raft.server_metrics();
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
            changed = metrics.changed() => {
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
    /// Does what is due of a member that knows a leader, or else lets the clock run; yields for how long.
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
            self.set_ticking(false);
            return heartbeat;
        }
        if matches!(state, Some(ServerState::Follower | ServerState::Learner)) {
            let due = timeout + self.delay(timeout) + self.witness_delay(timeout);
            let patience = due.saturating_sub(consensus.contact.silence());
            if !patience.is_zero() {
                self.set_ticking(false);
                self.stands = false;
                return patience;
            }
            if !self.stands {
                self.campaign().await;
            }
        }
        let is_extended = self.consensus.election_timeout.is_extended();
        self.set_ticking(!is_extended);
        if !is_extended {
            return heartbeat;
        }
        // As openraft would: between three quarters of the timeout and all of it.
        let due = timeout.mul_f64(0.75 + self.draw / 4.0) + self.witness_delay(timeout);
        let patience = due.saturating_sub(self.since.elapsed());
        if patience.is_zero() {
            self.campaign().await;
            return heartbeat;
        }
        patience.min(heartbeat)
    }

    async fn lead(&self, timeout: Duration) {
        self.set_ticking(false);
        let consensus = &self.consensus;
        let without_quorum = leading::silence(consensus).min(self.since.elapsed());
        let is_muted = is_muted(without_quorum, timeout);
        consensus.contact.set_muted(is_muted);
        if !is_muted {
            // What is triggered fails once Raft has stopped: then the tasks end as well.
            let _ = consensus.raft.trigger().heartbeat().await;
        }
    }

    async fn campaign(&mut self) {
        if !self.consensus.is_paused() {
            (self.stands, self.draw, self.since) = (true, draw(), Instant::now());
            let _ = self.consensus.raft.trigger().elect(true).await;
        }
    }

    fn set_ticking(&self, is_ticking: bool) {
        self.consensus.raft.runtime_config().tick(is_ticking);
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
