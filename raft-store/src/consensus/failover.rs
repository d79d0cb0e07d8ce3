//! Calls to a leader that has gone silent.
//!
//! A leader that loses power resets no connection, and pings take two seconds to notice. The others have elected
//! a successor long before, so calls follow the election instead.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::{sleep, timeout};

use super::raft::Consensus;

/// Heartbeat intervals without contact after which the leader is suspected to have failed.
const MISSED_HEARTBEATS: u32 = 2;

impl Consensus {
    /// Whether the leader is suspected. A write that is held back now can go to the successor; one that is sent
    /// may end with an unknown outcome.
    pub(super) fn suspects_leader(&self) -> bool {
        self.contact.silence() >= self.timings.heartbeat * MISSED_HEARTBEATS
    }

    /// The time until the leader has been silent for longer than a transfer of leadership explains.
    fn until_failure(&self) -> Duration {
        let transfer = self.peers.round_trips.longest() * 2;
        let limit = self.timings.heartbeat * MISSED_HEARTBEATS + transfer;
        let limit = limit.min(self.election_timeout());
        limit.saturating_sub(self.contact.silence())
    }

    /// Runs a call to `leader`; `None` if that member went silent and was replaced first. A leader that transfers
    /// its leadership still answers its calls.
    pub(crate) async fn unless_failed<T>(
        &self,
        leader: u64,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        let failed = async {
            loop {
                sleep(self.until_failure()).await;
                if !self.until_failure().is_zero() {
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
        }
    }

    /// Waits until another member than `leader` leads.
    async fn replaced(&self, leader: u64) {
        let mut news = self.raft.server_metrics();
        loop {
            let current = news.borrow_and_update().current_leader;
            if current.is_some_and(|current| current != leader) || news.changed().await.is_err() {
                return;
            }
        }
    }
}
