//! Connection tracking: its settings, and the deletion of stale flows.
//!
//! A UDP flow keeps its translation for as long as the client sends, even if the endpoint is gone
//! or the flow began before the Service existed. Flows to serving endpoints are never deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use node_base::config::Conntrack;
use node_base::context::Context;
use node_base::ports::Protocol;
use seams::{Duty, Evidence, Tasks, lock};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::endpoints::Endpoints;
use super::service::Frontend;
use crate::network::{self, Family, conntrack, keepalive, netlink, sysctl};

/// The pause between passes, each of which reads the whole conntrack table.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
/// The cap of the size that follows from the number of CPUs.
const MAX_SCALED_ENTRIES: u64 = 1 << 20;
const DUTY: Duty = Duty::new("stale-flows", "delete stale UDP flows")
    .remedy("check that the kernel has nf_conntrack_netlink");

/// The serving endpoints of UDP frontends.
type Serving = BTreeMap<Frontend, Endpoints>;

/// The number of entries to which the table grows.
pub(super) fn table_size(settings: &Conntrack, cores: u64) -> u64 {
    match cores * u64::from(settings.max_per_core) {
        0 => 0,
        scaled => scaled.min(MAX_SCALED_ENTRIES).max(settings.min.into()),
    }
}

/// Applies the table size and timeouts. An administrator may change them afterwards.
pub(super) async fn tune(tasks: &Tasks, settings: &Conntrack) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    let entries = table_size(settings, cores);
    let name = |setting| format!("netfilter/nf_conntrack_{setting}");
    // The size is global, and read-only outside the initial network namespace.
    for (setting, least) in [("max", entries), ("buckets", entries / 4)] {
        if let Err(error) = sysctl::update(tasks, &name(setting), move |now| now.max(least)).await {
            tracing::debug!(%error, "cannot enlarge the conntrack table");
        }
    }
    for (setting, value) in [
        (
            "tcp_timeout_established",
            settings.tcp_established.as_secs(),
        ),
        ("tcp_timeout_close_wait", settings.tcp_close_wait.as_secs()),
        ("udp_timeout", settings.udp.as_secs()),
        ("udp_timeout_stream", settings.udp_stream.as_secs()),
    ] {
        if value > 0
            && let Err(error) = sysctl::update(tasks, &name(setting), move |_| value).await
        {
            tracing::warn!(%error, "cannot configure connection tracking");
        }
    }
    if let Err(error) = track_liberally(tasks).await {
        tracing::warn!(%error, "cannot configure connection tracking");
    }
}

/// Has packets outside the TCP window translated too; untranslated, they would make the client
/// reset the connection.
pub(super) async fn track_liberally(tasks: &Tasks) -> io::Result<()> {
    sysctl::update(tasks, "netfilter/nf_conntrack_tcp_be_liberal", |_| 1).await
}

/// Deletes stale flows in the background, so that a large table delays no rule update.
#[derive(Clone, Default)]
pub(super) struct Cleaner {
    pending: Arc<Mutex<Serving>>,
    /// Endpoints that have become unreachable.
    lost: Arc<Mutex<BTreeSet<IpAddr>>>,
    added: Arc<Notify>,
}

impl Cleaner {
    pub(super) fn start(ctx: &Context) -> Self {
        let cleaner = Self::default();
        ctx.keep(DUTY, |evidence| cleaner.clone().run(ctx.clone(), evidence));
        cleaner
    }

    pub(super) fn clean(&self, changed: Serving) {
        if !changed.is_empty() {
            lock(&self.pending).extend(changed);
            self.added.notify_one();
        }
    }

    /// Forgets the unanswered connections to these endpoints, so that the next SYN of each gets
    /// another endpoint.
    pub(super) fn redirect_attempts(&self, lost: BTreeSet<IpAddr>) {
        if !lost.is_empty() {
            lock(&self.lost).extend(lost);
            self.added.notify_one();
        }
    }

    async fn run(self, ctx: Context, evidence: Evidence) {
        evidence.succeeded();
        let mut backoff = network::backoff();
        loop {
            self.added.notified().await;
            let lost = std::mem::take(&mut *lock(&self.lost));
            if !lost.is_empty()
                && let Err(error) = ctx.tasks.blocking(move || delete_attempts(&lost)).await
            {
                tracing::warn!(%error, "cannot redirect connection attempts to unreachable nodes");
            }
            let serving = std::mem::take(&mut *lock(&self.pending));
            if evidence
                .attempt(pass(&ctx.tasks, serving.clone()))
                .await
                .is_ok()
            {
                backoff.reset();
                sleep(MIN_INTERVAL).await;
                continue;
            }
            for (frontend, endpoints) in serving {
                lock(&self.pending).entry(frontend).or_insert(endpoints);
            }
            self.added.notify_one();
            sleep(backoff.next(&*ctx.seams.rng)).await;
        }
    }
}

async fn pass(tasks: &Tasks, serving: Serving) -> io::Result<()> {
    let mut local = netlink::own_addresses().await?;
    local.retain(|address| !address.is_loopback());
    tasks.blocking(move || delete_stale(&serving, &local)).await
}

fn delete_attempts(lost: &BTreeSet<IpAddr>) -> io::Result<usize> {
    let families: BTreeSet<_> = lost.iter().copied().map(Family::of).collect();
    conntrack::delete(families, |flow| {
        !flow.has_reply && flow.destination != flow.endpoint && lost.contains(&flow.endpoint.ip())
    })
}

/// Ends the TCP connections through Services to an endpoint that the rules leave out, and returns their number. Each
/// client is made to send a packet, which now reaches another endpoint and gets a reset. It blocks.
pub(super) fn reset_connections(endpoint: SocketAddr) -> io::Result<usize> {
    let mut open = Vec::new();
    let deleted = conntrack::delete([Family::of(endpoint.ip())], |flow| {
        let is_affected = flow.protocol == Protocol::Tcp.number()
            && flow.endpoint == endpoint
            && flow.destination != endpoint
            && !flow.is_closed;
        open.extend((is_affected && flow.has_reply).then_some(*flow));
        is_affected
    });
    for flow in &open {
        if let Err(error) = keepalive::send_untracked(flow) {
            tracing::debug!(%error, "cannot probe a connection; its next packet resets it");
        }
    }
    deleted
}

fn delete_stale(serving: &Serving, node_addresses: &BTreeSet<IpAddr>) -> io::Result<()> {
    let families: BTreeSet<_> = serving.keys().map(|it| Family::of(it.address)).collect();
    let deleted = conntrack::delete(families, |flow| {
        flow.protocol == Protocol::Udp.number()
            && is_stale(serving, node_addresses, flow.destination, flow.endpoint)
    });
    deleted.map(drop)
}

/// Whether a flow to `destination`, which `endpoint` answers, belongs to one of the frontends and
/// leads to none of its serving endpoints.
pub(super) fn is_stale(
    serving: &Serving,
    node_addresses: &BTreeSet<IpAddr>,
    destination: SocketAddr,
    endpoint: SocketAddr,
) -> bool {
    let at = |address| {
        serving.get(&Frontend {
            address,
            protocol: Protocol::Udp,
            port: destination.port(),
        })
    };
    let address = destination.ip();
    let node_port = || at(Family::of(address).unspecified());
    let endpoints =
        at(address).or_else(|| node_port().filter(|_| node_addresses.contains(&address)));
    endpoints.is_some_and(|endpoints| endpoints.binary_search(&endpoint).is_err())
}
