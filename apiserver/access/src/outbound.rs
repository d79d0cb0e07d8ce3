//! Requests of the server to others.
//!
//! - [`Client`]: webhooks that a kubeconfig names, and identity providers; a connection per request
//! - [`webhook`]: admission and conversion webhooks
//! - `call`, `decode`: the redirects, retries and response formats that both accept
//! - `protocol`: TLS handshakes, with a fallback to HTTP/2
//! - `transport`, `pool`, [`service`]: pooled connections to Services; `endpoints` resolves them
//! - [`backend`]: streaming requests to kubelets, pods and services; `node_identity` verifies the certificates of nodes
//! - `tunnels`: the route to a node or pod

pub mod backend;
mod call;
mod decode;
mod endpoints;
mod error;
pub mod node_identity;
mod pool;
mod protocol;
mod review;
#[cfg(test)]
mod tests;
pub mod transport;
pub mod tunnels;

use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use api::tls::{Authorities, Verifier};
use async_trait::async_trait;
use bytes::Bytes;
use go_http::{Body, Connection, Url};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, header};
use rustls::client::Resumption;
use rustls_pki_types::ServerName;
use seams::net::BoxedStream;
use seams::{Disk, Net, Rng};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

pub mod kubeconfig;
pub mod service;
pub mod status;
pub mod webhook;

use backend::Exchange;
use call::{Call, RoundTrip};
use error::SendError;
pub use review::ReviewVersion;

const ANSWER_MAX: usize = 4 * 1024 * 1024;
/// How often a request is tried, and the pause after the first time; it grows by half each time.
const TRIES: u32 = 5;
const PAUSE: Duration = Duration::from_millis(500);
const USER_AGENT: &str = "trireme";

/// The machine's authorities, read once as in Go. `SSL_CERT_FILE` and `SSL_CERT_DIR` replace them.
static MACHINE_AUTHORITIES: LazyLock<Arc<Authorities>> = LazyLock::new(|| {
    let found = rustls_native_certs::load_native_certs();
    for error in &found.errors {
        tracing::warn!(%error, "cannot read the machine's certificate authorities");
    }
    Arc::new(Authorities::new(found.certs))
});

/// Whom a client trusts and what it shows.
#[derive(Debug, Clone, Copy, Default)]
pub struct Identity<'a> {
    /// Authorities of servers, in PEM; empty means the machine's.
    pub ca: &'a [u8],
    /// Certificate chain and key of the client, in PEM.
    pub certificate: Option<(&'a [u8], &'a [u8])>,
    /// A bearer token.
    pub token: Option<&'a str>,
    /// The name in servers' certificates, if it is not that of the URL.
    pub server_name: Option<&'a str>,
}

/// Sends requests.
#[derive(Clone)]
pub struct Client {
    net: Arc<dyn Net>,
    rng: Arc<dyn Rng>,
    tls: TlsConnector,
    token: Option<String>,
    /// Read for every request; `token` counts while it is unreadable.
    token_file: Option<(Arc<dyn Disk>, PathBuf)>,
    headers: Vec<(String, String)>,
    server_name: Option<String>,
    patience: Duration,
}

impl Client {
    /// A client whose requests take `patience` each at most.
    ///
    /// # Errors
    ///
    /// If a certificate or key is malformed.
    pub fn new(
        identity: &Identity<'_>,
        patience: Duration,
        seams: &seams::Seams,
    ) -> Result<Self, String> {
        Self::to(Servers::Verified, identity, patience, seams)
    }

    /// The same, to servers whose certificates count or not.
    ///
    /// # Errors
    ///
    /// If a certificate or key is malformed.
    pub fn to(
        servers: Servers,
        identity: &Identity<'_>,
        patience: Duration,
        seams: &seams::Seams,
    ) -> Result<Self, String> {
        Ok(Self {
            net: seams.net.clone(),
            rng: seams.rng.clone(),
            tls: connector(identity, servers)?,
            token: identity.token.map(str::to_string),
            token_file: None,
            headers: Vec::new(),
            server_name: identity.server_name.map(str::to_string),
            patience,
        })
    }

    /// Sends a JSON document and reads one; tries again what may succeed another time.
    ///
    /// # Errors
    ///
    /// If it does not come to an answer of success in JSON.
    pub async fn post(&self, url: &str, body: &api::doc::Doc) -> Result<api::doc::Doc, String> {
        let answer = self.insist(url, body.to_string(), false).await?;
        decode::review(answer).map_err(|error| error.to_string())
    }

    /// Sends a JSON text, and yields the answer if its status is 200. Nothing is tried again.
    ///
    /// # Errors
    ///
    /// If it does not come to such an answer.
    pub async fn post_once(&self, url: &str, body: String) -> Result<String, String> {
        let answer = self.fetch(url, Some(body.into())).await?;
        Ok(String::from_utf8_lossy(&answer).into_owned())
    }

    /// Sends a JSON text, whatever is said to it; tries again what may succeed another time.
    ///
    /// # Errors
    ///
    /// If it does not come to an answer of success.
    pub async fn deliver(&self, url: &str, body: String) -> Result<(), String> {
        self.insist(url, body, true).await.map(drop)
    }

    async fn insist(
        &self,
        url: &str,
        body: String,
        retries_timeouts: bool,
    ) -> Result<Bytes, String> {
        let mut call = self.call(url, Some(body.into()))?;
        call.url = call.url.cleaned();
        let url = &call.url;
        let mut pause = PAUSE;
        let mut tries = 1;
        loop {
            let deadline = tokio::time::Instant::now() + self.patience;
            let error = match self.in_time(url, call.send_with_retries(self)).await {
                Ok(answer) => match answer.status().as_u16() {
                    200..300 => return Ok(answer.into_body()),
                    code @ (429 | 500..) => format!("{url} answered {code}"),
                    code => return Err(format!("{url} answered {code}")),
                },
                Err(error) => error,
            };
            let has_timed_out = tokio::time::Instant::now() >= deadline;
            if tries == TRIES || (has_timed_out && !retries_timeouts) {
                return Err(error);
            }
            tries += 1;
            sleep(self.rng.jitter(pause)).await;
            pause += pause / 2;
        }
    }

    /// Reads a JSON document.
    ///
    /// # Errors
    ///
    /// If the answer is no success or no JSON.
    pub async fn get(&self, url: &str) -> Result<api::doc::Doc, String> {
        let answer = self.fetch(url, None).await?;
        api::codec::json::parse(answer.into()).map_err(|error| error.to_string())
    }

    async fn fetch(&self, url: &str, body: Option<Bytes>) -> Result<Bytes, String> {
        let call = self.call(url, body)?;
        let answer = self.in_time(&call.url, call.send(self)).await?;
        match answer.status().as_u16() {
            200 => Ok(answer.into_body()),
            code => Err(format!("{} answered {code}", call.url)),
        }
    }

    async fn in_time(
        &self,
        url: &Url,
        sending: impl Future<Output = Result<Response<Bytes>, SendError>>,
    ) -> Result<Response<Bytes>, String> {
        match timeout(self.patience, sending).await {
            Ok(sent) => sent.map_err(|error| format!("{url}: {error}")),
            Err(_) => Err(format!("{url} did not answer in time")),
        }
    }

    fn call(&self, url: &str, body: Option<Bytes>) -> Result<Call, String> {
        let scheme = if url.contains("://") { "" } else { "https://" };
        let parsed = Url::parse(&format!("{scheme}{url}"));
        let url = parsed.map_err(|error| format!("{url}: {error}"))?;
        Ok(Call {
            credentials: self
                .credentials()
                .map_err(|error| format!("{url}: {error}"))?,
            url,
            user_agent: USER_AGENT,
            body,
            response_bytes_max: ANSWER_MAX,
        })
    }

    fn credentials(&self) -> Result<HeaderMap, http::Error> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            headers.try_append(
                HeaderName::try_from(name)?,
                HeaderValue::from_bytes(value.as_bytes())?,
            )?;
        }
        if let Some(token) = self.token() {
            let value = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes())?;
            headers.try_append(header::AUTHORIZATION, value)?;
        }
        Ok(headers)
    }

    fn token(&self) -> Option<String> {
        let read = self.token_file.as_ref().and_then(|(disk, path)| {
            let warn = |error| tracing::warn!(?path, %error, "cannot reload the token file");
            disk.read_text(path).map_err(warn).ok()
        });
        let token = read.map(|text| text.trim().to_string());
        token
            .filter(|token| !token.is_empty())
            .or_else(|| self.token.clone())
    }

    async fn dial(&self, url: &Url) -> Result<BoxedStream, SendError> {
        let stream = go_http::dial(&*self.net, &url.address.to_string()).await;
        stream.map_err(|error| SendError::Connect(error.to_string()))
    }

    async fn connect(&self, url: &Url) -> Result<Connection, SendError> {
        if !url.is_tls {
            let stream = self.dial(url).await?;
            return Ok(Connection::open(stream).await?);
        }
        let name = self.server_name.as_deref().unwrap_or(&url.address.host);
        let name = ServerName::try_from(name.trim_matches(['[', ']']).to_string());
        let name = name.map_err(|error| SendError::Connect(error.to_string()))?;
        for offer in protocol::OFFERS {
            let stream = self.dial(url).await?;
            if let Some(connection) =
                protocol::negotiate(stream, offer, name.clone(), &self.tls).await?
            {
                return Ok(connection);
            }
        }
        Err(SendError::NoProtocol)
    }
}

#[async_trait]
impl RoundTrip for Client {
    async fn round_trip(&self, url: &Url, request: Request<Body>) -> Result<Exchange, SendError> {
        let connection = self.connect(url).await?;
        Ok(Exchange::start(connection, request).await?)
    }
}

/// Whose certificates count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Servers {
    /// Those that an authority of the identity vouches for.
    Verified,
    /// Any, as long as the server holds its key.
    Any,
}

/// TLS as a client.
///
/// # Errors
///
/// If a certificate or key is malformed.
pub fn connector(identity: &Identity<'_>, servers: Servers) -> Result<TlsConnector, String> {
    let verifier = match (servers, identity.ca) {
        (Servers::Any, _) => Verifier::any_certificate(),
        (Servers::Verified, []) => Verifier::new(MACHINE_AUTHORITIES.clone()),
        (Servers::Verified, ca) => Verifier::new(Arc::new(usable_authorities(ca)?)),
    };
    let mut config = api::tls::client_config(verifier, identity.certificate)?;
    // As in Go. An OpenSSL server that verifies clients may abort a resumed handshake, and a resumed session reports
    // the certificate of its first handshake, which a node may have replaced since.
    config.resumption = Resumption::disabled();
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Skips the malformed blocks of a CA bundle, as Go does. At least one certificate must remain.
fn usable_authorities(pem: &[u8]) -> Result<Authorities, String> {
    Authorities::from_pem(pem).or_else(|error| {
        let certificates = x509::pem::certificates(pem)
            .filter(|der| x509_parser::parse_x509_certificate(der).is_ok())
            .map(Into::into);
        let certificates = Vec::from_iter(certificates);
        match certificates.is_empty() {
            true => Err(error),
            false => Ok(Authorities::new(certificates)),
        }
    })
}
