//! The HTTP client under `object_store`: hyper and rustls, with a deadline for every request.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use api::tls::{Authorities, Verifier};
use async_trait::async_trait;
use futures::future::BoxFuture;
use http::Uri;
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{self, Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tower_service::Service;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Enough for one part of a backup at 1 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(75);
/// Below the 20 s after which Amazon closes an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// A pool of connections.
#[derive(Debug, Clone)]
pub(super) struct Transport {
    client: Client<Dialer, HttpRequestBody>,
    response_bytes_max: usize,
}

impl Transport {
    /// Trusts the given CA bundle, or else the machine's.
    pub(super) fn new(ca: Option<&[u8]>, response_bytes_max: usize) -> Result<Self, String> {
        let authorities = match ca {
            Some(pem) => Authorities::from_pem(pem)?,
            None => Authorities::new(rustls_native_certs::load_native_certs().certs),
        };
        let tls = api::tls::client_config(Verifier::new(Arc::new(authorities)), None)?;
        let mut tcp = connect::HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let tls = TlsConnector::from(Arc::new(tls));
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new());
        builder.pool_idle_timeout(IDLE_TIMEOUT);
        Ok(Self {
            client: builder.build(Dialer { tcp, tls }),
            response_bytes_max,
        })
    }

    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.client.request(request).await.map_err(|error| {
            let kind = match error.is_connect() {
                true => HttpErrorKind::Connect,
                false => HttpErrorKind::Interrupted,
            };
            HttpError::new(kind, error)
        })?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, self.response_bytes_max).collect();
        let interrupted = |error| HttpError::new_boxed(HttpErrorKind::Interrupted, error);
        let body = Full::new(body.await.map_err(interrupted)?.to_bytes());
        let body = HttpResponseBody::new(body.map_err(|never| match never {}));
        Ok(HttpResponse::from_parts(head, body))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = timeout(REQUEST_TIMEOUT, self.exchange(request)).await;
        response.map_err(|elapsed| HttpError::new(HttpErrorKind::Timeout, elapsed))?
    }
}

#[derive(Clone)]
struct Dialer {
    tcp: connect::HttpConnector,
    tls: TlsConnector,
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tcp.poll_ready(context).map_err(io::Error::other)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (connecting, tls) = (self.tcp.call(uri.clone()), self.tls.clone());
        Box::pin(async move {
            let tcp = connecting.await.map_err(io::Error::other)?.into_inner();
            if uri.scheme_str() == Some("http") {
                return Ok(TokioIo::new(Stream(Either::Left(tcp))));
            }
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
            let name = ServerName::try_from(host.to_string()).map_err(io::Error::other)?;
            let tls = timeout(CONNECT_TIMEOUT, tls.connect(name, tcp)).await??;
            Ok(TokioIo::new(Stream(Either::Right(tls))))
        })
    }
}

/// A connection with or without TLS.
struct Stream(Either<TcpStream, TlsStream<TcpStream>>);

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
