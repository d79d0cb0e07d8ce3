//! Keeps [`Protected`] current. Its sources are the URLs that the node dials and what their names resolve to, the
//! machine's own settings, member record and addresses, and the endpoints that the API servers publish for themselves.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use api::url::Url;
use client::remote::masters::{self, ENDPOINTS};
use client::{Informer, Selection, errors};
use futures::future::{BoxFuture, OptionFuture, join_all};
use node_base::checkpoint::Checkpoint;
use node_base::context::{Context, publish};
use node_base::protected::{LocalMaster, Protected};
use seams::{Duty, Evidence, Seams, Tasks};
use serde_json::Value;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tower::BoxError;

use super::seen::{MAX_SERVERS, Seen};
use crate::network::views::SliceView;
use crate::network::{self, netlink};

/// For names, settings and the machine's addresses, whose changes nothing announces.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// For a lookup or a request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// In [`Seen`], this port marks an address at which this machine was an endpoint of `kubernetes`.
const OWN_ENDPOINT: u16 = 0;
const DUTY: Duty =
    Duty::new("master-paths", "find the paths to the masters").every(REFRESH_INTERVAL);

/// Reads the settings of the master on this machine, if there is one. It may block.
pub type ReadLocalMaster = Arc<dyn Fn() -> Result<Option<LocalMaster>, BoxError> + Send + Sync>;

/// The paths to the masters, which the agent and the announcer leave alone. Clones share the state.
#[derive(Clone)]
pub struct Protection {
    urls: watch::Receiver<Vec<String>>,
    other_urls: Vec<String>,
    read_local_master: ReadLocalMaster,
    pub(crate) current: watch::Sender<Arc<Protected>>,
}

struct Follower {
    protection: Protection,
    client: kube::Client,
    seams: Seams,
    tasks: Tasks,
    evidence: Evidence,
    agent: Option<Agent>,
    state: Protected,
    /// What was read last.
    settings: Option<LocalMaster>,
    are_settings_unreadable: bool,
    /// The URLs from the Endpoints of `kubernetes`.
    published: Vec<String>,
    /// The names whose last lookup failed.
    unresolved: BTreeSet<String>,
    seen: Seen,
}

/// The sources that only a real node has.
struct Agent {
    ctx: Context,
    /// Only the one that the API servers write. Others can carry the label of `kubernetes` too.
    slice: Informer<SliceView>,
    checkpoint: Checkpoint<Seen>,
}

impl Protection {
    /// `urls` are those of the API servers that the node dials. `other_urls` are its proxy's and `protected-urls`.
    pub fn new(
        urls: watch::Receiver<Vec<String>>,
        other_urls: Vec<String>,
        read_local_master: ReadLocalMaster,
    ) -> Self {
        Self {
            urls,
            other_urls,
            read_local_master,
            current: watch::Sender::default(),
        }
    }

    /// Follows the masters until `tasks` end, for an announcer without an agent.
    pub fn start<'a>(
        &'a self,
        client: kube::Client,
        seams: &'a Seams,
        tasks: &'a Tasks,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            Follower::new(self, client, seams, tasks).start().await;
        })
    }

    /// Connects the context to this state. Returns once that has all that is known without the network.
    pub fn start_for_agent<'a>(&'a self, ctx: &'a mut Context) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            ctx.protected = self.current.clone();
            let mut follower = Follower::new(self, ctx.client.clone(), &ctx.seams, &ctx.tasks);
            let checkpoint = Checkpoint::<Seen>::new(ctx, "masters");
            match checkpoint.update(|seen| seen.clone()).await {
                Ok(seen) => follower.seen = seen,
                Err(error) => tracing::warn!(%error, "cannot read the masters' earlier addresses"),
            }
            follower.state.kubelet = Some(SocketAddr::new(ctx.config.address, ctx.config.port));
            follower.agent = Some(Agent {
                ctx: ctx.clone(),
                slice: ctx.informers.selected(Selection {
                    namespace: Some("default".into()),
                    fields: Some("metadata.name=kubernetes".into()),
                    ..Selection::default()
                }),
                checkpoint,
            });
            follower.start().await;
        })
    }
}

impl Follower {
    fn new(protection: &Protection, client: kube::Client, seams: &Seams, tasks: &Tasks) -> Self {
        Self {
            protection: protection.clone(),
            client,
            seams: seams.clone(),
            tasks: tasks.clone(),
            evidence: tasks.declare(DUTY),
            agent: None,
            state: Protected::default(),
            settings: None,
            are_settings_unreadable: false,
            published: Vec::new(),
            unresolved: BTreeSet::new(),
            seen: Seen::default(),
        }
    }

    async fn start(mut self) {
        self.read_machine().await;
        self.update(Vec::new()).await;
        let tasks = self.tasks.clone();
        let running = tasks
            .token()
            .run_until_cancelled_owned(Box::pin(self.run()));
        tasks.spawn_critical(DUTY.code(), running);
    }

    async fn run(mut self) {
        let slice = self.agent.as_ref().map(|agent| agent.slice.clone());
        let changed = Arc::new(Notify::new());
        let wake = changed.clone();
        let _subscription = (slice.as_ref()).map(|it| it.on_change(move |_, _| wake.notify_one()));
        let mut backoff = network::backoff();
        let mut is_request_due = true;
        let mut has_paused = false;
        loop {
            let is_synced = slice.as_ref().is_none_or(Informer::is_synced);
            // All nodes see a change at once, so they ask only after their random pause.
            let is_asking = is_synced && is_request_due && (has_paused || !self.state.is_listed);
            self.update(Vec::new()).await;
            if is_asking {
                // An agent asks again only when the slice changes.
                is_request_due = !self.read_endpoints().await || slice.is_none();
            }
            self.state.is_listed |= is_synced;
            self.update(Vec::new()).await;
            let resolved = self.resolve().await;
            self.update(resolved).await;
            let pause = if self.unresolved.is_empty() && !self.evidence.is_failing() {
                backoff.reset();
                self.seams.rng.jitter(REFRESH_INTERVAL)
            } else {
                backoff.next(&*self.seams.rng)
            };
            let syncing = slice.as_ref().filter(|_| !is_synced);
            has_paused = false;
            tokio::select! {
                () = changed.notified() => is_request_due = true,
                Some(()) = OptionFuture::from(syncing.map(Informer::synced)) => {}
                Ok(()) = self.protection.urls.changed() => {}
                () = sleep(pause) => has_paused = true,
            }
            self.read_machine().await;
        }
    }

    /// The hosts and ports to protect.
    fn targets(&self) -> Vec<(String, u16)> {
        let own = self.protection.urls.borrow().clone();
        let urls = own.iter().chain(&self.protection.other_urls);
        let urls = urls.chain(&self.published).chain(self.members());
        urls.filter_map(|url| target(url))
            .take(MAX_SERVERS)
            .collect()
    }

    fn members(&self) -> impl Iterator<Item = &String> {
        self.settings.iter().flat_map(|it| &it.members)
    }

    fn names(&self) -> Vec<(String, u16)> {
        let mut targets = self.targets();
        targets.retain(|(host, _)| host.parse::<IpAddr>().is_err());
        targets
    }

    /// What cannot be read keeps its last value.
    async fn read_machine(&mut self) {
        let (settings, addresses) = (self.read_settings().await, self.read_addresses().await);
        self.evidence.record(&settings.and(addresses));
    }

    async fn read_settings(&mut self) -> Result<(), String> {
        let read = self.protection.read_local_master.clone();
        let settings = self.tasks.blocking(move || read()).await;
        self.are_settings_unreadable = settings.is_err();
        self.settings = settings.map_err(|error| format!("the local master's ports: {error}"))?;
        Ok(())
    }

    async fn read_addresses(&mut self) -> Result<(), String> {
        let Some(ctx) = self.agent.as_ref().map(|agent| agent.ctx.clone()) else {
            return Ok(());
        };
        let listed = own_addresses()
            .await
            .map(|all| self.state.own_addresses = all);
        self.state.own_addresses.extend(ctx.node_ips());
        if self.names().is_empty() {
            self.state.name_servers.clear();
        } else {
            let read = move || node_base::resolv_conf::all_servers(&ctx.config.resolv_conf);
            let servers = self.tasks.blocking(read).await;
            self.state.name_servers =
                servers.map_err(|error| format!("the name servers: {error}"))?;
        }
        listed.map_err(|error| format!("the machine's addresses: {error}"))
    }

    /// Only the Endpoints name the virtual IP. Returns whether there was a response.
    async fn read_endpoints(&mut self) -> bool {
        let request = async {
            let request = http::Request::get(ENDPOINTS).body(Vec::new())?;
            match timeout(TIMEOUT, self.client.request::<Value>(request)).await? {
                Err(error) if errors::is_not_found(&error) => Ok(Value::Null),
                response => response.map_err(BoxError::from),
            }
        };
        let response: Result<Value, BoxError> = request.await;
        match &response {
            Ok(endpoints) => {
                self.published = Vec::from_iter(masters::virtual_url(endpoints));
                if self.agent.is_none() {
                    self.published.extend(masters::urls(endpoints));
                }
            }
            Err(error) => tracing::debug!(%error, "cannot read the API server endpoints"),
        }
        response.is_ok()
    }

    async fn resolve(&mut self) -> Vec<SocketAddr> {
        let names = self.names();
        let net = &self.seams.net;
        let lookups = names
            .iter()
            .map(|(host, _)| timeout(TIMEOUT, net.resolve(host)));
        let results = join_all(Vec::from_iter(lookups)).await;
        let known = std::mem::take(&mut self.unresolved);
        let mut resolved = Vec::new();
        for ((host, port), found) in names.into_iter().zip(results) {
            match found.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(ips) => resolved.extend(ips.into_iter().map(|ip| SocketAddr::new(ip, port))),
                Err(error) => {
                    if !known.contains(&host) {
                        tracing::warn!(host, %error, "cannot resolve the name of a protected server");
                    }
                    self.unresolved.insert(host);
                }
            }
        }
        // A mistyped `protected-urls` or a dead member's name does not cut the node off.
        let own = self.protection.urls.borrow().clone();
        let mut own = own.iter().filter_map(|url| target(url));
        let has_failed = own.any(|(host, _)| self.unresolved.contains(&host));
        let since = self.state.unresolved_since.unwrap_or_else(Instant::now);
        self.state.unresolved_since = has_failed.then_some(since);
        resolved
    }

    async fn update(&mut self, resolved: Vec<SocketAddr>) {
        let mut current = Vec::new();
        let agent = self.agent.as_ref();
        if let Some(slice) = agent.and_then(|it| it.slice.get("default", "kubernetes")) {
            for port in slice.ports.iter().take(MAX_SERVERS) {
                let endpoints = slice.endpoints.iter().take(MAX_SERVERS);
                current.extend(endpoints.map(|it| SocketAddr::new(it.address, port.number)));
            }
        }
        let is_own = |ip: IpAddr| self.state.own_addresses.contains(&ip) && !ip.is_loopback();
        let own = current.iter().map(SocketAddr::ip).find(|ip| is_own(*ip));
        current.extend(own.map(|ip| SocketAddr::new(ip, OWN_ENDPOINT)));
        current.extend(self.members().filter_map(|url| literal(target(url)?)));
        current.extend(resolved);
        // Nothing expires while the members are unknown.
        if self.are_settings_unreadable
            || self
                .settings
                .as_ref()
                .is_some_and(|it| it.is_record_unreadable)
        {
            current.extend(self.seen.servers());
        }
        let before = self.seen.clone();
        let now = client::clock::now(&*self.seams.clock);
        self.seen.update(current.into_iter(), now);

        // A master that was set up by hand keeps its settings elsewhere. It leaves the slice while it restarts.
        let is_own_endpoint = |it: SocketAddr| it.port() == OWN_ENDPOINT && is_own(it.ip());
        let is_master = self.seen.servers().any(is_own_endpoint);
        self.state.is_master_assumed =
            self.settings.is_none() && (is_master || self.are_settings_unreadable);
        let assumed = self.state.is_master_assumed.then(LocalMaster::default);
        self.state.local_master = self.settings.clone().or(assumed);

        let targets = self.targets().into_iter();
        let servers = targets.filter_map(literal).chain(self.seen.servers());
        self.state.servers = servers.map(canonical).collect();
        publish(&self.protection.current, Arc::new(self.state.clone()));
        if let Some(agent) = self.agent.as_ref().filter(|_| self.seen != before)
            && let Err(error) = agent.checkpoint.replace(self.seen.clone()).await
        {
            tracing::warn!(%error, "cannot save the masters' addresses");
        }
    }
}

/// Where a client of this URL connects.
pub(super) fn target(url: &str) -> Option<(String, u16)> {
    let url = Url::parse(url).ok()?;
    let (host, _) = url.host_and_port();
    let port = url.port_or_default()?;
    (!host.is_empty()).then(|| (host.into(), port))
}

fn literal((host, port): (String, u16)) -> Option<SocketAddr> {
    Some(SocketAddr::new(host.parse().ok()?, port))
}

/// A connection to an IPv4-mapped address leaves as IPv4.
fn canonical(server: SocketAddr) -> SocketAddr {
    SocketAddr::new(server.ip().to_canonical(), server.port())
}

/// Without link-local addresses, which come and go with pods.
async fn own_addresses() -> io::Result<BTreeSet<IpAddr>> {
    let all = netlink::addresses().await?;
    let addresses = all.into_iter().map(|(address, _)| address);
    let is_link_local = |it: &IpAddr| matches!(it, IpAddr::V6(it) if it.is_unicast_link_local());
    Ok(addresses.filter(|it| !is_link_local(it)).collect())
}
