//! Liveness of the endpoints of the `kubernetes` Service. A dead API server stays in them until its
//! lease expires, and for good if it was the quorum's last member, so each node checks for itself.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use client::{Key, View};
use futures::future::join_all;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use crate::context::Context;
use crate::network::Family;
use crate::network::views::SliceView;

/// Together they stay below the 2 s within which a dead master must leave the Service.
const PROBE_INTERVAL: Duration = Duration::from_millis(900);
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);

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
        ctx.spawn("master probes", probe(to_probe, results));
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

async fn probe(mut endpoints: watch::Receiver<Addresses>, results: watch::Sender<Addresses>) {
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
                let is_reachable = accepts(address).await;
                let has_changed = results.send_if_modified(|unreachable| match is_reachable {
                    true => unreachable.remove(&address),
                    false => unreachable.insert(address),
                });
                if has_changed {
                    tracing::info!(%address, is_reachable, "an API server's reachability changed");
                }
            }
        };
        join_all(targets.iter().copied().take(MAX_MASTERS).map(check)).await;
        sleep_until(next).await;
    }
}

async fn accepts(address: SocketAddr) -> bool {
    let Ok(Ok(stream)) = timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await else {
        return false;
    };
    // A reset leaves no socket in TIME_WAIT. Without it the probe is merely more costly.
    let _ = socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO));
    true
}
