//! One relay to each peer, for scrapes of all its nodes. A relay for each node would take thousands of connections.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use seams::BoxedStream;
use tunnel::Tunnel;

use super::{Kind, OnNode, Tunnels};

impl Tunnels {
    /// Runs a shared relay on an upgraded connection, unless the peer has a usable one.
    pub fn adopt_shared_relay(self: &Arc<Self>, peer: String, connection: BoxedStream) {
        if self.shared_relays.best(&peer).is_some() {
            return;
        }
        let tunnels = self.clone();
        self.spawn(async move {
            let relay = tunnel::run(connection, |relay| tunnels.hold_shared_relay(&peer, relay));
            if let Err(error) = relay.await {
                tracing::debug!(peer, %error, "the shared relay to a master closed");
            }
        });
    }

    async fn hold_shared_relay(&self, peer: &str, relay: Tunnel) {
        tokio::select! {
            biased;
            () = self.shared_relays.hold(peer, Kind::Relay, &relay) => {}
            () = relay.lost() => {}
        }
    }

    /// Dials through all shared relays at once, and waits for no tunnel. The caller sets the deadline.
    pub async fn dial_shared(&self, target: &OnNode, port: u16) -> Option<BoxedStream> {
        let relays = self.shared_relays.all_usable();
        let mut dials = FuturesUnordered::new();
        for relay in &relays {
            dials.push(relay.dial_from(&target.node, SocketAddr::new(target.ip, port)));
        }
        while let Some(dialed) = dials.next().await {
            if dialed.is_ok() {
                return self.count(Kind::Relay.route(), dialed).ok();
            }
        }
        None
    }
}
