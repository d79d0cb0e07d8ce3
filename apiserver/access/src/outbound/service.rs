//! Connections to the Services that administrators register: webhooks and aggregated API servers.
//!
//! Endpoints are dialled through their nodes' tunnels or directly, so a master needs no service proxy.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::at::At;
use go_http::Connection;
use rustls_pki_types::ServerName;
use seams::{Net, Rng, Seams};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tunnel::{Class, Tunnel};

use super::error::SendError;
use super::protocol;
use super::tunnels::{Dialed, OnNode, Tunnels};

const HTTPS_PORT: u16 = 443;
/// How long one endpoint may take to connect while there are others to try.
const ENDPOINT_TIMEOUT: Duration = Duration::from_secs(2);

/// A port of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServicePort {
    /// The Service's namespace.
    pub namespace: String,
    /// The Service's name.
    pub name: String,
    /// The Service's port, not the target port.
    pub port: u16,
}

impl ServicePort {
    /// The Service of a ServiceReference, if that is set.
    pub fn of(reference: At<'_>) -> Option<Self> {
        let port = reference.get("port").opt_int().map(u16::try_from);
        reference.is_set().then(|| Self {
            namespace: reference.get("namespace").str().to_string(),
            name: reference.get("name").str().to_string(),
            port: port.map_or(HTTPS_PORT, Result::unwrap_or_default),
        })
    }

    /// The name that the server's certificate must have.
    pub fn server_name(&self) -> String {
        format!("{}.{}.svc", self.name, self.namespace)
    }
}

/// One backend of a Service or URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// `host:port`.
    address: String,
    /// The same as its node reaches it.
    on_node: Option<(OnNode, u16)>,
}

impl Endpoint {
    /// An endpoint at `host:port`. `node` is empty if it is on none.
    pub(crate) fn new(address: String, node: &str) -> Self {
        let socket = address
            .parse::<SocketAddr>()
            .ok()
            .filter(|_| !node.is_empty());
        let on_node = socket.map(|socket| {
            let (node, ip) = (node.to_string(), socket.ip());
            (OnNode { node, ip }, socket.port())
        });
        Self { address, on_node }
    }

    fn node(&self) -> Option<&str> {
        self.on_node.as_ref().map(|(on, _)| on.node.as_str())
    }
}

/// The way that a connection has taken.
pub(super) struct Route {
    pub(super) endpoint: Endpoint,
    tunnel: Option<Tunnel>,
}

impl Route {
    /// Completes if the route has a tunnel, and that stops responding.
    pub(super) async fn stalled(&self) {
        match &self.tunnel {
            Some(tunnel) => tunnel.stalled().await,
            None => std::future::pending().await,
        }
    }
}

/// Why a Service has no address. Each variant holds the Service's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unresolved {
    /// The Service does not exist.
    NoService(String),
    /// The Service has no such port.
    NoPort(String, u16),
    /// No endpoint can be used.
    NoEndpoints(String),
}

impl std::error::Error for Unresolved {}

impl fmt::Display for Unresolved {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoService(name) => write!(out, "service {name:?} not found"),
            Self::NoPort(name, port) => {
                write!(out, "no service port {port} found for service {name:?}")
            }
            Self::NoEndpoints(name) => write!(out, "no endpoints available for service {name:?}"),
        }
    }
}

/// Looks up the endpoints of Services.
pub trait Resolver: Send + Sync + 'static {
    /// Whether an endpoint is chosen for each webhook call, rather than for each connection.
    fn balances_calls(&self) -> bool;

    /// The ready endpoints, or the external name. Never empty.
    ///
    /// # Errors
    ///
    /// If there is none.
    fn ready_addresses(&self, service: &ServicePort) -> Result<Vec<Endpoint>, Unresolved>;

    /// Where the cluster IP leads: to the ready endpoints, or else to terminating ones that still serve. Never empty.
    ///
    /// # Errors
    ///
    /// If there is none.
    fn addresses(&self, service: &ServicePort) -> Result<Vec<Endpoint>, Unresolved>;
}

/// Opens TLS connections to Services.
#[derive(Clone)]
pub struct Dialer {
    resolver: Arc<dyn Resolver>,
    tunnels: Arc<Tunnels>,
    net: Arc<dyn Net>,
    rng: Arc<dyn Rng>,
}

impl Dialer {
    /// A dialer that finds endpoints with `resolver`.
    pub fn new(resolver: Arc<dyn Resolver>, tunnels: Arc<Tunnels>, seams: &Seams) -> Self {
        Self {
            resolver,
            tunnels,
            net: seams.net.clone(),
            rng: seams.rng.clone(),
        }
    }

    /// See [`Resolver::addresses`].
    ///
    /// # Errors
    ///
    /// If the Service has no address.
    pub fn addresses(&self, service: &ServicePort) -> Result<Vec<Endpoint>, Unresolved> {
        self.resolver.addresses(service)
    }

    /// Whether a connection to the endpoint would have to wait for its node's tunnel.
    pub(super) fn lacks_tunnel(&self, endpoint: &Endpoint) -> bool {
        endpoint
            .node()
            .is_some_and(|node| self.tunnels.is_missing(node))
    }

    /// Whether a pooled connection still leads to one of the endpoints, and not through a tunnel that is unresponsive
    /// or superseded.
    pub(super) fn is_current(&self, route: &Route, endpoints: &[Endpoint]) -> bool {
        let tunneled = route.endpoint.node().zip(route.tunnel.as_ref());
        endpoints.contains(&route.endpoint)
            && tunneled.is_none_or(|(node, tunnel)| self.tunnels.table.is_best(node, tunnel))
    }

    /// A random endpoint for one webhook call, if the served minor balances calls rather than connections.
    pub(super) fn balance(&self, endpoints: &[Endpoint]) -> Option<Endpoint> {
        if !self.resolver.balances_calls() {
            return None;
        }
        self.choose(&mut endpoints.to_vec(), &mut Vec::new())
    }

    /// Tries `preferred`, then the other endpoints in random order, those that wait for a tunnel last. Returns the first
    /// that connects.
    pub(super) async fn connect(
        &self,
        mut preferred: Option<Endpoint>,
        mut endpoints: Vec<Endpoint>,
        class: Class,
        server_name: &str,
        tls: &TlsConnector,
    ) -> Result<(Route, Connection), String> {
        let name = ServerName::try_from(server_name.to_string());
        let name = name.map_err(|error| format!("{server_name}: {error}"))?;
        let (mut deferred, mut failure) = (Vec::new(), String::new());
        endpoints.retain(|endpoint| Some(endpoint) != preferred.as_ref());
        while let Some(endpoint) = preferred
            .take()
            .or_else(|| self.choose(&mut endpoints, &mut deferred))
        {
            let connecting = Box::pin(self.handshake(&endpoint, class, name.clone(), tls));
            let connected = match endpoints.is_empty() && deferred.is_empty() {
                true => connecting.await,
                false => timeout(ENDPOINT_TIMEOUT, connecting)
                    .await
                    .unwrap_or_else(|_| Err(dial_error(&endpoint.address, "i/o timeout"))),
            };
            match connected {
                Ok((connection, tunnel)) => return Ok((Route { endpoint, tunnel }, connection)),
                Err(error) => failure = error.to_string(),
            }
        }
        Err(failure)
    }

    fn choose(
        &self,
        endpoints: &mut Vec<Endpoint>,
        deferred: &mut Vec<Endpoint>,
    ) -> Option<Endpoint> {
        while !endpoints.is_empty() {
            let chosen = self.rng.next_u64() % endpoints.len() as u64;
            let endpoint = endpoints.swap_remove(usize::try_from(chosen).unwrap_or_default());
            match self.lacks_tunnel(&endpoint) {
                true => deferred.push(endpoint),
                false => return Some(endpoint),
            }
        }
        deferred.pop()
    }

    async fn handshake(
        &self,
        Endpoint { address, on_node }: &Endpoint,
        class: Class,
        name: ServerName<'static>,
        tls: &TlsConnector,
    ) -> Result<(Connection, Option<Tunnel>), SendError> {
        let target = on_node.as_ref().map(|(on, port)| (on, *port));
        for offer in protocol::OFFERS {
            let direct = go_http::dial(&*self.net, address);
            let dialed = self.tunnels.connect(target, class, direct).await;
            let Dialed { stream, tunnel } = dialed.map_err(|error| dial_error(address, error))?;
            if let Some(connection) = protocol::negotiate(stream, offer, name.clone(), tls).await? {
                return Ok((connection, tunnel));
            }
        }
        Err(SendError::NoProtocol)
    }
}

fn dial_error(address: &str, cause: impl fmt::Display) -> SendError {
    SendError::Connect(format!("dial tcp {address}: {cause}"))
}
