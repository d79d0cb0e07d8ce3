//! The client of admission and conversion webhooks.
//!
//! It speaks HTTP/1.1, because one HTTP/2 connection would send every call to one backend. A call
//! is repeated only if nothing of it was sent.

mod credentials;
mod pool;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use api::at::At;
use api::doc::{Doc, Node};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderValue, Request, Uri, header};
use http_body_util::Full;
use tokio::sync::Semaphore;
use tokio_rustls::TlsConnector;
use tunnel::Class;

use super::connection::{Connection, Failure};
use super::service::{Dialer, Endpoint, HTTPS_PORT, ServicePort};
use super::{Identity, Servers, connector};
pub use credentials::{Credential, Credentials};
use pool::Pool;

/// Calls to one webhook that are in flight at once; further calls wait within their timeout.
const CALLS_MAX: usize = 256;
/// The size limit of a response, in addition to twice the size of its request.
const RESPONSE_BYTES: usize = 4 << 20;
/// How much of an error page is quoted.
const QUOTED_BYTES_MAX: usize = 2048;
const USER_AGENT: &str = "kube-apiserver-admission";

/// Builds clients of webhooks.
#[derive(Clone)]
pub struct Webhooks {
    dialer: Dialer,
    credentials: Arc<Credentials>,
}

/// The client of one webhook, with its connections.
pub struct Webhook {
    dialer: Dialer,
    target: Target,
    tls: TlsConnector,
    authorization: Option<HeaderValue>,
    calls: Semaphore,
    pool: Pool,
}

struct Target {
    service: Option<ServicePort>,
    /// The name in the server's certificate.
    host: String,
    /// `host:port`.
    address: String,
    /// The Host header.
    authority: String,
    path: String,
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallError {
    /// The response's status, or 503 if there was none.
    pub code: u16,
    /// The text, in the form of Go's HTTP client.
    pub message: String,
}

impl std::error::Error for CallError {}

impl fmt::Display for CallError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.message)
    }
}

impl Webhooks {
    /// Clients that present no credentials.
    pub fn new(dialer: Dialer) -> Self {
        Self {
            dialer,
            credentials: Arc::default(),
        }
    }

    /// Clients that present these credentials.
    #[must_use]
    pub fn with_credentials(&self, credentials: Credentials) -> Self {
        Self {
            dialer: self.dialer.clone(),
            credentials: Arc::new(credentials),
        }
    }

    /// The dialer of Services.
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// A client for a `clientConfig`. Without a `caBundle` it reads the machine's authorities.
    ///
    /// # Errors
    ///
    /// If the URL, the bundle or the credentials are malformed.
    pub fn client(&self, client_config: Node<'_>) -> Result<Webhook, String> {
        let config = At::of(client_config);
        let target = Target::of(config)?;
        let ca = STANDARD.decode(config.get("caBundle").str());
        let ca = ca.map_err(|error| format!("caBundle: {error}"))?;
        let credential = self.credentials.find(&target.address);
        let certificate = credential.and_then(|credential| credential.certificate.as_ref());
        let identity = Identity {
            ca: &ca,
            certificate: certificate.map(|(chain, key)| (&chain[..], &key[..])),
            ..Identity::default()
        };
        Ok(Webhook {
            dialer: self.dialer.clone(),
            target,
            tls: connector(&identity, Servers::Verified)?,
            authorization: credential.and_then(|credential| credential.authorization.clone()),
            calls: Semaphore::new(CALLS_MAX),
            pool: Pool::default(),
        })
    }
}

impl Target {
    fn of(config: At<'_>) -> Result<Self, String> {
        let reference = config.get("service");
        let Some(service) = ServicePort::of(reference) else {
            return Self::of_url(config.get("url").str());
        };
        let (host, path) = (service.server_name(), reference.get("path").str());
        let url = format!("https://{host}:{}{path}", service.port);
        Ok(Self {
            service: Some(service),
            ..Self::of_url(&url)?
        })
    }

    fn of_url(url: &str) -> Result<Self, String> {
        let uri: Uri = url.parse().map_err(|error| format!("{url:?}: {error}"))?;
        let (Some("https"), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return Err(format!("{url:?} is not an https URL"));
        };
        let (host, port) = (authority.host(), uri.port_u16().unwrap_or(HTTPS_PORT));
        Ok(Self {
            service: None,
            host: host.trim_matches(['[', ']']).to_string(),
            address: format!("{host}:{port}"),
            authority: authority.to_string(),
            path: uri.path().to_string(),
        })
    }
}

impl Webhook {
    /// Posts a JSON document and returns the JSON response.
    ///
    /// # Errors
    ///
    /// If no successful response in JSON arrives within `timeout`.
    pub async fn post(&self, body: Bytes, timeout: Duration) -> Result<Doc, CallError> {
        let seconds = timeout.as_millis().div_ceil(1000);
        let path = format!("{}?timeout={seconds}s", self.target.path);
        let unavailable = |message: String| CallError { code: 503, message };
        let exchanged = tokio::time::timeout(timeout, self.exchange(&path, body)).await;
        let (code, body) = exchanged
            .unwrap_or_else(|_| Err("context deadline exceeded".to_string()))
            .map_err(|error| {
                let authority = &self.target.authority;
                unavailable(format!("Post \"https://{authority}{path}\": {error}"))
            })?;
        if !(200..=206).contains(&code) {
            let message = error_text(code, &body);
            return Err(CallError { code, message });
        }
        api::codec::json::parse(body.into())
            .map_err(|error| unavailable(format!("json parse error: {error}")))
    }

    async fn exchange(&self, path: &str, body: Bytes) -> Result<(u16, Bytes), String> {
        let addresses = match &self.target.service {
            Some(service) => self.dialer.addresses(service),
            None => Ok(vec![Endpoint::new(self.target.address.clone(), "")]),
        };
        let addresses = addresses.map_err(|error| error.to_string())?;
        let _permit = self.calls.acquire().await;
        let limit = RESPONSE_BYTES + 2 * body.len();
        let request = || self.request(path, body.clone());
        while let Some(connection) = self
            .pool
            .take(|route| self.dialer.is_current(route, &addresses))
        {
            match self.pool.send(connection, request()?, limit).await {
                // The server closed the idle connection.
                Err(Failure::NotSent(_)) => {}
                Err(Failure::Broken(error)) => return Err(error),
                Ok(response) => return Ok(response),
            }
        }
        let host = &self.target.host;
        let connecting = self
            .dialer
            .connect_any(addresses, Class::Webhook, host, &self.tls);
        let (route, stream) = connecting.await?;
        let connection = (route, Connection::open(stream).await?);
        let sent = self.pool.send(connection, request()?, limit).await;
        sent.map_err(Failure::message)
    }

    fn request(&self, path: &str, body: Bytes) -> Result<Request<Full<Bytes>>, String> {
        let mut request = Request::post(path)
            .header(header::HOST, &self.target.authority)
            .header(header::USER_AGENT, USER_AGENT)
            .header(header::ACCEPT, "application/json, */*")
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(Full::new(body));
        request.map_err(|error| error.to_string())
    }
}

/// The message of an unsuccessful response: that of its Status, or client-go's for its code.
fn error_text(code: u16, body: &[u8]) -> String {
    let quoted = &body[..body.len().min(QUOTED_BYTES_MAX)];
    let status = api::codec::json::parse(quoted.to_vec()).unwrap_or_default();
    let message = status.root().text(&["message"]);
    let text = String::from_utf8_lossy(quoted);
    match code {
        _ if status.root().text(&["kind"]) == "Status" && !message.is_empty() => message.into(),
        400 => "the server rejected our request for an unknown reason".to_string(),
        401 => "the server has asked for the client to provide credentials".to_string(),
        404 => "the server could not find the requested resource".to_string(),
        503 => "the server is currently unable to handle the request".to_string(),
        500.. => format!(
            "an error on the server ({:?}) has prevented the request from succeeding",
            text.trim()
        ),
        _ => format!(
            "the server responded with the status code {code} but did not return more information"
        ),
    }
}
