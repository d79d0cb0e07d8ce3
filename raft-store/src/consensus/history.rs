//! Keeps two sites apart that have both taken over. Their logs may have different entries at the same term and index,
//! so no message of one may reach the other's Raft, and neither may use the other's hashes or snapshots.

use std::sync::{Arc, OnceLock};

use http::HeaderMap;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tonic::Status;
use tonic::metadata::{MetadataMap, MetadataValue};

use super::raft::Handle;
use super::types::{Membership, TypeConfig};
use crate::epoch::takeovers::have_diverged;

/// Metadata with one decimal ID per value.
const KEY: &str = "trireme-takeovers";

/// The takeovers in this member's newest membership; none before Raft runs. Clones share it.
#[derive(Clone, Default)]
pub(super) struct History(
    Arc<OnceLock<WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>>>,
);

impl History {
    pub(super) fn follow(&self, raft: &Handle) {
        self.0.get_or_init(|| raft.server_metrics());
    }

    pub(super) fn get(&self) -> Vec<u64> {
        self.0.get().map_or_else(Vec::new, |metrics| {
            takeovers(metrics.borrow_watched().membership_config.membership()).to_vec()
        })
    }

    pub(super) fn write(&self, metadata: &mut MetadataMap) {
        for id in self.get() {
            metadata.append(KEY, MetadataValue::from(id));
        }
    }

    /// Rejects a message from another history.
    #[allow(clippy::result_large_err, reason = "tonic's error type")]
    pub(super) fn check(&self, sender: &[u64]) -> Result<(), Status> {
        let is_foreign = !sender.is_empty()
            && self.0.get().is_some_and(|metrics| {
                let metrics = metrics.borrow_watched();
                have_diverged(takeovers(metrics.membership_config.membership()), sender)
            });
        match is_foreign {
            true => Err(Status::failed_precondition(
                "trireme: this member belongs to another takeover",
            )),
            false => Ok(()),
        }
    }
}

/// The takeovers that the sender of a call has named.
pub(super) fn of_sender(headers: &HeaderMap) -> Vec<u64> {
    let values = headers.get_all(KEY).iter();
    values
        .filter_map(|value| value.to_str().ok()?.parse().ok())
        .collect()
}

pub(crate) fn takeovers(membership: &Membership) -> &[u64] {
    membership
        .nodes()
        .next()
        .map_or(&[], |(_, node)| &node.takeovers)
}
