//! Builds an API server from its parts and starts its controllers.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use api::minor::Minor;
use api::resources::Resource;
use apiserver_access::admission::{Admission, Dependencies, Selection, WebhookCredentials};
use apiserver_access::audit::{self, Auditor};
use apiserver_access::authentication::{self, Authenticator};
use apiserver_access::authorization::node::NodeAuthorizer;
use apiserver_access::authorization::rbac::Rbac;
use apiserver_access::authorization::{Authorizer, Mode, Wanted};
use apiserver_access::outbound::backend::Backends;
use apiserver_access::outbound::service::Dialer;
use apiserver_access::outbound::tunnels::Tunnels;
use apiserver_access::outbound::webhook::Webhooks;
use apiserver_access::service_account_tokens::Issuer;
use apiserver_protocol::discovery::{Addresses, Build};
use apiserver_protocol::metrics::Metrics;
use apiserver_storage::encryption::{Encrypted, Encryption};
use apiserver_storage::{AtRest, Checkpoint, Lookup, Storage};
use raft_store::Store;
use seams::{Duty, Seams, Tasks};

use crate::aggregation::{Aggregator, ProxyCertificate};
use crate::allocation::{self, Allocator, KubeDnsTakeover};
use crate::compact_feed::CompactFeed;
use crate::controllers;
use crate::definitions::{self, AcceptNames};
use crate::endpoints::findings;
use crate::flow::Flow;
use crate::flow::clients::Clients;
use crate::flow::memory::Memory;
use crate::instance::Api;
use crate::instance::Inspections;
use crate::instance::relay_check::{self, RelayCheck};
use crate::instance::tunnel_directory::TunnelDirectory;
use crate::leases::Leases;
use crate::policy_feed::PolicyFeed;
use crate::registry::{
    BuiltIn, Context, EventTtl, LocalPathTakeover, PolicyEpoch, Registry, WriteHook,
};
use crate::resource_metrics::UsageCache;

pub use apiserver_storage::CheckpointConfig;

/// The configuration of an API server.
pub struct Parts {
    /// The name of this server, for audits.
    pub name: String,
    /// Which credentials count.
    pub authentication: authentication::Config,
    /// The authorizers, in order.
    pub authorization: Vec<Wanted>,
    /// Issues tokens of service accounts.
    pub issuer: Option<Arc<Issuer>>,
    /// Where clients reach the server.
    pub addresses: Addresses,
    /// Whom requests are handed on to.
    pub backends: Arc<Backends>,
    /// The client certificate for aggregated API servers.
    pub proxy_certificate: ProxyCertificate,
    /// The credentials for admission webhooks.
    pub webhook_credentials: WebhookCredentials,
    /// The ranges of cluster IPs and node ports.
    pub services: allocation::Settings,
    /// Version and build information.
    pub build: Build,
    /// The minor of a new cluster, and the newest that this server agrees to serve.
    pub newest_minor: Minor,
    /// How the server was set up, by the names of its settings, for people.
    pub settings: Vec<(String, String)>,
    /// How many requests in one make their client connect anew, perhaps to another server.
    pub goaway_chance: f64,
    /// How far the past reaches; 0 leaves forgetting to others.
    pub compaction_interval: Duration,
    /// For a checkpoint of the watch cache, if the store is a member in this process.
    pub checkpoint: Option<CheckpointConfig>,
    /// Encryption at rest.
    pub encryption: Option<Arc<Encryption>>,
    /// How much may run at once, in seats of priority levels.
    pub seats: u32,
    /// Bytes that the process may need before it refuses what needs most of them; 0 is no limit.
    pub memory_limit: u64,
    /// The audit configuration.
    pub audit: Option<audit::Config>,
    /// Appends what other parts of the process count, as Prometheus reads it.
    pub more_metrics: fn(&mut String),
    /// Admission plugins, served resources and the TTL of Events.
    pub options: Options,
}

/// Changes to the default behaviour of the API.
#[derive(Debug, Clone)]
pub struct Options {
    /// The admission plugins.
    pub admission: Selection,
    /// Built-in resources that are not served, by group, version and name. Their objects stay in the store.
    pub disabled_resources: Vec<[&'static str; 3]>,
    /// The time to live of Events; zero keeps them forever.
    pub event_ttl: Duration,
    /// The deadline of requests that are not long-running.
    pub request_timeout: Duration,
    /// The greatest age of the data that reads with `resourceVersion=0` are answered with.
    pub max_staleness: Option<Duration>,
    /// How nodes treat NetworkPolicies.
    pub network_policy: network_policy::Mode,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            admission: Selection::default(),
            disabled_resources: Vec::new(),
            event_ttl: Duration::from_secs(3600),
            request_timeout: Duration::from_secs(60),
            max_staleness: None,
            network_policy: network_policy::Mode::default(),
        }
    }
}

/// Those who are asked what users may do, in order.
fn authorizer(wanted: Vec<Wanted>, storage: &Arc<Storage>, rbac: &Arc<Rbac>) -> Authorizer {
    let modes = wanted.into_iter().map(|wanted| match wanted {
        Wanted::AlwaysAllow => Mode::AlwaysAllow,
        Wanted::AlwaysDeny => Mode::AlwaysDeny,
        Wanted::Node => {
            let node = NodeAuthorizer::new(storage.clone());
            Mode::Node(Arc::new(node))
        }
        Wanted::Rbac => Mode::Rbac(rbac.clone()),
        Wanted::Webhook(webhook) => Mode::Webhook(webhook),
    });
    Authorizer::new(modes.collect())
}

/// The write hooks of a built-in resource.
fn write_hooks(
    resource: &Resource,
    allocator: &Arc<Allocator>,
    options: &Options,
) -> Vec<Arc<dyn WriteHook>> {
    match (resource.group, resource.name) {
        ("", "services") => vec![Arc::new(KubeDnsTakeover), allocator.clone()],
        ("" | "events.k8s.io", "events") => vec![Arc::new(EventTtl(options.event_ttl))],
        ("", "limitranges") | ("admissionregistration.k8s.io", _) => vec![Arc::new(PolicyEpoch)],
        ("storage.k8s.io", "storageclasses") => vec![Arc::new(LocalPathTakeover)],
        ("apiextensions.k8s.io", _) => vec![Arc::new(AcceptNames)],
        _ => Vec::new(),
    }
}

impl Api {
    /// An API server over a store. To end it in good order, shut down its
    /// [`tasks`](Context::tasks) before those that it is given.
    pub fn start(store: Arc<dyn Store>, parts: Parts, seams: &Seams, tasks: &Tasks) -> Arc<Self> {
        let requests = tasks.child();
        let metrics = Arc::new(Metrics::default());
        let auditor = parts.audit;
        let auditor = auditor.map(|config| Auditor::start(config, &metrics, seams, tasks));
        let allocator = Arc::new(Allocator::new(parts.services));
        let built_in = BuiltIn::new(|resource| write_hooks(resource, &allocator, &parts.options));
        let encrypted = parts.encryption.map(|encryption| {
            let sources = built_in.sources().into_iter();
            let prefixes = sources.map(|(resource, source)| (source.prefix, resource));
            Arc::new(Encrypted::new(store.clone(), encryption, prefixes))
        });
        let store = encrypted
            .clone()
            .map_or(store, |store| store as Arc<dyn Store>);
        let checkpoint = parts.checkpoint.map(|config| {
            let at_rest = encrypted.clone().map(|store| store as Arc<dyn AtRest>);
            Checkpoint::new(config, at_rest, seams.disk.clone())
        });
        let storage = Storage::start(
            store.clone(),
            built_in.sources(),
            parts.compaction_interval,
            checkpoint,
            seams,
            tasks,
            &requests,
        );
        let lookup = Lookup {
            objects: storage.clone(),
            catch_up: Some(storage.clone()),
        };
        let rbac = Arc::new(Rbac::new(storage.clone()));
        let authorizer = authorizer(parts.authorization, &storage, &rbac);
        let directory = TunnelDirectory {
            name: parts.name.clone(),
            objects: storage.clone(),
            backends: parts.backends.clone(),
            client_ca: parts.authentication.client_ca.clone(),
        };
        let tunnels = Tunnels::new(directory, &metrics, seams, tasks);
        let webhooks = Webhooks::new(Dialer::new(storage.clone(), tunnels.clone(), seams));
        let dependencies = Dependencies {
            storage: storage.clone(),
            authorizer: authorizer.clone(),
            metrics: metrics.clone(),
            seams: seams.clone(),
            tasks: requests.clone(),
            mutating_webhooks: webhooks.with_credentials(parts.webhook_credentials.mutating),
            validating_webhooks: webhooks.with_credentials(parts.webhook_credentials.validating),
            network_policy: parts.options.network_policy,
        };
        let flow = Flow::new(
            parts.seats,
            metrics.clone(),
            seams.clock.clone(),
            requests.clone(),
        );
        let context = Context {
            registry: Registry::new(
                built_in,
                parts.options.disabled_resources,
                storage.cache.clone(),
            ),
            storage,
            admission: Admission::new(dependencies, rbac, &parts.options.admission),
            leases: Leases::new(store),
            seams: seams.clone(),
            name: parts.name,
            tasks: requests,
            authorizer,
            backends: parts.backends,
            tunnels,
            reservations: Default::default(),
            disruptions: Default::default(),
            webhooks,
            memory: Memory::new(parts.memory_limit),
            metrics,
            encrypted,
            max_staleness: parts.options.max_staleness,
        };
        let dialer = context.webhooks.dialer().clone();
        let api = Arc::new(Self {
            aggregator: Aggregator::new(context.storage.clone(), dialer, parts.proxy_certificate),
            usage: UsageCache::default(),
            policy_feed: PolicyFeed::new(parts.options.network_policy),
            compact_feeds: compact_watch::PROJECTIONS.map(CompactFeed::new).into(),
            context,
            allocator,
            is_bootstrapped: AtomicBool::new(false),
            is_bootstrap_stuck: AtomicBool::new(false),
            member: std::sync::OnceLock::new(),
            join: std::sync::OnceLock::new(),
            upgrade: std::sync::OnceLock::new(),
            placement: std::sync::OnceLock::new(),
            own_node: std::sync::Mutex::default(),
            peers: std::sync::Mutex::default(),
            relay_check: RelayCheck::default(),
            authenticator: Authenticator::new(parts.authentication, &lookup, seams),
            issuer: parts.issuer,
            lookup,
            addresses: parts.addresses,
            build: parts.build,
            newest_minor: parts.newest_minor,
            settings: parts.settings,
            flow: Arc::new(flow),
            request_timeout: parts.options.request_timeout,
            auditor: auditor.map(Arc::new),
            goaway_chance: parts.goaway_chance,
            more_metrics: parts.more_metrics,
            clients: Clients::new(seams.clock.now()).into(),
            inspections: Inspections::default(),
            started: seams.clock.now(),
            leaving: AtomicBool::new(false),
            is_port_blocked: AtomicBool::new(false),
        });
        findings::add_inspections(&api);
        controllers::start(&api);
        definitions::start(&api);
        api.keep(relay_check::DUTY, relay_check::run);
        let duty = Duty::new("network-policy", "stream NetworkPolicies to the nodes");
        api.keep(duty, |api, evidence| async move {
            let streaming = api
                .policy_feed
                .run(&api.storage, &*api.seams.clock, &api.tasks);
            evidence.each_poll(streaming).await;
        });
        for at in 0..api.compact_feeds.len() {
            let duty = Duty::new("compact-watch", "stream objects to the nodes");
            api.keep(duty, move |api, evidence| async move {
                let streaming = api.compact_feeds[at].run(&api.storage, &api.tasks);
                evidence.each_poll(streaming).await;
            });
        }
        for at in 0..parts.options.admission.manifests.len() {
            let duty = Duty::new("admission-manifests", "reload the admission manifests")
                .tolerance(Duration::ZERO)
                .remedy("repair them: the previous ones apply, and the next start would fail");
            api.keep(duty, move |api, evidence| async move {
                api.admission.watch_manifests(at, &evidence).await;
            });
        }
        api.backends.watch(seams.disk.clone(), tasks);
        api
    }
}
