//! Whether a member serves: its `/health`, which is true once a linearizable read succeeds.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use deploy::config::values::Url;
use deploy::pki::Pair;
use go_http::{Body, Connection};
use http::{Request, Response, header};
use http_body_util::{BodyExt, Limited};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use seams::{BoxedStream, error_chain};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// A member answers within milliseconds, or waits for a leader.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Answers are some hundred bytes, but for lists of nodes.
const ANSWER_MAX: usize = 64 << 20;

/// A list as a table of its columns.
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

/// Asks members for their health; with a certificate where they want one.
#[derive(Clone)]
pub struct Probe {
    tls: Option<TlsConnector>,
}

impl Probe {
    /// A probe of members that serve plain text.
    pub fn plain() -> Probe {
        Probe { tls: None }
    }

    /// A probe that connects with a certificate.
    ///
    /// # Errors
    /// Text saying which file cannot be used.
    pub fn with_certificate(authority: &Path, pair: &Pair) -> Result<Probe, String> {
        let wrong = |path: &Path, error: &dyn std::fmt::Display| {
            format!("{} cannot be used: {error}", path.display())
        };
        let mut roots = RootCertStore::empty();
        for certificate in
            CertificateDer::pem_file_iter(authority).map_err(|e| wrong(authority, &e))?
        {
            let certificate = certificate.map_err(|e| wrong(authority, &e))?;
            roots.add(certificate).map_err(|e| wrong(authority, &e))?;
        }
        let chain = CertificateDer::pem_file_iter(&pair.cert)
            .and_then(Iterator::collect::<Result<Vec<_>, _>>)
            .map_err(|e| wrong(&pair.cert, &e))?;
        let key = PrivateKeyDer::from_pem_file(&pair.key).map_err(|e| wrong(&pair.key, &e))?;
        let provider = x509::crypto_provider();
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| {
                builder
                    .with_root_certificates(roots)
                    .with_client_auth_cert(chain, key)
            })
            .map_err(|e| wrong(&pair.cert, &e))?;
        Ok(Probe {
            tls: Some(TlsConnector::from(Arc::new(config))),
        })
    }

    /// Whether the member at a client URL serves.
    ///
    /// # Errors
    /// Text saying why it does not.
    pub async fn check(&self, url: &Url) -> Result<(), String> {
        judge(&self.ask(url, "/health").await?)
    }

    /// Whether the API server at a URL is ready.
    ///
    /// # Errors
    /// Text saying why it is not.
    pub async fn check_api(&self, url: &Url) -> Result<(), String> {
        match self.ask(url, "/readyz").await?.status().as_u16() {
            200 => Ok(()),
            other => Err(format!("the API is not ready: {other}")),
        }
    }

    /// Returns once the API server has responded to a request that needs no store, or has failed to.
    pub(super) async fn ping(&self, url: &Url) {
        let _ = self.ask(url, "/livez/ping").await;
    }

    /// How many nodes an API server knows to be ready.
    ///
    /// # Errors
    /// Text saying why it does not tell.
    pub async fn ready_nodes(&self, url: &Url) -> Result<usize, String> {
        let table = self.table(url, "/api/v1/nodes?includeObject=None").await?;
        let rows = table["rows"].as_array().map(Vec::as_slice);
        // Of a node's columns, the second is its status, such as `Ready,SchedulingDisabled`.
        let is_ready = |row: &&serde_json::Value| {
            let status = row["cells"][1].as_str().unwrap_or_default();
            status.split(',').any(|word| word == "Ready")
        };
        Ok(rows.unwrap_or_default().iter().filter(is_ready).count())
    }

    /// The object at a path; `Null` if it cannot be read.
    pub(super) async fn object(&self, url: &Url, path: &str) -> serde_json::Value {
        let path = format!("{path}?includeObject=Object");
        let table = self.table(url, &path).await.unwrap_or_default();
        table["rows"][0]["object"].clone()
    }

    async fn table(&self, url: &Url, path: &str) -> Result<serde_json::Value, String> {
        let body = self.ask(url, path).await?.into_body();
        serde_json::from_slice(&body).map_err(|error| format!("{path}: invalid response: {error}"))
    }

    /// The first of some paths at which an API server has nothing.
    ///
    /// # Errors
    /// Text saying why it does not tell.
    pub async fn lacks<'p>(&self, url: &Url, paths: &[&'p str]) -> Result<Option<&'p str>, String> {
        for path in paths {
            match self.ask(url, path).await?.status().as_u16() {
                200 => {}
                404 => return Ok(Some(path)),
                other => return Err(format!("{path}: {other}")),
            }
        }
        Ok(None)
    }

    async fn ask(&self, url: &Url, path: &str) -> Result<Response<Vec<u8>>, String> {
        match timeout(TIMEOUT, self.get(url, path)).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(error_chain(&error)),
            Err(_) => Err(format!("no answer within {} s", TIMEOUT.as_secs())),
        }
    }

    async fn get(&self, url: &Url, path: &str) -> io::Result<Response<Vec<u8>>> {
        let stream = TcpStream::connect((url.host.as_str(), url.port)).await?;
        let mut stream: BoxedStream = Box::new(stream);
        if let Some(tls) = &self.tls {
            let name = ServerName::try_from(url.host.clone()).map_err(io::Error::other)?;
            stream = Box::new(tls.connect(name, stream).await?);
        }
        exchange(stream, &url.authority(), path).await
    }
}

async fn exchange(stream: BoxedStream, host: &str, path: &str) -> io::Result<Response<Vec<u8>>> {
    let request = Request::get(path)
        .header(header::HOST, host)
        .header(header::ACCEPT, format!("{TABLE}, */*"))
        .header(header::CONNECTION, "close")
        .body(Body::default());
    let mut connection = Connection::open(stream).await.map_err(io::Error::other)?;
    let response = connection.send(request.map_err(io::Error::other)?).await;
    let response = response.map_err(|error| io::Error::other(error.into_error()))?;
    let (head, body) = response.into_parts();
    let (body, ()) = tokio::join!(Limited::new(body, ANSWER_MAX).collect(), connection);
    let body = body.map_err(io::Error::other)?.to_bytes();
    Ok(Response::from_parts(head, body.into()))
}

/// Reads `{"health":"true"}`, or the reason in `{"health":"false","reason":"…"}`.
fn judge(answer: &Response<Vec<u8>>) -> Result<(), String> {
    let json: Option<serde_json::Value> = serde_json::from_slice(answer.body()).ok();
    let field = |name: &str| Some(json.as_ref()?.get(name)?.as_str()?.to_string());
    if field("health").as_deref() == Some("true") {
        return Ok(());
    }
    let status = format!("{:?} {}", answer.version(), answer.status());
    Err(field("reason")
        .filter(|reason| !reason.is_empty())
        .unwrap_or(status))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn answers_are_judged() {
        let read = |bytes: &'static [u8]| {
            let stream = tokio::io::join(bytes, tokio::io::sink());
            exchange(Box::new(stream), "member", "/health")
        };
        let ok = b"HTTP/1.1 200 OK\r\nx: y\r\n\r\n{\"health\":\"true\",\"reason\":\"\"}";
        assert_eq!(judge(&read(ok).await.unwrap()), Ok(()));
        let chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n11\r\n{\"health\":\"true\"}\r\n0\r\n\r\n";
        assert_eq!(judge(&read(chunked).await.unwrap()), Ok(()));
        let no = b"HTTP/1.1 503 Service Unavailable\r\n\r\n{\"health\":\"false\",\"reason\":\"no leader\"}";
        assert_eq!(judge(&read(no).await.unwrap()), Err("no leader".into()));
        let missing = read(b"HTTP/1.1 404 Not Found\r\n\r\n").await.unwrap();
        assert_eq!(judge(&missing), Err("HTTP/1.1 404 Not Found".into()));
        assert!(read(b"SSH-2.0").await.is_err());
        let old = read(b"HTTP/1.0 404 Not Found\r\n\r\n").await.unwrap();
        assert_eq!(old.status(), 404);
        assert!(read(b"").await.is_err());
    }
}
