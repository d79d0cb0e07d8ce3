//! Connections to the Services that administrators register: webhooks and aggregated API servers.
//!
//! Endpoints are dialled directly, so a master needs no service proxy.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use api::at::At;
use rustls_pki_types::ServerName;
use seams::net::BoxedStream;
use seams::{Net, Rng, Seams};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

pub(super) const HTTPS_PORT: u16 = 443;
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

/// Why a Service has no address. Each variant holds the Service's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unresolved {
    /// The Service does not exist.
    NoService(String),
    /// The Service has no such port.
    NoPort(String, u16),
    /// No endpoint is ready.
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
    /// The ready endpoints, or the external name, as `host:port`. Never empty.
    ///
    /// # Errors
    ///
    /// If there is none.
    fn addresses(&self, service: &ServicePort) -> Result<Vec<String>, Unresolved>;
}

/// Opens TLS connections to Services.
#[derive(Clone)]
pub struct Dialer {
    resolver: Arc<dyn Resolver>,
    net: Arc<dyn Net>,
    rng: Arc<dyn Rng>,
}

impl Dialer {
    /// A dialer that finds endpoints with `resolver`.
    pub fn new(resolver: Arc<dyn Resolver>, seams: &Seams) -> Self {
        Self {
            resolver,
            net: seams.net.clone(),
            rng: seams.rng.clone(),
        }
    }

    /// See [`Resolver::addresses`].
    ///
    /// # Errors
    ///
    /// If the Service has no address.
    pub fn addresses(&self, service: &ServicePort) -> Result<Vec<String>, Unresolved> {
        self.resolver.addresses(service)
    }

    /// Connects to a ready endpoint. The caller sets the deadline.
    ///
    /// # Errors
    ///
    /// If no endpoint is ready or none can be reached.
    pub async fn connect(
        &self,
        service: &ServicePort,
        tls: &TlsConnector,
    ) -> Result<BoxedStream, String> {
        let addresses = self.addresses(service).map_err(|error| error.to_string())?;
        let name = service.server_name();
        Ok(self.connect_any(addresses, &name, tls).await?.1)
    }

    /// Tries the addresses in random order, and returns the first that connects.
    pub(super) async fn connect_any(
        &self,
        mut addresses: Vec<String>,
        server_name: &str,
        tls: &TlsConnector,
    ) -> Result<(String, BoxedStream), String> {
        let name = ServerName::try_from(server_name.to_string());
        let name = name.map_err(|error| format!("{server_name}: {error}"))?;
        let mut failure = String::new();
        while !addresses.is_empty() {
            let chosen = self.rng.next_u64() % addresses.len() as u64;
            let address = addresses.swap_remove(usize::try_from(chosen).unwrap_or_default());
            let connecting = self.handshake(&address, name.clone(), tls);
            let connected = match addresses.is_empty() {
                true => connecting.await,
                false => timeout(ENDPOINT_TIMEOUT, connecting)
                    .await
                    .unwrap_or_else(|_| Err(format!("dial tcp {address}: i/o timeout"))),
            };
            match connected {
                Ok(stream) => return Ok((address, stream)),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    async fn handshake(
        &self,
        address: &str,
        name: ServerName<'static>,
        tls: &TlsConnector,
    ) -> Result<BoxedStream, String> {
        let stream = self.net.connect(address).await;
        let stream = stream.map_err(|error| format!("dial tcp {address}: {error}"))?;
        let stream = tls.connect(name, stream).await;
        let stream = stream.map_err(|error| format!("tls: {error}"))?;
        Ok(Box::new(super::LenientClose(stream)))
    }
}
