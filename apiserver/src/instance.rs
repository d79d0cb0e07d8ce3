//! One API server: everything that requests share.

mod inspections;
mod joining;
mod local_member;
pub(crate) mod peers;
pub(crate) mod relay_check;
pub(crate) mod tunnel_directory;
mod upgrading;

use std::net::IpAddr;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use api::minor::Minor;
use apiserver_access::audit::Auditor;
use apiserver_access::authentication::Authenticator;
use apiserver_access::service_account_tokens::Issuer;
use apiserver_protocol::discovery::{Addresses, Build};
use apiserver_storage::Lookup;
use seams::{Duty, Evidence};

pub use self::inspections::{INSPECTION_TIMEOUT, Inspection, Inspections};
pub use self::joining::{JOIN_PATH, JoinHandler};
pub use self::local_member::LocalMember;
pub use self::upgrading::{UPGRADE_PATH, UpgradeHandler};
use crate::aggregation::Aggregator;
use crate::allocation::Allocator;
use crate::compact_feed::CompactFeed;
use crate::flow::Flow;
use crate::flow::clients::Clients;
use crate::policy_feed::PolicyFeed;
use crate::registry::Context;
use crate::resource_metrics::UsageCache;

/// What requests share.
pub struct Api {
    /// The state that the registry needs. `Api` dereferences to it.
    pub(crate) context: Context,
    /// What every cluster has was there once: until then nobody but masters may do anything.
    pub is_bootstrapped: AtomicBool,
    /// The bootstrap keeps failing, in a cluster that an earlier one has made usable.
    pub(crate) is_bootstrap_stuck: AtomicBool,
    /// Gives services addresses and ports.
    pub allocator: Arc<Allocator>,
    /// Finds out who asks.
    pub authenticator: Authenticator,
    /// Issues tokens of service accounts.
    pub issuer: Option<Arc<Issuer>>,
    /// Finds objects that another server may have written a moment ago.
    pub lookup: Lookup,
    /// The servers behind APIServices.
    pub(crate) aggregator: Aggregator,
    /// Recent resource usage of nodes and pods.
    pub(crate) usage: UsageCache,
    /// The NetworkPolicy streams of nodes.
    pub(crate) policy_feed: PolicyFeed,
    /// The sources of compact watches, one for each projection.
    pub(crate) compact_feeds: Vec<CompactFeed>,
    /// Where clients reach the server.
    pub addresses: Addresses,
    /// A master sets it after the start.
    pub placement: OnceLock<Placement>,
    /// A master sets it after the start, too.
    pub member: OnceLock<Arc<dyn LocalMember>>,
    /// Set by a master that admits others.
    pub join: OnceLock<Box<dyn JoinHandler>>,
    /// Set by a master that takes part in upgrades.
    pub upgrade: OnceLock<Box<dyn UpgradeHandler>>,
    /// The name and the owner of a master's own node. The server's Lease reserves that name.
    pub own_node: Mutex<Option<(String, String)>>,
    /// The cluster's API servers.
    pub(crate) peers: Mutex<peers::Peers>,
    /// Which of them cannot relay for each other.
    pub(crate) relay_check: relay_check::RelayCheck,
    /// What was built.
    pub build: Build,
    /// The minor of a new cluster, and the newest that this server agrees to serve.
    pub(crate) newest_minor: Minor,
    /// How the server was set up, by the names of its settings, for people.
    pub settings: Vec<(String, String)>,
    /// Appends what else the process counts.
    pub more_metrics: fn(&mut String),
    /// Says when a request may run.
    pub flow: Arc<Flow>,
    /// Whose requests it had lately.
    pub(crate) clients: Mutex<Clients>,
    /// What `/debug/findings` checks, beside the duties.
    pub inspections: Inspections,
    /// Records requests.
    pub auditor: Option<Arc<Auditor>>,
    /// The deadline of requests that are not long-running.
    pub request_timeout: std::time::Duration,
    /// How many requests in one make their client connect anew, perhaps to another server.
    pub goaway_chance: f64,
    /// When the server was started.
    pub(crate) started: tokio::time::Instant,
    /// Clients are to go elsewhere.
    pub(crate) leaving: AtomicBool,
    /// Set by a master whose API port most others cannot reach. The Service `kubernetes` then leaves it out.
    pub is_port_blocked: AtomicBool,
}

/// A server's place in its cluster.
#[derive(Debug, Clone, Default)]
pub struct Placement {
    /// Its zone, for the hints of the Service `kubernetes`; empty for none.
    pub zone: String,
    /// The virtual IP that the masters share.
    pub virtual_ip: Option<IpAddr>,
    /// The machine's main address: its endpoint, if the advertised host name has that one or only local ones.
    pub machine_ip: Option<IpAddr>,
    /// A read replica may be behind no load balancer, so other servers never leave service in its favour.
    pub is_read_replica: bool,
}

impl Deref for Api {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.context
    }
}

impl Api {
    /// Lets readiness fail, so that clients go elsewhere before the server stops.
    pub fn leave(&self) {
        self.leaving.store(true, Ordering::Relaxed);
    }

    /// Whether clients are to go elsewhere.
    pub fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed) || self.tasks.is_cancelled()
    }

    /// Runs a task until the server ends, and restarts it if it panics. Work in progress at the end is dropped.
    pub fn keep<F>(
        self: &Arc<Self>,
        duty: Duty,
        work: impl Fn(Arc<Self>, Evidence) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let api = self.clone();
        self.tasks
            .keep(duty, move |_, evidence| work(api.clone(), evidence));
    }
}
