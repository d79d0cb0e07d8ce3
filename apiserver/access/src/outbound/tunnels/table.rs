//! The open tunnels and relays, by node.
//!
//! A new tunnel does not close older ones: they may carry streams, and a node that knows a master by two addresses
//! would reconnect forever.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use apiserver_protocol::metrics::Metrics;
use seams::lock;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio_util::sync::{CancellationToken, DropGuard};
use tunnel::Tunnel;

/// Beyond this number, a node's oldest tunnel is closed.
const TUNNELS_PER_NODE_MAX: usize = 16;

/// The other end of a tunnel. The greater one is preferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Another API server.
    Relay,
    /// The node itself.
    Node,
}

impl Kind {
    fn label(self) -> &'static str {
        match self {
            Self::Relay => "relay",
            Self::Node => "node",
        }
    }

    pub(super) fn route(self) -> &'static str {
        match self {
            Self::Relay => "relay",
            Self::Node => "tunnel",
        }
    }
}

pub struct Table {
    /// Oldest first, never empty.
    nodes: Mutex<BTreeMap<String, Vec<Entry>>>,
    added: Notify,
    metrics: Arc<Metrics>,
}

struct Entry {
    kind: Kind,
    tunnel: Tunnel,
    _evict: DropGuard,
}

impl Table {
    pub fn new(metrics: Arc<Metrics>) -> Self {
        for kind in [Kind::Node, Kind::Relay] {
            metrics.tunnels.of(&[kind.label()]).set(0);
        }
        Self {
            nodes: Mutex::default(),
            added: Notify::new(),
            metrics,
        }
    }

    /// Lists a tunnel until the future is dropped. It completes if the tunnel is evicted.
    pub async fn hold(&self, node: &str, kind: Kind, tunnel: &Tunnel) {
        let evicted = CancellationToken::new();
        let entry = Entry {
            kind,
            tunnel: tunnel.clone(),
            _evict: evicted.clone().drop_guard(),
        };
        self.insert(node, entry);
        let _listed = Listed {
            table: self,
            node,
            kind,
            tunnel,
        };
        evicted.cancelled().await;
    }

    /// The node's newest usable tunnel, or else its newest usable relay.
    pub fn best(&self, node: &str) -> Option<(Kind, Tunnel)> {
        let nodes = lock(&self.nodes);
        let usable = nodes
            .get(node)?
            .iter()
            .filter(|entry| entry.tunnel.is_usable());
        let best = usable.max_by_key(|entry| entry.kind)?;
        Some((best.kind, best.tunnel.clone()))
    }

    pub fn all_usable(&self) -> Vec<Tunnel> {
        let nodes = lock(&self.nodes);
        let tunnels = nodes.values().flatten().map(|entry| entry.tunnel.clone());
        tunnels.filter(Tunnel::is_usable).collect()
    }

    pub(crate) fn is_best(&self, node: &str, tunnel: &Tunnel) -> bool {
        self.best(node).is_some_and(|(_, best)| best == *tunnel)
    }

    /// Whether the node has a tunnel that is unresponsive, but has not timed out yet.
    pub(super) fn may_recover(&self, node: &str) -> bool {
        let is_late = |entries: &Vec<Entry>| entries.iter().any(|entry| entry.tunnel.is_late());
        lock(&self.nodes).get(node).is_some_and(is_late)
    }

    /// Completes when a tunnel of any node is added after this call.
    pub(super) fn added(&self) -> Notified<'_> {
        self.added.notified()
    }

    fn insert(&self, node: &str, entry: Entry) {
        self.metrics.tunnels.of(&[entry.kind.label()]).inc();
        let mut nodes = lock(&self.nodes);
        let entries = nodes.entry(node.into()).or_default();
        if entries.len() == TUNNELS_PER_NODE_MAX {
            entries.remove(0);
        }
        entries.push(entry);
        self.added.notify_waiters();
    }
}

struct Listed<'a> {
    table: &'a Table,
    node: &'a str,
    kind: Kind,
    tunnel: &'a Tunnel,
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        let mut nodes = lock(&self.table.nodes);
        if let Some(entries) = nodes.get_mut(self.node) {
            entries.retain(|entry| entry.tunnel != *self.tunnel);
            if entries.is_empty() {
                nodes.remove(self.node);
            }
        }
        self.table.metrics.tunnels.of(&[self.kind.label()]).dec();
    }
}
