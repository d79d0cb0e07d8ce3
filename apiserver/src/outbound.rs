//! Requests of the server to others: webhooks and identity providers. Every request has a connection
//! of its own and ends within a time; answers are small. [`backend`] connects to kubelets, pods and
//! services for streaming requests; `node_identity` verifies the certificates of nodes, and `tunnels`
//! finds the route to a node or pod.

pub mod backend;
mod connection;
mod lenient_close;
pub(crate) mod node_identity;
mod redirect;
mod review;
pub(crate) mod tunnels;

use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use api::tls::{Authorities, Verifier};
use bytes::Bytes;
use http::{Method, Request, Uri, header};
use http_body_util::Full;
use rustls_pki_types::ServerName;
use seams::net::BoxedStream;
use seams::{Disk, Net, Rng};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

pub mod kubeconfig;
pub mod service;
pub mod webhook;

use connection::Connection;
use lenient_close::LenientClose;
pub use review::ReviewVersion;

const ANSWER_MAX: usize = 4 * 1024 * 1024;
/// How often a request is tried, and the pause after the first time; it grows by half each time.
const TRIES: u32 = 5;
const PAUSE: Duration = Duration::from_millis(500);
/// Go's limit.
const REDIRECTS_MAX: usize = 10;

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

/// What a server answered.
#[derive(Debug)]
pub struct Answer {
    /// The HTTP status.
    pub code: u16,
    /// Its body.
    pub body: Bytes,
    /// The `Location` header.
    pub location: Option<String>,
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
        parse(self.insist(url, body.to_string()).await?)
    }

    /// Sends a JSON text, and yields the answer if its status is 200. Nothing is tried again.
    ///
    /// # Errors
    ///
    /// If it does not come to such an answer.
    pub async fn post_once(&self, url: &str, body: String) -> Result<String, String> {
        let answer = self.send(Method::POST, url, body).await?;
        match answer.code {
            200 => Ok(String::from_utf8_lossy(&answer.body).into_owned()),
            code => Err(format!("{url} answered {code}")),
        }
    }

    /// Sends a JSON text, whatever is said to it; tries again what may succeed another time.
    ///
    /// # Errors
    ///
    /// If it does not come to an answer of success.
    pub async fn deliver(&self, url: &str, body: String) -> Result<(), String> {
        self.insist(url, body).await.map(drop)
    }

    async fn insist(&self, url: &str, body: String) -> Result<Answer, String> {
        let mut pause = PAUSE;
        let mut tries = 1;
        loop {
            let error = match self.send(Method::POST, url, body.clone()).await {
                Ok(answer) if (200..300).contains(&answer.code) => return Ok(answer),
                Ok(answer) if !matches!(answer.code, 429 | 500 | 503 | 504) => {
                    return Err(format!("{url} answered {}", answer.code));
                }
                Ok(answer) => format!("{url} answered {}", answer.code),
                Err(error) => error,
            };
            if tries == TRIES {
                return Err(error);
            }
            tries += 1;
            sleep(self.rng.jitter(pause)).await;
            pause += pause / 2;
        }
    }

    /// Reads a JSON document. Only a client without a token or headers follows redirects.
    ///
    /// # Errors
    ///
    /// If the answer is no success or no JSON.
    pub async fn get(&self, url: &str) -> Result<api::doc::Doc, String> {
        let is_anonymous = self.token.is_none() && self.headers.is_empty();
        let mut url = url.to_string();
        for _ in 0..=REDIRECTS_MAX {
            let answer = self.send(Method::GET, &url, String::new()).await?;
            url = match (answer.code, &answer.location) {
                (200, _) => return parse(answer),
                (301..=303 | 307 | 308, Some(location)) if is_anonymous => {
                    redirect::target(&url, location)?
                }
                (code, _) => return Err(format!("{url} answered {code}")),
            };
        }
        Err(format!("{url}: stopped after {REDIRECTS_MAX} redirects"))
    }

    async fn send(&self, method: Method, url: &str, body: String) -> Result<Answer, String> {
        let sent = timeout(self.patience, self.exchange(method, url, body)).await;
        sent.unwrap_or_else(|_| Err(format!("{url} did not answer in time")))
    }

    async fn exchange(&self, method: Method, url: &str, body: String) -> Result<Answer, String> {
        let failed = |error: &dyn std::fmt::Display| format!("{url}: {error}");
        let uri: Uri = url.parse().map_err(|error| failed(&error))?;
        let stream = self.connect(&uri).await.map_err(|error| failed(&error))?;
        let mut request = Request::builder()
            .method(method)
            .uri(uri.path_and_query().map_or("/", |path| path.as_str()))
            .header(
                header::HOST,
                uri.authority().map_or("", |host| host.as_str()),
            )
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, "application/json");
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        if let Some(token) = self.token() {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(Full::new(Bytes::from(body)));
        let request = request.map_err(|error| failed(&error))?;
        let connection = Connection::open(stream).await;
        let connection = connection.map_err(|error| failed(&error))?;
        let sent = connection.send(request, ANSWER_MAX).await;
        let (response, _) = sent.map_err(|error| failed(&error.message()))?;
        let (head, body) = response.into_parts();
        let location = head.headers.get(header::LOCATION);
        Ok(Answer {
            location: location.and_then(|value| Some(value.to_str().ok()?.to_string())),
            code: head.status.as_u16(),
            body,
        })
    }

    fn token(&self) -> Option<String> {
        let read = self
            .token_file
            .as_ref()
            .and_then(|(disk, path)| disk.read(path).ok());
        let token = read.map(|bytes| String::from_utf8_lossy(&bytes).trim().to_string());
        token
            .filter(|token| !token.is_empty())
            .or_else(|| self.token.clone())
    }

    async fn connect(&self, uri: &Uri) -> Result<BoxedStream, String> {
        let host = uri.host().ok_or("no host")?;
        let is_plain = uri.scheme_str() == Some("http");
        let port = uri.port_u16().unwrap_or(if is_plain { 80 } else { 443 });
        let stream = self.net.connect(&format!("{host}:{port}")).await;
        let stream = stream.map_err(|error| error.to_string())?;
        if is_plain {
            return Ok(stream);
        }
        let name = self.server_name.as_deref().unwrap_or(host);
        let name = name
            .trim_start_matches('[')
            .trim_end_matches(']')
            .to_string();
        let name = ServerName::try_from(name).map_err(|error| error.to_string())?;
        let stream = self.tls.connect(name, stream).await;
        let stream = stream.map_err(|error| error.to_string())?;
        Ok(Box::new(LenientClose(stream)))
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
        (Servers::Verified, ca) => Verifier::new(Arc::new(Authorities::from_pem(ca)?)),
    };
    let config = api::tls::client_config(verifier, identity.certificate)?;
    Ok(TlsConnector::from(Arc::new(config)))
}

fn parse(answer: Answer) -> Result<api::doc::Doc, String> {
    api::codec::json::parse(answer.body.to_vec()).map_err(|error| error.to_string())
}
