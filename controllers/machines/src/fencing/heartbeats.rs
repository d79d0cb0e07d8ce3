//! When this process last saw each node's Lease change, by the monotonic clock. The times in a Lease are never read.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::{Informer, Subscription, View};
use k8s_openapi::api::coordination::v1::Lease;
use seams::lock;
use tokio::time::Instant;

pub(super) const NAMESPACE: &str = "kube-node-lease";
const DEFAULT_LEASE_SECONDS: i32 = 40;

/// A node's last heartbeat.
#[derive(Debug, Clone, Copy)]
pub(super) struct Heartbeat {
    /// The Lease's resourceVersion.
    pub(super) revision: u64,
    pub(super) seen_at: Instant,
    /// A live node renews within this time.
    pub(super) interval_max: Duration,
    /// False if the Lease was only found, so that its age is unknown.
    pub(super) is_renewal: bool,
}

impl Heartbeat {
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        now - self.seen_at > self.interval_max
    }
}

type ByNode = BTreeMap<String, Heartbeat>;

#[derive(Clone)]
pub(super) struct Heartbeats {
    by_node: Arc<Mutex<ByNode>>,
    _subscription: Arc<Subscription>,
}

impl Heartbeats {
    pub(super) fn follow(leases: &Informer<Lease>) -> Self {
        let by_node = Arc::new(Mutex::new(ByNode::new()));
        let shared = by_node.clone();
        let subscription = leases.on_change(move |old, new| match (old, new) {
            (_, Some(lease)) if lease.namespace() == NAMESPACE => record(&mut lock(&shared), lease),
            (Some(lease), None) if lease.namespace() == NAMESPACE => {
                lock(&shared).remove(lease.name());
            }
            _ => {}
        });
        Self {
            by_node,
            _subscription: Arc::new(subscription),
        }
    }

    /// `None` for a node without a Lease.
    pub(super) fn get(&self, node: &str) -> Option<Heartbeat> {
        lock(&self.by_node).get(node).copied()
    }

    pub(super) fn is_overdue(&self, node: &str) -> bool {
        self.get(node)
            .is_some_and(|last| last.is_overdue(Instant::now()))
    }

    /// Records a consistent read, which may be ahead of the informer.
    pub(super) fn record(&self, lease: &Lease) {
        record(&mut lock(&self.by_node), lease);
    }

    /// Treats a node as if it had just been found, which gives it time to boot.
    pub(super) fn reset(&self, node: &str) {
        if let Some(last) = lock(&self.by_node).get_mut(node) {
            (last.seen_at, last.is_renewal) = (Instant::now(), false);
        }
    }
}

fn record(by_node: &mut ByNode, lease: &Lease) {
    let last = by_node.get(lease.name());
    if last.is_some_and(|last| last.revision >= lease.version()) {
        return;
    }
    let seconds = lease
        .spec
        .as_ref()
        .and_then(|spec| spec.lease_duration_seconds);
    let seconds = seconds.unwrap_or(DEFAULT_LEASE_SECONDS).unsigned_abs();
    let heartbeat = Heartbeat {
        revision: lease.version(),
        seen_at: Instant::now(),
        // Nodes renew after a quarter of the duration, and up to a fifth later with jitter.
        interval_max: Duration::from_secs(seconds.into()) / 3,
        is_renewal: last.is_some(),
    };
    by_node.insert(lease.name().into(), heartbeat);
}
