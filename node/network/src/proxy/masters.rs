//! Liveness of the endpoints of the `kubernetes` Service. A dead API server stays in them until its
//! lease expires, and for good if it was the quorum's last member, so each node checks for itself.
//!
//! Connections to one that stays silent are reset. client-go would wait 45 s, and a controller exits once it has failed
//! to renew its leader lease for 10 s.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use client::{Key, View};
use futures::future::join_all;
use node_base::context::Context;
use seams::Duty;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::conntrack::reset_connections;
use crate::network::Family;
use crate::network::views::SliceView;

/// Together they stay below the 2 s within which a dead master must leave the Service.
const PROBE_INTERVAL: Duration = Duration::from_millis(900);
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);

/// The unanswered probes in a row that end a master's connections. A few lost packets must not.
const MAX_SILENT_PROBES: u32 = 4;

/// No more endpoints than this are probed.
const MAX_MASTERS: usize = 64;

type Addresses = BTreeSet<SocketAddr>;

pub(super) fn service_key() -> Key {
    Key::new("default", "kubernetes")
}

/// Keeps only the slice that the API servers write, and describes the others: a selector on the Service, which an editor
/// of `default` can add, would mix pods into it. Without that slice, the administrator maintains the endpoints.
pub(super) fn keep_own_slice(slices: &mut Vec<Arc<SliceView>>) -> Option<String> {
    let own = slices.iter().position(|it| it.name() == "kubernetes")?;
    let own = slices.remove(own);
    let others = std::mem::replace(slices, vec![own]);
    let name = others.iter().map(|it| it.name()).min()?;
    Some(format!(
        "Ignoring the EndpointSlice {name}, since only API servers may serve this Service"
    ))
}

pub(super) struct Masters {
    endpoints: watch::Sender<Addresses>,
    unreachable: watch::Receiver<Addresses>,
}

impl Masters {
    pub(super) fn start(ctx: &Context) -> Self {
        let (endpoints, to_probe) = watch::channel(Addresses::new());
        let (results, unreachable) = watch::channel(Addresses::new());
        let probes = probe(ctx.clone(), to_probe, results);
        let duty = Duty::new("master-probes", "probe the API servers");
        ctx.keep(duty, |evidence| evidence.each_poll(probes));
        Self {
            endpoints,
            unreachable,
        }
    }

    /// Probes the endpoints of these slices from now on, and returns those to leave out.
    pub(super) fn unreachable_among(&self, slices: &[Arc<SliceView>]) -> Addresses {
        let mut endpoints = Addresses::new();
        for slice in slices {
            for endpoint in slice.endpoints.iter().filter(|it| it.is_ready) {
                let ports = slice.ports.iter();
                endpoints.extend(ports.map(|port| SocketAddr::new(endpoint.address, port.number)));
            }
        }
        let excluded = excluded(&endpoints, &self.unreachable.borrow());
        self.endpoints.send_replace(endpoints);
        excluded
    }

    /// Waits until a master has failed or recovered.
    pub(super) async fn changed(&mut self) {
        if self.unreachable.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

/// The unreachable endpoints, but never all of a family: then the fault may be this node's.
pub(super) fn excluded(endpoints: &Addresses, unreachable: &Addresses) -> Addresses {
    let has_alternative = |dead: &&SocketAddr| {
        let mut alive = endpoints.difference(unreachable);
        alive.any(|alive| Family::of(dead.ip()).has(alive.ip()))
    };
    let dead = endpoints.intersection(unreachable);
    dead.filter(has_alternative).copied().collect()
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Outcome {
    Accepted,
    /// A refusal or a local error. A server that shuts down still finishes its requests.
    Failed,
    Silent,
}

/// For each master, the probes in a row that it left unanswered while another one was reachable.
#[derive(Default)]
pub(super) struct SilentProbes(BTreeMap<SocketAddr, u32>);

impl SilentProbes {
    /// Records a round of probes, and returns the masters that reach [`MAX_SILENT_PROBES`] with it.
    pub(super) fn record(&mut self, round: &[(SocketAddr, Outcome)]) -> Vec<SocketAddr> {
        let all: Addresses = round.iter().map(|it| it.0).collect();
        let failed = round.iter().filter(|it| it.1 != Outcome::Accepted);
        let failed: Addresses = failed.map(|it| it.0).collect();
        let previous = std::mem::take(&mut self.0);
        for address in excluded(&all, &failed) {
            if round.contains(&(address, Outcome::Silent)) {
                let count = previous.get(&address).copied().unwrap_or(0);
                self.0.insert(address, count.saturating_add(1));
            }
        }
        let lost = self.0.iter().filter(|it| *it.1 == MAX_SILENT_PROBES);
        lost.map(|it| *it.0).collect()
    }
}

async fn probe(
    ctx: Context,
    mut endpoints: watch::Receiver<Addresses>,
    results: watch::Sender<Addresses>,
) {
    let mut silent = SilentProbes::default();
    // A single master has no alternative.
    while let Ok(targets) = (endpoints.wait_for(|all| all.len() > 1).await).map(|all| all.clone()) {
        let next = Instant::now() + PROBE_INTERVAL;
        results.send_if_modified(|unreachable| {
            unreachable.retain(|address| targets.contains(address));
            false
        });
        let check = |address: SocketAddr| {
            let results = &results;
            async move {
                let outcome = connect(address).await;
                let is_reachable = outcome == Outcome::Accepted;
                let has_changed = results.send_if_modified(|unreachable| match is_reachable {
                    true => unreachable.remove(&address),
                    false => unreachable.insert(address),
                });
                if has_changed {
                    tracing::info!(%address, is_reachable, "an API server's reachability changed");
                }
                (address, outcome)
            }
        };
        let round = join_all(targets.iter().copied().take(MAX_MASTERS).map(check)).await;
        if ctx.config.dead_node_detection {
            for address in silent.record(&round) {
                disconnect(&ctx, address).await;
            }
        }
        sleep_until(next).await;
    }
}

async fn disconnect(ctx: &Context, address: SocketAddr) {
    match ctx.tasks.blocking(move || reset_connections(address)).await {
        Ok(count) => tracing::info!(%address, count, "reset connections to a silent API server"),
        Err(error) => tracing::warn!(%address, %error, "cannot reset connections to an API server"),
    }
}

async fn connect(address: SocketAddr) -> Outcome {
    let stream = match timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() != ErrorKind::HostUnreachable => return Outcome::Failed,
        _ => return Outcome::Silent,
    };
    // A reset leaves no socket in TIME_WAIT. Without it the probe is merely more costly.
    let _ = socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO));
    Outcome::Accepted
}
