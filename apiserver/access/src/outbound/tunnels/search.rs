//! Finds the API server that has a node's tunnel. All peers are asked at once, and the first relay that opens is kept.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::uri::Authority;
use seams::{Backoff, BoxedStream, lock};
use tokio::time::{Instant, sleep, timeout};
use tunnel::Tunnel;

use super::{Kind, RECONNECT_TIMEOUT, Tunnels};

/// Peers are asked repeatedly, since the node may be about to reconnect to one of them.
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));
const UNUSED_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Without it, reading the logs of a DaemonSet would leave a relay for most nodes of a large cluster.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(300);

impl Tunnels {
    /// Starts a search unless one is running. Returns when it began, or `None` if there are no peers.
    pub(super) fn search(self: &Arc<Self>, node: &str) -> Option<Instant> {
        let mut searches = lock(&self.searches);
        if let Some(since) = searches.get(node) {
            return Some(*since);
        }
        let (peers, now) = (self.directory.peers(), Instant::now());
        if peers.is_empty() {
            return None;
        }
        searches.insert(node.into(), now);
        drop(searches);
        let search = Search {
            tunnels: self.clone(),
            node: node.into(),
        };
        self.spawn(search.run(peers));
        Some(now)
    }

    /// Offers a relay for dials, until it is idle and has been superseded or has timed out.
    async fn hold_relay(&self, node: &str, relay: Tunnel) {
        let is_wanted =
            || self.table.is_best(node, &relay) && relay.since_last_dial() < UNUSED_TIMEOUT;
        let unused = async {
            while is_wanted() || !relay.is_idle() {
                sleep(UNUSED_POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = self.table.hold(node, Kind::Relay, &relay) => {}
            () = unused => {}
        }
    }
}

/// Counts as running until it is dropped.
struct Search {
    tunnels: Arc<Tunnels>,
    node: String,
}

impl Search {
    async fn run(self, peers: Vec<Authority>) {
        let Some(connection) = self.ask_all(peers).await else {
            return;
        };
        let (tunnels, node) = (self.tunnels.clone(), self.node.clone());
        let relay = tunnel::run(connection, |relay| {
            drop(self);
            tunnels.hold_relay(&node, relay)
        });
        if let Err(error) = relay.await {
            tracing::debug!(node, %error, "the relay to a node's tunnel closed");
        }
    }

    async fn ask_all(&self, peers: Vec<Authority>) -> Option<BoxedStream> {
        let mut asking: FuturesUnordered<_> =
            peers.into_iter().map(|peer| self.ask(peer)).collect();
        timeout(RECONNECT_TIMEOUT, asking.next()).await.ok()??
    }

    /// `None` once the node can be reached otherwise.
    async fn ask(&self, peer: Authority) -> Option<BoxedStream> {
        let Self { tunnels, node } = self;
        let mut backoff = RETRY;
        while tunnels.table.best(node).is_none() {
            let opened = tunnels.directory.open_relay(&peer, node).await;
            let result = match &opened {
                Ok(Some(_)) => "success",
                Ok(None) => "no_tunnel",
                Err(error) => {
                    tracing::debug!(node, %peer, %error, "cannot open a relay to a node's tunnel");
                    "error"
                }
            };
            tunnels.metrics.relay_requests.of(&[result]).inc();
            if let Ok(Some(connection)) = opened {
                return Some(connection);
            }
            sleep(backoff.next(&*tunnels.rng)).await;
        }
        None
    }
}

impl Drop for Search {
    fn drop(&mut self) {
        lock(&self.tunnels.searches).remove(&self.node);
    }
}
