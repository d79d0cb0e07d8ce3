//! Fencing: powers off a silent node, and taints it `out-of-service` once the provider reports it off. Taint eviction,
//! pod garbage collection and the attach/detach controller then move its pods and volumes.
//!
//! - [`record`]: the open fences and the budget, which outlast a leader
//! - `heartbeats`: when each node was last heard
//! - `plan`, `quorum`: the decisions, without IO
//! - `monitor`: the pass over all nodes; `evidence`, `probe`: the checks before a power-off; `steps`: one node's fence

mod evidence;
mod heartbeats;
mod monitor;
mod plan;
mod probe;
mod quorum;
pub mod record;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use client::{Informer, Queue, Recorder, Selection};
use controllers::node::Node;
use controllers::{Again, Context, Controller, Error, Row};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ConfigMap;
use seams::lock;
use tokio::time::Instant;

use self::heartbeats::Heartbeats;
pub use self::quorum::Member;
use self::record::{Record, Records};
use self::steps::Progress;
use crate::{IDENTITY, Machines};

pub use client::fencing::EXCLUDE_LABEL;

pub(crate) const ROW: Row = Row::of::<Fencing>("fencing-controller", IDENTITY);

/// Distinguishes this controller's taint from an operator's.
const TAINT_VALUE: &str = "fenced";
/// Bounds the provider calls in flight when a region is fenced.
const WORKERS: usize = 16;

/// The settings of fencing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// If false, nothing is powered off, and open fences still end.
    pub is_enabled: bool,
    /// The silence after which a node is powered off.
    pub delay: Duration,
    /// The same for a node that may be rebooting, or whose machine responds.
    pub long_delay: Duration,
    /// The limit of open and recently ended fences.
    pub budget: usize,
    /// How long ended fences count.
    pub budget_window: Duration,
    /// Fencing pauses if more nodes are silent.
    pub max_silent: usize,
}

impl Policy {
    /// Longer than most servers take to reboot.
    pub const LONG_DELAY: Duration = Duration::from_secs(300);
    /// Gives an operator time to notice a series of fences.
    pub const BUDGET_WINDOW: Duration = Duration::from_secs(3600);
}

/// Fencing's view of the store, outside the Kubernetes API. The caller sets the deadlines.
#[async_trait]
pub trait StoreView: Send + Sync + 'static {
    /// The current members, or `None` if they are unknown.
    async fn members(&self) -> Option<Vec<Member>>;

    /// The IDs of the members that acknowledge entries now, or `None` if they are unknown. It costs a log entry.
    async fn acknowledging(&self) -> Option<BTreeSet<u64>>;

    /// Whether an upgrade may have stopped the node's agent; true if that is unknown.
    async fn is_upgrading(&self, node: &str) -> bool;
}

/// The controller's configuration, supplied by the master.
#[derive(Clone)]
pub struct Config {
    policy: Policy,
    store: Arc<dyn StoreView>,
    /// Outlasts terms, so that a new leader knows which nodes were alive.
    heartbeats: Arc<OnceLock<Heartbeats>>,
}

impl Config {
    /// The configuration of one process.
    pub fn new(policy: Policy, store: impl StoreView) -> Self {
        Self {
            policy,
            store: Arc::new(store),
            heartbeats: Arc::default(),
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.policy.is_enabled
    }
}

struct Fencing {
    context: Context,
    policy: Policy,
    store: Arc<dyn StoreView>,
    heartbeats: Heartbeats,
    machines: Machines,
    recorder: Recorder,
    nodes: Informer<Node>,
    stored: Informer<ConfigMap>,
    records: Records,
    /// As of the monitor's last pass; `None` if it is unreadable.
    record: Mutex<Option<Arc<Record>>>,
    /// The nodes that are synced. Only the monitor adds and removes entries.
    tracked: Mutex<BTreeMap<String, Progress>>,
    /// Since when this leader has had a working control plane. Earlier silence does not count.
    observing_since: Mutex<Instant>,
}

#[async_trait]
impl Controller for Fencing {
    type Key = String;

    fn failure_wait() -> (Duration, Duration) {
        (Duration::from_millis(200), Duration::from_secs(15))
    }

    fn start(context: &Context, _: &Queue<String>) -> Self {
        let machines = Machines::of(context);
        let config = machines.config().fencing.clone();
        let config = config.expect("the controller is registered only with its configuration");
        let leases = context.informers.of::<Lease>();
        let heartbeats = config
            .heartbeats
            .get_or_init(|| Heartbeats::follow(&leases));
        Self {
            context: context.clone(),
            policy: config.policy,
            store: config.store.clone(),
            heartbeats: heartbeats.clone(),
            machines,
            recorder: context.recorder(context.name),
            nodes: context.informers.of(),
            stored: context.informers.selected(Selection {
                namespace: Some(record::NAMESPACE.into()),
                fields: Some(format!("metadata.name={}", record::NAME)),
                ..Selection::default()
            }),
            records: Records::new(context.client.clone()),
            record: Mutex::default(),
            tracked: Mutex::default(),
            observing_since: Mutex::new(Instant::now()),
        }
    }

    fn workers(&self) -> usize {
        WORKERS
    }

    fn deadline(&self) -> Duration {
        self.machines.config().timeouts.call * 2 + Duration::from_secs(60)
    }

    fn resync_keys(&self) -> Vec<String> {
        // Tracked nodes requeue themselves.
        Vec::new()
    }

    async fn sync(&self, name: &String) -> Result<Again, Error> {
        let progress = lock(&self.tracked).get(name).cloned();
        let record = lock(&self.record).clone();
        let (Some(mut progress), Some(record)) = (progress, record) else {
            self.report(name, None);
            return Ok(Again::Done);
        };
        let synced = self.advance(name, &record, &mut progress).await;
        if let Some(entry) = lock(&self.tracked).get_mut(name) {
            *entry = progress;
        }
        if let Err(error) = &synced {
            self.report(name, Some(error.message()));
        }
        synced.map(Again::After)
    }

    async fn background(&self, queue: &Queue<String>) {
        self.monitor(queue).await;
    }
}

impl Fencing {
    fn report(&self, node: &str, problem: Option<String>) {
        self.machines
            .report(&format!("fencing of node {node}"), problem);
    }

    fn restart_observation(&self) {
        *lock(&self.observing_since) = Instant::now();
    }
}
