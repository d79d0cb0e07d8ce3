//! A leadership transfer that needs nothing from the leader but one small message.
//!
//! openraft's transfer waits until the target has the leader's whole log, which an impaired leader may never deliver.
//! This one tells the target to campaign with the log that it has. Voters compare logs as in any election, so only
//! uncommitted entries can be lost. If the target loses, its new term still deposes the leader.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::consensus::raft::Consensus;
use crate::consensus::storage::log_store::VoteSync;
use crate::consensus::types::vote_to_pb;
use crate::pb::peer::TransferLeaderRequest;

const DRAIN_POLL: Duration = Duration::from_millis(5);
/// The message may be queued behind appends on a slow link.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(3);

impl Consensus {
    /// Has the first of `successors` with the longest log campaign. If the leader `can_drain`, it first tries to
    /// finish the writes under way; otherwise their outcome is unknown. Not cancel safe.
    pub(crate) async fn resign(&self, successors: &[u64], can_drain: bool) {
        let Some(preferred) = successors.first() else {
            return;
        };
        let vote =
            self.view(|metrics| metrics.state.is_leader().then(|| vote_to_pb(&metrics.vote)));
        let is_in_office = vote.is_some_and(|vote| vote.node == self.id)
            && self.log.vote_sync() != VoteSync::Pending;
        if !is_in_office || self.resigning.swap(true, Ordering::AcqRel) {
            return;
        }
        let limit = self.election_timeout();
        let is_drained = can_drain && timeout(limit / 2, self.drain(*preferred)).await.is_ok();
        let target = successors
            .iter()
            .min_by_key(|id| self.lag_of(**id).unwrap_or(u64::MAX));
        let request = TransferLeaderRequest {
            from_leader: vote,
            to: *target.unwrap_or(preferred),
            last: None,
            abandon_calls: !is_drained,
        };
        tracing::info!(to = %format_args!("{:x}", request.to), "resigning the leadership");
        let calls = self
            .connections
            .all()
            .into_iter()
            .map(|(_, _, mut client)| async move {
                timeout(DELIVERY_TIMEOUT, client.transfer_leader(request)).await
            });
        let replaced = async {
            // If it still leads then, the caller tries again.
            let _ = timeout(limit, self.replaced(self.id)).await;
            self.resigning.store(false, Ordering::Release);
        };
        tokio::join!(join_all(calls), replaced);
    }

    /// Waits until the whole log is applied here and synced at `target`.
    async fn drain(&self, target: u64) {
        loop {
            sleep(DRAIN_POLL).await;
            if self.lag_of(target) == Some(0) && self.mvcc.applied() == self.log.wal.last() {
                return;
            }
        }
    }
}
