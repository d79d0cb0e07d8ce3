//! Accepts the tunnels of nodes, and the relays of other API servers to those tunnels.
//!
//! Only the client certificate decides. Authorizers and flow control are skipped, because they may themselves be
//! waiting for a webhook behind the tunnel.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use apiserver_access::authentication::{certificate, expiry, node_owner};
use apiserver_access::outbound::tunnels::{Kind, Tunnels};
use apiserver_protocol::body::Body;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::request::{Peer, Query};
use apiserver_protocol::respond::{Reply, text_reply};
use apiserver_protocol::user::User;
use http::header::UPGRADE;
use http::{Method, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use seams::BoxedStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tunnel::upgrade::{self, ALL_NODES, NODE_PARAMETER, NODE_PATH, PROTOCOL, RELAY_PATH};
use tunnel::{Class, DialError, Handler, Tunnel, TunnelError};

use crate::instance::Api;
use crate::streams::Arrival;

const UPGRADE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a server without a quorum keeps a new tunnel. The node may know no better server.
const CUT_OFF_STAY: Duration = Duration::from_secs(10);
/// How often a relay checks whether the node has replaced its tunnel.
const RELAY_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// What an upgraded connection becomes.
enum Role {
    Node,
    Relay(Tunnel),
    SharedRelay,
}

pub(crate) fn serves(path: &str) -> bool {
    matches!(path, NODE_PATH | RELAY_PATH)
}

/// Upgrades a request to a path that this module [`serves`].
pub(crate) fn answer(
    api: &Arc<Api>,
    peer: &Peer,
    arrival: Arrival<'_>,
    path: &str,
    query: &Query,
) -> Outcome<Reply> {
    let node = query.text(NODE_PARAMETER).to_string();
    let is_relay = path == RELAY_PATH;
    let allowed = certified_user(api, peer).filter(|user| match is_relay {
        true => api.backends.client_name().as_ref() == Some(&user.name),
        false => user.node_name() == Some(node.as_str()),
    });
    let Some(user) = allowed else {
        let needed = match is_relay {
            true => "the API servers' kubelet client certificate".to_string(),
            false => format!("the client certificate of node {node:?}"),
        };
        return Ok(text_reply(403, format!("{path} requires {needed}\n")));
    };
    let protocol = arrival.parts.headers.get(UPGRADE);
    if arrival.parts.method != Method::GET || protocol.is_none_or(|name| name != PROTOCOL) {
        let message = format!("{path} requires a GET with an upgrade to {PROTOCOL}");
        return Err(Status::bad_request(message).into());
    }
    let role = match api.tunnels.table.best(&node) {
        _ if !is_relay => Role::Node,
        _ if node == ALL_NODES => Role::SharedRelay,
        // Never another relay, so there are no loops.
        Some((Kind::Node, tunnel)) => Role::Relay(tunnel),
        _ => {
            return Ok(text_reply(
                404,
                format!("node {node:?} has no tunnel to this server\n"),
            ));
        }
    };
    let (server, chain, upgrade) = (api.clone(), peer.certificates.clone(), arrival.upgrade);
    api.tunnels.spawn(async move {
        let trust = server.authenticator.client_ca();
        tokio::select! {
            ended = run(&server, &node, upgrade, role) => {
                tracing::debug!(node, is_relay, ?ended, "a tunnel closed");
            }
            reason = expiry::until_invalid(trust, &chain, &*server.seams.clock) => {
                tracing::info!(node, is_relay, reason, "closed a tunnel whose certificate is no longer valid");
            }
            () = node_owner::until_taken(server.objects(), &user, &*server.seams.clock) => {
                tracing::info!(node, "closed a tunnel whose node name belongs to another machine");
            }
        }
    });
    let mut reply = Response::new(Body::empty());
    *reply.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    *reply.headers_mut() = upgrade::headers();
    Ok(reply)
}

pub(super) fn certified_user(api: &Api, peer: &Peer) -> Option<User> {
    let (trust, now) = (api.authenticator.client_ca()?, api.seams.clock.wall());
    let identity = certificate::authenticate(trust, &peer.certificates, now);
    Some(identity.ok()??.user)
}

async fn run(api: &Api, node: &str, upgrade: OnUpgrade, role: Role) -> Result<(), TunnelError> {
    let upgraded = timeout(UPGRADE_TIMEOUT, upgrade).await;
    let upgraded = upgraded.map_err(|_| TunnelError::Unresponsive)?;
    let connection: BoxedStream = Box::new(TokioIo::new(upgraded.map_err(std::io::Error::other)?));
    let tunnel = match role {
        Role::Node => return tunnel::run(connection, |tunnel| hold(api, node, tunnel)).await,
        Role::Relay(tunnel) => tunnel,
        Role::SharedRelay => {
            let relay = SharedRelay {
                tunnels: api.tunnels.clone(),
                drain: api.tasks.token().child_token(),
            };
            return tunnel::serve(connection, &relay).await;
        }
    };
    let relay = Relay {
        tunnel,
        drain: api.tasks.token().child_token(),
        clock: api.seams.clock.clone(),
    };
    tunnel::serve(connection, &relay).await
}

/// Offers a node's tunnel for dials. It may be the node's only one, so a server that stops or is cut off from its
/// peers asks the node to connect again.
async fn hold(api: &Api, node: &str, tunnel: Tunnel) {
    let hand_over = async {
        let stopping = api.tasks.token();
        stopping.run_until_cancelled(cut_off(api)).await;
        tunnel.request_replacement().await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = api.tunnels.table.hold(node, Kind::Node, &tunnel) => {}
        () = hand_over => {}
    }
}

async fn cut_off(api: &Api) {
    let quorum = &api.storage.quorum;
    if quorum.scope().is_cancelled() {
        sleep(api.seams.rng.jitter(CUT_OFF_STAY)).await;
    }
    quorum.scope().cancelled().await;
}

/// Passes a peer's dials on to one tunnel, for as long as that is usable.
struct Relay {
    tunnel: Tunnel,
    drain: CancellationToken,
    clock: Arc<dyn seams::Clock>,
}

impl Handler for Relay {
    async fn connect(&self, target: SocketAddr, class: Class) -> Result<BoxedStream, DialError> {
        let dialed = self.tunnel.dial(target, class).await;
        if matches!(dialed, Err(DialError::Lost)) {
            self.drain.cancel();
        }
        dialed
    }

    async fn draining(&self) {
        while self.tunnel.is_usable() {
            tokio::select! {
                () = self.drain.cancelled() => return,
                () = self.tunnel.lost() => return,
                () = sleep(self.clock.until_tick(RELAY_POLL_INTERVAL)) => {}
            }
        }
    }

    fn replace(&self) {
        self.drain.cancel();
    }
}

/// Passes each of a peer's dials on to the tunnel of the node that it names.
struct SharedRelay {
    tunnels: Arc<Tunnels>,
    drain: CancellationToken,
}

impl Handler for SharedRelay {
    async fn connect(&self, _: SocketAddr, _: Class) -> Result<BoxedStream, DialError> {
        Err(DialError::Forbidden)
    }

    async fn connect_from(&self, node: &str, target: SocketAddr) -> Result<BoxedStream, DialError> {
        match self.tunnels.table.best(node) {
            Some((Kind::Node, tunnel)) => tunnel.dial(target, Class::General).await,
            _ => Err(DialError::Lost),
        }
    }

    async fn draining(&self) {
        self.drain.cancelled().await;
    }

    fn replace(&self) {
        self.drain.cancel();
    }
}
