//! Calls to a leader that has gone silent.
//!
//! A leader that loses power resets no connection, and pings take seconds to notice. The others have elected
//! a successor long before, so calls follow the election instead.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep, timeout};

use crate::consensus::raft::Consensus;

/// Heartbeat intervals without contact after which the leader is suspected to have failed.
const MISSED_HEARTBEATS: u32 = 2;
/// A commit waits for the sync under way and for its own. One more allows for disks that differ.
const SYNCS_PER_COMMIT: u32 = 3;

impl Consensus {
    /// Whether the leader is suspected. A write that is held back now can go to the successor; one that is sent
    /// may end with an unknown outcome.
    pub(in crate::consensus) fn suspects_leader(&self) -> bool {
        self.contact.silence() >= self.timings.heartbeat * MISSED_HEARTBEATS
    }

    /// The time until the leader has been silent for longer than a transfer of leadership explains.
    fn until_failure(&self) -> Duration {
        let transfer = self.peers.round_trips.longest() * 2;
        let limit = self.timings.heartbeat * MISSED_HEARTBEATS + transfer;
        let limit = limit.min(self.election_timeout());
        limit.saturating_sub(self.contact.silence())
    }

    /// Runs a call to `leader`; `None` if that member went silent or abandoned its calls, and was replaced first.
    /// A leader that transfers its leadership still answers its calls.
    pub(crate) async fn unless_failed<T>(
        &self,
        leader: u64,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        let (started, term) = (Instant::now(), self.term());
        let abandoned = async {
            let mut latest = self.abandoned_term.subscribe();
            // The sender lives as long as `self`.
            let _ = latest.wait_for(|latest| *latest >= term).await;
            self.replaced(leader).await;
        };
        let failed = async {
            loop {
                sleep(self.until_failure()).await;
                if !self.until_failure().is_zero() {
                    if started.elapsed() >= self.stall_threshold() {
                        self.note_stalled_call();
                    }
                    continue;
                }
                let replaced = self.replaced(leader);
                if timeout(self.timings.heartbeat, replaced).await.is_ok() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            done = call => Some(done),
            () = failed => None,
            () = abandoned => None,
        }
    }

    /// The duration of a call or a commit that slow disks do not explain.
    pub(crate) fn stall_threshold(&self) -> Duration {
        let syncs = self.log.wal.timing().latest() * SYNCS_PER_COMMIT;
        // A call must count as stalled before it times out.
        let syncs = syncs.min(self.timings.request_timeout * 3 / 4);
        syncs.max(self.election_timeout() / 2)
    }

    /// Notes a call that stalled or failed, unless the leader's silence explains it.
    pub(in crate::consensus) fn note_stalled_call(&self) {
        if !self.suspects_leader() {
            self.contact.note_stalled_call();
        }
    }

    /// Ends the calls to the leader of `term` as soon as it has a successor.
    pub(in crate::consensus) fn abandon_calls(&self, term: u64) {
        self.abandoned_term
            .send_modify(|latest| *latest = term.max(*latest));
    }

    /// Waits until another member than `leader` leads.
    pub(in crate::consensus) async fn replaced(&self, leader: u64) {
        let mut changes = self.subscribe();
        let metrics = self.raft.server_metrics();
        loop {
            let current = metrics.borrow_watched().current_leader;
            if current.is_some_and(|current| current != leader) || changes.changed().await.is_err()
            {
                return;
            }
        }
    }
}
