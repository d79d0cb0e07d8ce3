//! Finds the endpoints on nodes that the data path no longer reaches. No master takes part.
//!
//! - `peers`: the address to probe for each endpoint; `detector`: when to probe, and the verdict
//! - `probes`: ICMP echo and TCP; `traffic`: the kernel's record of Service traffic

mod detector;
mod peers;
mod probes;
mod traffic;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use client::{Informer, Key};
use node_base::context::{Context, publish};
use node_base::metrics::{NODE_PROBES, UNREACHABLE_NODES};
use node_base::run_state;
use node_base::state_file::StateFile;
use seams::{Duty, Evidence};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use self::detector::{Change, Detector};
use self::peers::Peers;
use self::probes::Probes;
pub(super) use self::traffic::TABLE;
use crate::network::CHECK_INTERVAL;
use crate::network::views::{NodeView, SliceView};
use crate::network::watches::ClusterWatches;

/// In larger clusters only peers in use are probed, or a node with the only endpoints would get
/// the probes of all others.
const MAX_NODES_WITH_IDLE_PROBES: usize = 100;

/// Listing the peers takes at most one part in this many of the time, up to the pause below.
const LIST_COST_DIVISOR: u32 = 200;
const MAX_LIST_PAUSE: Duration = Duration::from_secs(10);

/// By the end of the tolerance, a node that has died is no longer Ready, and so is not reported by all others.
const DUTY: Duty = Duty::new("node-probes", "reach the endpoints of Services")
    .tolerance(Duration::from_secs(50))
    .quiet()
    .remedy("check the links and firewalls between the nodes");
/// A finding names this many nodes.
const NAMED_MAX: usize = 5;

type Addresses = BTreeSet<IpAddr>;

/// The proxy's view of the results.
pub(super) struct Liveness {
    /// The addresses of endpoints, as of the last [`Self::refresh`].
    pub(super) unreachable: Addresses,
    results: watch::Receiver<Addresses>,
    slices: Informer<SliceView>,
}

impl Liveness {
    /// Begins with the results of the agent's previous run.
    pub(super) async fn start(ctx: &Context) -> Self {
        let (sender, results) = watch::channel(Addresses::new());
        if ctx.config.dead_node_detection {
            let file = saved_results(ctx);
            match ctx.tasks.blocking(move || file.read()).await {
                Ok(saved) => publish(&sender, saved.unwrap_or_default()),
                Err(error) => tracing::warn!(%error, "cannot read the saved unreachable endpoints"),
            }
            let (own, mut has_run) = (ctx.clone(), false);
            ctx.tasks.keep(DUTY, move |_, evidence| {
                // A prober that keeps panicking would never let a node return.
                if std::mem::replace(&mut has_run, true) {
                    publish(&sender, Addresses::new());
                }
                Box::pin(run(own.clone(), sender.clone(), evidence))
            });
        } else if let Err(error) = TABLE.remove(&ctx.tasks).await {
            tracing::warn!(%error, "cannot remove the rules of dead node detection");
        }
        Self {
            unreachable: Addresses::new(),
            results,
            slices: ctx.informers.slices(),
        }
    }

    /// Waits for new results.
    pub(super) async fn changed(&mut self) {
        if self.results.changed().await.is_err() {
            std::future::pending().await
        }
    }

    /// Takes the latest results. Returns the affected Services and the [`abandoned`] addresses.
    pub(super) fn refresh(&mut self) -> (Vec<Key>, Addresses) {
        if *self.results.borrow() == self.unreachable {
            return Default::default();
        }
        let before = std::mem::replace(&mut self.unreachable, self.results.borrow().clone());
        let changed = &before ^ &self.unreachable;
        let mut slices = self.slices.list();
        slices.retain(|slice| {
            slice
                .endpoints
                .iter()
                .any(|it| changed.contains(&it.address))
        });
        let services = slices.iter().filter_map(|slice| slice.service.clone());
        (
            services.collect(),
            abandoned(&before, &self.unreachable, &slices),
        )
    }
}

fn saved_results(ctx: &Context) -> StateFile<Addresses> {
    StateFile::new(ctx.config.run_dir.join(run_state::UNREACHABLE_ENDPOINTS))
}

/// The addresses whose unanswered connections should move: those that have become unreachable, and those that
/// were withdrawn while unreachable. A Service's last endpoints get connections until then.
fn abandoned(before: &Addresses, now: &Addresses, slices: &[Arc<SliceView>]) -> Addresses {
    let mut withdrawn = before - now;
    let endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter());
    for recovered in endpoints.filter(|it| it.is_ready || it.is_serving) {
        withdrawn.remove(&recovered.address);
    }
    &withdrawn | &(now - before)
}

async fn run(ctx: Context, results: watch::Sender<Addresses>, evidence: Evidence) {
    let (nodes, slices) = (ctx.informers.nodes(), ctx.informers.slices());
    let (on_slice, mut objects) = watch::channel(());
    let on_node = on_slice.clone();
    let _subscriptions = [
        slices.on_change(move |_, _| on_slice.send_replace(())),
        nodes.on_change(move |old, new| {
            if old.map(|node| (&node.network, node.is_down))
                != new.map(|node| (&node.network, node.is_down))
            {
                on_node.send_replace(());
            }
        }),
    ];
    nodes.synced().await;
    slices.synced().await;
    objects.mark_changed();
    let mut prober = Prober::new(&ctx, results, evidence);
    let (mut next_list, mut next_check, mut loaded) = (Instant::now(), Instant::now(), None);
    loop {
        let now = Instant::now();
        let mut listed = None;
        if now >= next_list && objects.borrow_and_update().has_changed() {
            listed = Some((nodes.list(), slices.list()));
        }
        (prober, next_list) = (ctx.tasks.blocking(move || {
            let pause = listed.map(|(nodes, slices)| prober.set_peers(&nodes, &slices));
            prober.round();
            (prober, pause.map_or(next_list, |pause| now + pause))
        }))
        .await;
        if prober.peers.by_address.is_empty() {
            // The subscriptions hold the senders.
            _ = objects.changed().await;
            objects.mark_changed();
        } else if now >= next_check {
            next_check = now + CHECK_INTERVAL;
            if let Err(error) = TABLE
                .ensure(&ctx.tasks, &mut loaded, traffic::rules())
                .await
            {
                prober.warn("load its rules", &error);
            }
        }
        sleep_until(prober.detector.next_round()).await;
    }
}

/// Connects the detector to the kernel. Its methods block.
struct Prober {
    ctx: Context,
    peers: Peers,
    detector: Detector,
    probes: Probes,
    results: watch::Sender<Addresses>,
    evidence: Evidence,
    /// The results of the previous run, until the peers are known.
    saved: Addresses,
    /// The actions whose failure has been logged as a warning.
    warned: BTreeSet<&'static str>,
}

impl Prober {
    fn new(ctx: &Context, results: watch::Sender<Addresses>, evidence: Evidence) -> Self {
        let saved = results.borrow().clone();
        Self {
            ctx: ctx.clone(),
            peers: Peers::default(),
            detector: Detector::new(Instant::now()),
            probes: Probes::new(ctx.seams.rng.next_u64().to_be_bytes()),
            results,
            evidence,
            saved,
            warned: BTreeSet::new(),
        }
    }

    /// Returns the pause before the next call.
    fn set_peers(&mut self, nodes: &[Arc<NodeView>], slices: &[Arc<SliceView>]) -> Duration {
        let now = Instant::now();
        self.peers = Peers::new(&self.ctx.config, nodes, slices);
        let probes_idle = nodes.len() <= MAX_NODES_WITH_IDLE_PROBES;
        self.detector
            .set_peers(self.peers.by_address.keys().copied(), probes_idle);
        for endpoint in std::mem::take(&mut self.saved) {
            if let Some(peer) = self.peers.by_endpoint.get(&endpoint) {
                self.detector.restore_unreachable(*peer, now);
            }
        }
        self.publish();
        (now.elapsed() * LIST_COST_DIVISOR).min(MAX_LIST_PAUSE)
    }

    /// Reads all evidence before it decides.
    fn round(&mut self) {
        let now = Instant::now();
        self.probes
            .echo_replies(|peer| self.detector.on_echo_reply(peer));
        self.probes
            .tcp_replies(|peer, at| self.detector.on_tcp_reply(peer, at));
        if self.detector.needs_traffic(now) {
            let read = traffic::read(|endpoint, kind, at| {
                if let Some(peer) = self.peers.by_endpoint.get(&endpoint) {
                    self.detector.on_traffic(*peer, kind, at);
                }
            });
            if let Err(error) = node_base::files::if_exists(read) {
                self.warn("read its sets", &error);
            }
        }
        let round = self.detector.round(now);
        let sent = NODE_PROBES.of(&[]);
        for peer in round.echo {
            match self.probes.send_echo(peer) {
                Ok(()) => _ = sent.inc(),
                Err(error) => {
                    self.detector.on_send_error(peer);
                    self.warn("send a probe", &error);
                }
            }
        }
        for address in round.tcp {
            let peer = self.peers.by_address.get(&address);
            let Some(endpoint) = peer.and_then(|peer| peer.any_endpoint(&*self.ctx.seams.rng))
            else {
                continue;
            };
            for target in [
                endpoint,
                peers::unfiltered_target(&self.ctx.config, address, endpoint),
            ] {
                if let Err(error) = self.probes.connect(address, target) {
                    tracing::debug!(%error, %target, "cannot probe an endpoint");
                }
            }
        }
        if !round.changes.is_empty() {
            self.publish();
        }
        for (address, change) in round.changes {
            if let Some(peer) = self.peers.by_address.get(&address) {
                log(&peer.node, address, change);
            }
        }
    }

    fn publish(&mut self) {
        let peers = self.detector.unreachable();
        let peers = Vec::from_iter(peers.filter_map(|it| self.peers.by_address.get(&it)));
        let nodes = BTreeSet::from_iter(peers.iter().map(|peer| &peer.node));
        UNREACHABLE_NODES.of(&[]).set(nodes.len() as i64);
        let ready = peers.iter().filter(|peer| !peer.is_down);
        let ready = BTreeSet::from_iter(ready.map(|peer| peer.node.as_str()));
        if ready.is_empty() {
            self.evidence.succeeded();
        } else {
            let named = Vec::from_iter(ready.into_iter().take(NAMED_MAX)).join(", ");
            self.evidence
                .failed(format_args!("no response from {named}"));
        }
        let endpoints = peers.iter().flat_map(|peer| &peer.endpoints);
        let addresses = Addresses::from_iter(endpoints.map(|endpoint| endpoint.ip()));
        if *self.results.borrow() == addresses {
            return;
        }
        if let Err(error) = saved_results(&self.ctx).write_unsynced(&addresses) {
            self.warn("save its results", &error);
        }
        self.results.send_replace(addresses);
    }

    fn warn(&mut self, action: &'static str, error: &io::Error) {
        match self.warned.insert(action) {
            true => tracing::warn!(%error, "dead node detection cannot {action}"),
            false => tracing::debug!(%error, "dead node detection cannot {action}"),
        }
    }
}

fn log(node: &str, address: IpAddr, change: Change) {
    match change {
        Change::Lost => {
            tracing::warn!(node, %address, "a node is unreachable; Services avoid its endpoints")
        }
        Change::Recovered => tracing::info!(node, %address, "a node is reachable again"),
        Change::Expired => {
            tracing::info!(node, %address, "retrying the endpoints of an unreachable node")
        }
        Change::Filtered => {
            tracing::warn!(node, %address, "a node ignores ICMP echo; admit it, or Services cannot detect the node's loss")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::testing::slice;
    use crate::support::endpoint;

    #[test]
    fn connections_leave_lost_and_withdrawn_endpoints_but_not_recovered_ones() {
        let [lost, still_lost, recovered, withdrawn] =
            [1, 2, 3, 4].map(|n| IpAddr::from([10, 0, 0, n]));
        let listed = [lost, still_lost, recovered].map(|it| endpoint(it.to_string(), "n2"));
        let (before, now) = (
            [still_lost, recovered, withdrawn].into(),
            [lost, still_lost].into(),
        );
        let found = abandoned(&before, &now, &[slice("web", &listed)]);
        assert_eq!(found, Addresses::from([lost, withdrawn]));
    }
}
