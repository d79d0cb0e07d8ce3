//! An OTLP client for gRPC and HTTP. OpenTelemetry's own needs tonic's TLS features, which would change how every other
//! gRPC client of this program treats `https://`.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use apiserver_access::outbound::{self, Identity, Servers};
use futures::FutureExt;
use futures::future::{Either, select};
use go_http::{Body, Connection};
use http::header::{CONTENT_TYPE, HOST, TE, USER_AGENT};
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use seams::{BoxedStream, Seams};
use tokio::net::UnixStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::Code;

use super::endpoint::Endpoint;

const GRPC_PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const RESPONSE_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Grpc,
    Http,
}

/// Why spans were lost. The collector's own message is left out, since it may quote a header.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExportError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot read {0}: {1}")]
    File(PathBuf, io::Error),
    #[error("cannot use the certificates: {0}")]
    Certificates(String),
    #[error("the collector responded with HTTP status {0}")]
    Http(StatusCode),
    #[error("the collector responded with gRPC status {0:?}")]
    Grpc(Code),
    #[error("the collector did not respond in time")]
    Timeout,
    #[error("the queue is full")]
    QueueFull,
}

pub(super) struct Collector {
    pub(super) endpoint: Endpoint,
    pub(super) protocol: Protocol,
    pub(super) headers: HeaderMap,
    pub(super) timeout: Duration,
    /// The three files are read for each connection, so they can be rotated.
    pub(super) ca: Option<PathBuf>,
    pub(super) certificate: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
}

impl Collector {
    /// Sends an encoded `ExportTraceServiceRequest`, and returns the connection for the next one.
    pub(super) async fn send(
        &self,
        idle: Option<Connection>,
        message: &[u8],
    ) -> Result<Connection, ExportError> {
        let attempts = async {
            if let Some(mut idle) = idle
                && (&mut idle).now_or_never().is_none()
            {
                let result = self.exchange(idle, message).await;
                // The collector may just have closed it.
                if !matches!(result, Err(ExportError::Io(_))) {
                    return result;
                }
            }
            let connection = self.connect().await?;
            self.exchange(connection, message).await
        };
        let result = tokio::time::timeout(self.timeout, attempts).await;
        result.map_err(|_| ExportError::Timeout)?
    }

    async fn exchange(
        &self,
        mut connection: Connection,
        message: &[u8],
    ) -> Result<Connection, ExportError> {
        let request = self.request(message).map_err(io::Error::other)?;
        let (head, body) = connection
            .send(request)
            .await
            .map_err(|error| io::Error::other(error.into_error()))?
            .into_parts();
        if !head.status.is_success() {
            return Err(ExportError::Http(head.status));
        }
        let body = pin!(Limited::new(body, RESPONSE_BYTES_MAX).collect());
        let body = match select(body, &mut connection).await {
            Either::Left((body, _)) => body,
            Either::Right(((), body)) => body.await,
        };
        let body = body.map_err(io::Error::other)?;
        let status = body.trailers().unwrap_or(&head.headers).get("grpc-status");
        let code = status.map_or(Code::Unknown, |code| Code::from_bytes(code.as_bytes()));
        if self.protocol == Protocol::Grpc && code != Code::Ok {
            return Err(ExportError::Grpc(code));
        }
        Ok(connection)
    }

    fn request(&self, message: &[u8]) -> Result<Request<Body>, http::Error> {
        let url = &self.endpoint.url;
        let mut body = Vec::new();
        let builder = match self.protocol {
            Protocol::Grpc => {
                // The frame's header: no compression, and the length.
                body.push(0_u8);
                body.extend((message.len() as u32).to_be_bytes());
                Request::post(format!("{}://{}{GRPC_PATH}", url.scheme(), url.authority()))
                    .header(CONTENT_TYPE, "application/grpc")
                    .header(TE, "trailers")
            }
            Protocol::Http => Request::post(url.path.as_str())
                .header(CONTENT_TYPE, "application/x-protobuf")
                .header(HOST, url.authority()),
        };
        body.extend_from_slice(message);
        let body = go_http::body(Full::new(Bytes::from(body)));
        let mut request = builder.header(USER_AGENT, "trireme").body(body)?;
        request.headers_mut().extend(self.headers.clone());
        url.authorize(request.headers_mut());
        Ok(request)
    }

    async fn connect(&self) -> Result<Connection, ExportError> {
        let url = &self.endpoint.url;
        let net = Seams::real().net;
        let mut stream: BoxedStream = match &self.endpoint.socket {
            Some(path) => Box::new(UnixStream::connect(path).await?),
            None => go_http::dial(&*net, &url.address.to_string()).await?,
        };
        if url.is_tls {
            let name = ServerName::try_from(url.address.host.clone()).map_err(io::Error::other)?;
            let offer = match self.protocol {
                Protocol::Grpc => b"h2".to_vec(),
                Protocol::Http => b"http/1.1".to_vec(),
            };
            let tls = self.connector().await?;
            stream = Box::new(tls.with_alpn(vec![offer]).connect(name, stream).await?);
        }
        let connection = match self.protocol {
            Protocol::Grpc => Connection::open_http2(stream).await,
            Protocol::Http => Connection::open(stream).await,
        };
        Ok(connection.map_err(io::Error::other)?)
    }

    async fn connector(&self) -> Result<TlsConnector, ExportError> {
        let ca = read(self.ca.as_deref()).await?;
        let certificate = read(self.certificate.as_deref()).await?;
        let key = read(self.key.as_deref()).await?;
        if certificate.is_some() != key.is_some() {
            let advice = "set both the client certificate and its key, or neither";
            return Err(ExportError::Certificates(advice.into()));
        }
        let identity = Identity {
            ca: ca.as_deref().unwrap_or_default(),
            certificate: certificate.as_deref().zip(key.as_deref()),
            ..Identity::default()
        };
        outbound::connector(&identity, Servers::Verified).map_err(ExportError::Certificates)
    }
}

/// An empty file is an error: as a CA bundle it would stand for the machine's.
async fn read(path: Option<&Path>) -> Result<Option<Vec<u8>>, ExportError> {
    let Some(path) = path else {
        return Ok(None);
    };
    let file = tokio::fs::read(path).await;
    let pem = file.and_then(|bytes| plain_text::decode_file(&bytes, path));
    match pem {
        Ok(pem) if pem.is_empty() => Err(ExportError::File(
            path.into(),
            io::Error::other("it is empty"),
        )),
        Ok(pem) => Ok(Some(pem.into_bytes())),
        Err(error) => Err(ExportError::File(path.into(), error)),
    }
}
