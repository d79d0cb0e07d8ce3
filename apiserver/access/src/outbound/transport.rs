//! Requests over pooled connections to one Service or address, for webhooks and aggregated API servers.
//!
//! It prefers HTTP/1.1, because one HTTP/2 connection would send every request to one endpoint. When a pooled connection
//! fails, the request is repeated only if nothing of it was sent, or if it is a read.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use go_http::{Address, Body, Connection};
use http::header::UPGRADE;
use http::{Request, Response};
use http_body::Body as _;
use hyper::body::Incoming;
use seams::lock;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tunnel::{Class, DialError};

use super::backend::{Driver, Exchange};
use super::error::SendError;
use super::pool::Pool;
use super::service::{Dialer, Endpoint, Route, ServicePort, Unresolved};

/// How long calls use any open connection after their chosen endpoint failed to connect. Without it, a dead endpoint
/// that is still listed would delay its whole share of the calls.
const BALANCING_BACKOFF: Duration = Duration::from_secs(10);

/// Where a [`Transport`] connects.
pub enum Destination {
    /// Any endpoint of a Service.
    Service(ServicePort),
    /// A host and port.
    Address(Address),
}

/// Pooled TLS connections to one destination.
pub struct Transport {
    dialer: Dialer,
    destination: Destination,
    class: Class,
    tls: TlsConnector,
    /// The name in the server's certificate.
    server_name: String,
    pool: Arc<Pool>,
    unbalanced_until: Mutex<Option<Instant>>,
}

impl Transport {
    /// Connects at the first request.
    pub fn new(dialer: Dialer, destination: Destination, class: Class, tls: TlsConnector) -> Self {
        Self {
            server_name: match &destination {
                Destination::Service(service) => service.server_name(),
                Destination::Address(address) => address.host.clone(),
            },
            dialer,
            destination,
            class,
            tls,
            pool: Arc::default(),
            unbalanced_until: Mutex::default(),
        }
    }

    /// A transport to the target of a redirect. That of a Service must have the Service's certificate too.
    pub(super) fn redirected(&self, address: Address) -> Self {
        let destination = Destination::Address(address);
        let mut other = Self::new(
            self.dialer.clone(),
            destination,
            self.class,
            self.tls.clone(),
        );
        if matches!(self.destination, Destination::Service(_)) {
            other.server_name.clone_from(&self.server_name);
        }
        other
    }

    /// Sends a request and waits for the head of the response. The caller sets the deadline.
    pub async fn send(&self, request: Request<Body>) -> Result<Exchange, SendError> {
        let endpoints = self.endpoints()?;
        self.send_among(endpoints, request).await
    }

    /// As [`Self::send`], to the endpoint at `index` modulo their number. It closes all idle connections, which may lead
    /// to an endpoint that hangs.
    pub async fn send_to(
        &self,
        index: usize,
        request: Request<Body>,
    ) -> Result<Exchange, SendError> {
        let mut endpoints = self.endpoints()?;
        let chosen = endpoints.swap_remove(index % endpoints.len());
        self.pool.clear();
        self.send_among(vec![chosen], request).await
    }

    async fn send_among(
        &self,
        endpoints: Vec<Endpoint>,
        mut request: Request<Body>,
    ) -> Result<Exchange, SendError> {
        let is_upgrade = request.headers().contains_key(UPGRADE);
        let is_current = |route: &Route| self.dialer.is_current(route, &endpoints);
        let preferred = self.balance(&endpoints);
        if !is_upgrade
            && let Some((route, mut connection)) = self.pool.take(preferred.as_ref(), is_current)
        {
            let replay = copy_of_read(&request);
            let sent = tokio::select! {
                biased;
                sent = connection.send(request) => Some(sent),
                () = route.stalled(), if replay.is_some() => None,
            };
            request = match sent {
                Some(Ok(response)) => return Ok(self.pooled(response, route, connection)),
                Some(Err(mut error)) => {
                    let unsent = error.take_message();
                    unsent.or(replay).ok_or_else(|| error.into_error())?
                }
                None => replay.ok_or_else(|| SendError::Connect(DialError::Lost.to_string()))?,
            };
        }
        if preferred.is_some() {
            // Set beforehand, since the caller's deadline may cancel the dial.
            *lock(&self.unbalanced_until) = Some(Instant::now() + BALANCING_BACKOFF);
        }
        let connecting = self.dialer.connect(
            preferred.clone(),
            endpoints,
            self.class,
            &self.server_name,
            &self.tls,
        );
        let (route, mut connection) = connecting.await.map_err(SendError::Connect)?;
        if preferred.as_ref() == Some(&route.endpoint) {
            *lock(&self.unbalanced_until) = None;
        }
        if is_upgrade {
            return Ok(Exchange::start(connection, request).await?);
        }
        let response = connection.send(request).await;
        let response = response.map_err(|error| error.into_error())?;
        Ok(self.pooled(response, route, connection))
    }

    /// The endpoint for this request; `None` if any open connection will do.
    fn balance(&self, endpoints: &[Endpoint]) -> Option<Endpoint> {
        let is_paused = lock(&self.unbalanced_until).is_some_and(|until| Instant::now() < until);
        if self.class != Class::Webhook || endpoints.len() < 2 || is_paused {
            return None;
        }
        self.dialer.balance(endpoints)
    }

    /// Adds the cause to the message of a timeout, if no endpoint has its tunnel.
    pub fn explain_timeout(&self, message: &str) -> String {
        let lacks_tunnel = |endpoint: &Endpoint| self.dialer.lacks_tunnel(endpoint);
        match self.endpoints() {
            Ok(all) if all.iter().all(lacks_tunnel) => format!("{message}; {}", DialError::Lost),
            _ => message.to_string(),
        }
    }

    /// Never empty.
    fn endpoints(&self) -> Result<Vec<Endpoint>, Unresolved> {
        match &self.destination {
            Destination::Service(service) => self.dialer.addresses(service),
            Destination::Address(address) => Ok(vec![Endpoint::new(address.to_string(), "")]),
        }
    }

    /// An exchange that returns its connection to the pool when it is dropped.
    fn pooled(
        &self,
        response: Response<Incoming>,
        route: Route,
        connection: Connection,
    ) -> Exchange {
        let driver = Driver {
            connection: Some(connection),
            pool: Some((Arc::downgrade(&self.pool), route)),
        };
        Exchange { response, driver }
    }
}

/// A copy of a request that is safe to send twice.
fn copy_of_read(request: &Request<Body>) -> Option<Request<Body>> {
    (request.method().is_safe() && request.body().is_end_stream()).then(|| {
        let mut copy = Request::new(Body::default());
        *copy.method_mut() = request.method().clone();
        *copy.uri_mut() = request.uri().clone();
        *copy.headers_mut() = request.headers().clone();
        copy
    })
}
