//! Feeds [`Heartbeats`] from the informers, on the leader and on standbys alike, so that a new leader continues each
//! node's grace period. Before a node counts as silent, its Lease is read from the API server.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::{Subscription, View as _, clock};
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::ListParams;
use seams::{Clock, lock};
use tokio::time::{Instant, timeout};

use super::plan::heartbeats::Heartbeats;
use crate::context::Context;
use crate::node::Node;

/// The namespace of the nodes' Leases.
const NAMESPACE: &str = "kube-node-lease";
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Above the default renew deadline. A leader that has seen no Lease change for this long has still renewed its own,
/// so its informer is stuck; or it runs without leader election.
const INFORMER_IDLE_MAX: Duration = Duration::from_secs(15);

pub(super) struct Observer {
    state: Arc<Mutex<State>>,
    leases: Api<Lease>,
    clock: Arc<dyn Clock>,
    _subscriptions: [Subscription; 2],
}

struct State {
    heartbeats: Heartbeats,
    last_lease_event: Instant,
}

impl State {
    fn lease_written(&mut self, lease: &Lease, now: Instant) {
        self.last_lease_event = now;
        self.heartbeats.record_progress(now);
        if lease.namespace() == NAMESPACE
            && let Some(delay) = self.heartbeats.record_lease(lease, now)
        {
            self.heartbeats.record_delay(delay);
        }
    }
}

impl Observer {
    /// The observer of this process.
    pub(super) fn shared(context: &Context) -> Arc<Self> {
        // Requested in every term, so that the term waits for it to catch up.
        context.informers.of::<Lease>();
        context.retained.get_or_init(|| Self::start(context))
    }

    fn start(context: &Context) -> Self {
        let now = context.seams.clock.now();
        let shared = Arc::new(Mutex::new(State {
            heartbeats: Heartbeats::new(context.settings.node_monitor_grace_period, now),
            last_lease_event: now,
        }));
        let (state, clock) = (shared.clone(), context.seams.clock.clone());
        let nodes = context.informers.of::<Node>().on_change(move |old, new| {
            let heartbeats = &mut lock(&state).heartbeats;
            match (old, new) {
                (_, Some(node)) => heartbeats.record_node(node, clock.now()),
                (Some(node), None) => heartbeats.remove_node(node.name()),
                (None, None) => {}
            }
        });
        let (state, clock) = (shared.clone(), context.seams.clock.clone());
        let leases = context.informers.of::<Lease>().on_change(move |old, new| {
            let mut state = lock(&state);
            match (old, new) {
                (_, Some(lease)) => state.lease_written(lease, clock.now()),
                (Some(lease), None) if lease.namespace() == NAMESPACE => {
                    state.heartbeats.remove_lease(lease.name());
                }
                _ => {}
            }
        });
        Self {
            state: shared,
            leases: Api::namespaced(context.reader.clone(), NAMESPACE),
            clock: context.seams.clock.clone(),
            _subscriptions: [nodes, leases],
        }
    }

    /// Prepares a leader's pass over all nodes.
    pub(super) async fn refresh(&self, nodes: &[Arc<Node>]) {
        let idle = self.clock.now() - lock(&self.state).last_lease_event;
        if idle > INFORMER_IDLE_MAX
            && let Some(node) = nodes.first()
            && self.read_lease(node.name()).await
        {
            lock(&self.state)
                .heartbeats
                .record_progress(self.clock.now());
        }
        let (nodes, wall) = (nodes.iter().map(|node| &**node), clock::now(&*self.clock));
        lock(&self.state)
            .heartbeats
            .inherit_silence(nodes, wall, self.clock.now());
    }

    /// Whether a node is certainly silent: the informer may be behind.
    pub(super) async fn is_silent(&self, node: &Node) -> bool {
        let is_overdue = || {
            lock(&self.state)
                .heartbeats
                .is_overdue(node, self.clock.now())
        };
        is_overdue() && self.read_lease(node.name()).await && is_overdue()
    }

    /// Starts the grace period of all nodes anew.
    pub(super) fn reset(&self) {
        lock(&self.state).heartbeats.reset(self.clock.now());
    }

    /// Records a consistent read of a node's Lease, and returns whether it succeeded. It is a list, since upstream's
    /// roles allow no get.
    async fn read_lease(&self, node: &str) -> bool {
        let params = ListParams::default().fields(&format!("metadata.name={node}"));
        let listed = timeout(READ_TIMEOUT, self.leases.list(&params)).await;
        match listed.unwrap_or_else(|late| Err(kube::Error::Service(late.into()))) {
            Ok(leases) => {
                for lease in leases {
                    lock(&self.state)
                        .heartbeats
                        .record_lease(&lease, self.clock.now());
                }
                true
            }
            Err(error) => {
                tracing::warn!(node, %error, "cannot read the node's Lease; leaving its conditions unchanged");
                false
            }
        }
    }
}
