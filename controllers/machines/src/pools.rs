//! Node pools: creates, replaces and removes machines. See docs/setup/node-pools.md.
//!
//! - `resource`: the NodePool; `record`: the durable record of one machine; `template`: its labels and taints
//! - `plan`: what a pool creates and removes; `blockers`: what keeps a machine; `fit`: what pods need. None does IO.
//! - `reconcile`: the pass over all pools, which writes its decisions to the records; `tracker`: its timers;
//!   `finalizer`: whether a deleted pool's machines are to be deleted; `status`
//! - `steps`: carries out one record; `drain`: its live checks and evictions
//! - `autoscale`: advises the pass; `inventory`: compares the provider's machines with the records

mod autoscale;
mod blockers;
mod drain;
mod finalizer;
mod fit;
mod inventory;
mod plan;
mod reconcile;
mod record;
mod resource;
mod status;
mod steps;
mod template;
#[cfg(test)]
mod tests;
mod tracker;

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use client::bootstrap_token::Token;
use client::{Index, Informer, Partial, Queue, Recorder, Selection};
use controllers::apps::DaemonSet;
use controllers::node::Node;
use controllers::note::{Note, tell};
use controllers::pod::Pod;
use controllers::{Again, Context, Controller, Row};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use seams::lock;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::blockers::Blocker;
pub use self::drain::confirm_restore;
use self::record::Records;
use self::resource::NodePool;
use self::tracker::Tracker;
use crate::provider::{self, Join, Operation};
use crate::{IDENTITY, Machines};

/// Names the pool on its Nodes and records. A node can set it, so it is no evidence of membership.
pub(crate) const POOL_LABEL: &str = "trireme.io/node-pool";

pub(crate) const ROW: Row = Row::of::<Pools>("node-pool-controller", IDENTITY);

/// Bounds the machines that wait for the provider.
const MAX_PROVIDER_CALLS: usize = 16;
/// These keep working while the provider hangs.
const SPARE_WORKERS: usize = 6;
/// The part of a sync's deadline that is for API requests.
const API_DEADLINE: Duration = Duration::from_secs(120);
/// The pause after a pass or a simulation, as a multiple of its duration. Both may list much of a large cluster.
const PAUSE_FACTOR: u32 = 3;
/// The longest pause between two passes.
const MAX_PAUSE_TICKS: u32 = 5;

/// The controller's configuration, supplied by the master.
#[derive(Clone)]
pub struct Config {
    /// Creates the tokens of new machines.
    pub issuer: Arc<dyn TokenIssuer>,
    /// The scheduler's profiles.
    pub scheduler: scheduler::config::Config,
    /// Reads the store's cluster ID, which a restore changes.
    pub store_id: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// The interval of the pass over all pools. The other intervals are multiples of it.
    pub tick: Duration,
}

impl Config {
    /// The tick of a master. A pass that changes nothing makes no request.
    pub const TICK: Duration = Duration::from_secs(1);
}

/// Why a token could not be issued.
pub type IssueError = Box<dyn std::error::Error + Send + Sync>;

/// The cluster's side of joining.
#[async_trait]
pub trait TokenIssuer: Send + Sync + 'static {
    /// Creates or renews a bootstrap token through `client`. `expiration` is in RFC 3339.
    async fn issue(
        &self,
        client: &kube::Client,
        token: &Token,
        description: &str,
        expiration: &str,
    ) -> Result<Join, IssueError>;
}

pub(crate) fn is_enabled(config: &crate::Config) -> bool {
    let mut needed = [Operation::List, Operation::Create, Operation::Delete].into_iter();
    config.pools.is_some() && needed.all(|operation| config.provider.supports(operation))
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{}", client::errors::message(.0))]
    Api(#[from] kube::Error),
    #[error("machine provider: {0}")]
    Provider(#[from] provider::Error),
    #[error("the provider lists no machines")]
    EmptyList,
    #[error("the provider does not list {0}, although its node is ready")]
    NotListed(String),
    #[error("the provider still lists the machine after deleting it")]
    StillListed,
    #[error("its Node exists although the provider has deleted the machine")]
    NodeReturned,
    #[error("too many provider calls are in flight")]
    Busy,
    #[error("cannot issue a join token: {}", client::errors::chain(&**.0))]
    Token(IssueError),
    #[error("another bootstrap token has the ID of its join token")]
    TokenConflict,
    #[error(transparent)]
    Record(#[from] record::Unreadable),
    #[error(transparent)]
    Blocked(#[from] Blocker),
    #[error("its removal is waiting: {0}")]
    Waiting(Blocker),
}

impl From<Error> for controllers::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(error) => Self::Api(error),
            other => Self::other(other.to_string()),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Reconcile,
    Autoscale,
    Inventory,
    Machine(String),
}

impl controllers::controller::WorkKey for Key {}

struct Pools {
    context: Context,
    config: Config,
    term_began: Instant,
    machines: Machines,
    recorder: Recorder,
    queue: Queue<Key>,
    calls: Semaphore,
    records: Records,
    /// With the markers of `finalizer`.
    cached_records: Informer<ConfigMap>,
    definitions: Informer<Partial>,
    /// Started once this term has installed the CRD.
    pools: OnceLock<Informer<NodePool>>,
    nodes: Informer<Node>,
    /// By node; pending pods are under the empty name.
    pods: Index<Pod>,
    daemon_sets: Informer<DaemonSet>,
    tracker: Mutex<Tracker>,
    autoscaler: Mutex<autoscale::State>,
}

#[async_trait]
impl Controller for Pools {
    type Key = Key;

    fn failure_wait() -> (Duration, Duration) {
        (Duration::from_millis(250), Duration::from_secs(60))
    }

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let (machines, informers) = (Machines::of(context), &context.informers);
        for key in [Key::Reconcile, Key::Autoscale, Key::Inventory] {
            queue.add(key);
        }
        let config = machines.config().pools.clone();
        Self {
            context: context.clone(),
            config: config.expect("`is_enabled` requires the configuration"),
            term_began: Instant::now(),
            machines,
            recorder: context.recorder(context.name),
            queue: queue.clone(),
            calls: Semaphore::new(MAX_PROVIDER_CALLS),
            records: Records::new(&context.client),
            cached_records: informers.selected(Selection {
                namespace: Some(record::NAMESPACE.into()),
                labels: Some(POOL_LABEL.into()),
                fields: None,
            }),
            definitions: informers.of_resource(
                "apiextensions.k8s.io",
                "v1",
                "customresourcedefinitions",
            ),
            pools: OnceLock::new(),
            nodes: informers.of(),
            pods: informers
                .of::<Pod>()
                .index("node or none", |pod| vec![pod.spec.node_name.clone()]),
            daemon_sets: informers.of(),
            tracker: Mutex::default(),
            autoscaler: Mutex::default(),
        }
    }

    fn workers(&self) -> usize {
        MAX_PROVIDER_CALLS + SPARE_WORKERS
    }

    fn deadline(&self) -> Duration {
        let timeouts = self.machines.config().timeouts;
        timeouts.provision + 3 * timeouts.call + API_DEADLINE
    }

    fn resync_keys(&self) -> Vec<Key> {
        Vec::new()
    }

    async fn sync(&self, key: &Key) -> Result<Again, controllers::Error> {
        let (subject, result) = match key {
            Key::Machine(name) => return Ok(self.sync_machine(name).await?),
            Key::Inventory => return Ok(self.take_inventory().await?),
            Key::Autoscale => ("node pool autoscaling", self.autoscale().await),
            Key::Reconcile => {
                let (began, tick) = (Instant::now(), self.config.tick);
                let result = self.reconcile().await;
                let pause = (PAUSE_FACTOR * began.elapsed()).clamp(tick, MAX_PAUSE_TICKS * tick);
                if result.is_err() {
                    lock(&self.tracker).reset();
                }
                ("node pools", result.map(|()| Again::After(pause)))
            }
        };
        self.machines
            .report(subject, result.as_ref().err().map(Error::to_string));
        Ok(result?)
    }
}

impl Pools {
    fn api<K: kube::Resource<DynamicType = ()>>(&self) -> Api<K> {
        Api::all(self.context.client.clone())
    }

    fn pool(&self, name: &str) -> Option<Arc<NodePool>> {
        self.pools.get()?.get("", name)
    }

    fn cached_pools(&self) -> Vec<Arc<NodePool>> {
        self.pools.get().map(Informer::list).unwrap_or_default()
    }

    /// Whether the calls of all earlier terms have ended.
    fn has_outlasted_calls(&self) -> bool {
        self.term_began.elapsed() >= self.machines.config().timeouts.provision
    }

    fn store_id(&self) -> String {
        format!("{:016x}", (self.config.store_id)())
    }

    fn event(&self, pool: &str, note: Note) {
        tracing::info!(pool, reason = %note.reason, "{}", note.message);
        if let Some(pool) = self.pool(pool) {
            tell(&self.recorder, &*pool, [note]);
        }
    }
}
