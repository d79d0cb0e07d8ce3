//! Connections to an S3 service: directly or through an HTTP proxy, with or without TLS. They fail when they stall.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use api::tls::{Authorities, Verifier};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use http::header::PROXY_AUTHORIZATION;
use http::uri::Scheme;
use http::{HeaderValue, Request, Uri};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tower_service::Service;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Includes the name's resolution, the proxy's response and the TLS handshake.
const DIAL_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a connection may move no byte. It is the read timeout of Amazon's SDKs.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The kernel would otherwise accept megabytes at once, and the time that it takes to send them would look like a stall.
const UNSENT_BYTES_MAX: u32 = 32 << 10;

/// An HTTP proxy.
#[derive(Debug, Clone)]
pub(in crate::archive) struct Proxy {
    url: Uri,
    authorization: Option<HeaderValue>,
    endpoint: Option<Uri>,
}

impl Proxy {
    /// `login` is `USER:PASSWORD`, and `endpoint` the URL of the S3 service.
    pub(in crate::archive) fn new(
        url: &str,
        login: Option<&str>,
        endpoint: Option<&str>,
    ) -> Result<Self, String> {
        let authorization = login.map(|login| format!("Basic {}", STANDARD.encode(login)));
        let authorization = authorization.map(|text| HeaderValue::from_bytes(text.as_bytes()));
        let mut authorization = authorization
            .transpose()
            .map_err(|error| error.to_string())?;
        if let Some(value) = &mut authorization {
            value.set_sensitive(true);
        }
        Ok(Self {
            url: deploy::config::parse_proxy(url)?,
            authorization,
            endpoint: endpoint.and_then(|endpoint| endpoint.parse().ok()),
        })
    }

    /// Adds the login to a request that the proxy reads. A tunnel has it in its `CONNECT` instead.
    pub(super) fn authorize<B>(&self, request: &mut Request<B>) {
        if let Some(authorization) = &self.authorization
            && self.forwards(request.uri())
        {
            let headers = request.headers_mut();
            headers.insert(PROXY_AUTHORIZATION, authorization.clone());
        }
    }

    /// Plain HTTP to any other host is for a metadata service, which only this machine can reach.
    fn forwards(&self, uri: &Uri) -> bool {
        let endpoint = self.endpoint.as_ref().and_then(Uri::host);
        let hosts = endpoint.zip(uri.host());
        !is_tls(uri) && hosts.is_some_and(|(endpoint, host)| endpoint.eq_ignore_ascii_case(host))
    }
}

/// Opens connections.
#[derive(Clone)]
pub(in crate::archive) struct Dialer {
    tcp: HttpConnector,
    tls: TlsConnector,
    pub(super) proxy: Option<Proxy>,
    pub(super) stall_timeout: Duration,
}

impl Dialer {
    /// Trusts the given CA bundle, or else the machine's.
    pub(in crate::archive) fn new(ca: Option<&str>, proxy: Option<Proxy>) -> Result<Self, String> {
        let authorities = match ca {
            Some(pem) => Authorities::from_pem(pem.as_bytes())?,
            None => Authorities::new(rustls_native_certs::load_native_certs().certs),
        };
        let tls = api::tls::client_config(Verifier::new(Arc::new(authorities)), None)?;
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        Ok(Self {
            tcp,
            tls: TlsConnector::from(Arc::new(tls)),
            proxy,
            stall_timeout: STALL_TIMEOUT,
        })
    }

    async fn dial(mut self, uri: Uri) -> io::Result<TokioIo<Stream>> {
        let tcp = self.connect(uri.clone()).await?.into_inner();
        SockRef::from(&tcp).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
        let socket = Socket {
            tcp,
            stall_timeout: self.stall_timeout,
            deadline: Box::pin(sleep(self.stall_timeout)),
        };
        let io = if is_tls(&uri) {
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
            let name = ServerName::try_from(host.to_string()).map_err(io::Error::other)?;
            Either::Right(self.tls.connect(name, socket).await?)
        } else {
            Either::Left(socket)
        };
        let is_forwarded = self.proxy.is_some_and(|proxy| proxy.forwards(&uri));
        Ok(TokioIo::new(Stream { io, is_forwarded }))
    }

    async fn connect(&mut self, uri: Uri) -> io::Result<TokioIo<TcpStream>> {
        match &self.proxy {
            Some(proxy) if is_tls(&uri) => {
                let mut tunnel = Tunnel::new(proxy.url.clone(), self.tcp.clone());
                if let Some(authorization) = &proxy.authorization {
                    tunnel = tunnel.with_auth(authorization.clone());
                }
                let connected = tunnel.call(uri).await;
                connected.map_err(|error| proxy_error(proxy, &error))
            }
            Some(proxy) if proxy.forwards(&uri) => {
                let connected = self.tcp.call(proxy.url.clone()).await;
                connected.map_err(|error| proxy_error(proxy, &error))
            }
            _ => self.tcp.call(uri).await.map_err(io::Error::other),
        }
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tcp.poll_ready(context).map_err(io::Error::other)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let dialing = self.clone().dial(uri);
        Box::pin(async move { timeout(DIAL_TIMEOUT, dialing).await? })
    }
}

fn is_tls(uri: &Uri) -> bool {
    uri.scheme() != Some(&Scheme::HTTP)
}

fn proxy_error(proxy: &Proxy, error: &(dyn std::error::Error + 'static)) -> io::Error {
    let cause = seams::error_chain(error);
    io::Error::other(format!("the proxy {}: {cause}", proxy.url))
}

/// A socket whose reads and writes fail once neither has made progress for the timeout.
struct Socket {
    tcp: TcpStream,
    stall_timeout: Duration,
    deadline: Pin<Box<Sleep>>,
}

impl Socket {
    fn watch<T>(
        &mut self,
        context: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            let deadline = Instant::now() + self.stall_timeout;
            self.deadline.as_mut().reset(deadline);
            return polled;
        }
        ready!(self.deadline.as_mut().poll(context));
        let message = format!("the connection stalled for {:?}", self.stall_timeout);
        Poll::Ready(Err(io::Error::new(ErrorKind::TimedOut, message)))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.tcp).poll_read(context, buffer);
        self.watch(context, polled)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.tcp).poll_write(context, buffer);
        self.watch(context, polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(context)
    }
}

/// A connection with or without TLS.
pub(in crate::archive) struct Stream {
    io: Either<Socket, TlsStream<Socket>>,
    /// Whether a proxy reads the requests, which then name their whole URL.
    is_forwarded: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
