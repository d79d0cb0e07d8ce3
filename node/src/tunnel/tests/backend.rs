//! A pod's HTTPS server, and networks that reach nothing but the test's own listeners.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use async_trait::async_trait;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use seams::{BoxedStream, Listener, Net, RealNet, Seams, Tasks};
use serde_json::{Value, json};
use tokio_rustls::TlsAcceptor;

/// The address of every node and pod, as behind separate NATs.
pub(super) const SHARED_IP: &str = "198.51.100.7";

/// A machine that reaches loopback, and `backend` at port 443 of [`SHARED_IP`].
pub(super) fn machine(backend: Option<SocketAddr>) -> Seams {
    Seams {
        net: Arc::new(PrivateNet(backend)),
        ..Seams::real()
    }
}

struct PrivateNet(Option<SocketAddr>);

#[async_trait]
impl Net for PrivateNet {
    async fn connect(&self, address: &str) -> io::Result<BoxedStream> {
        match (address.split_once(':'), self.0) {
            (Some(("127.0.0.1", _)), _) => RealNet.connect(address).await,
            (Some(("master.test", port)), _) => RealNet.connect(&format!("127.0.0.1:{port}")).await,
            (Some((SHARED_IP, "443")), Some(backend)) => {
                RealNet.connect(&backend.to_string()).await
            }
            // A firewall drops the packets.
            (Some((SHARED_IP, "82")), _) => std::future::pending().await,
            (Some((SHARED_IP, _)), Some(_)) => Err(io::ErrorKind::ConnectionRefused.into()),
            _ => Err(io::ErrorKind::NetworkUnreachable.into()),
        }
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        Ok(vec![host.parse().map_err(io::Error::other)?])
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        RealNet.listen(address).await
    }
}

/// Responds to a GET with its name. It admits every object, but never responds for one named `hang`.
#[derive(Clone)]
pub(super) struct Backend {
    name: &'static str,
    pub(super) address: SocketAddr,
    calls: Arc<AtomicUsize>,
    hung_calls: Arc<AtomicUsize>,
    is_frozen: Arc<AtomicBool>,
}

impl Backend {
    pub(super) async fn start(name: &'static str, tls: TlsAcceptor, tasks: &Tasks) -> Self {
        let mut listener = RealNet.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let backend = Self {
            name,
            address,
            calls: Arc::default(),
            hung_calls: Arc::default(),
            is_frozen: Arc::default(),
        };
        let (serving, owner) = (backend.clone(), tasks.clone());
        tasks.spawn("backend", async move {
            while let Ok((stream, _)) = listener.accept().await {
                owner.spawn("connection", serving.clone().serve(stream, tls.clone()));
            }
        });
        backend
    }

    /// Makes all further calls hang.
    pub(super) fn freeze(&self) {
        self.is_frozen.store(true, Ordering::SeqCst);
    }

    pub(super) fn calls(&self) -> usize {
        self.calls.load(Ordering::SeqCst)
    }

    pub(super) fn hung_calls(&self) -> usize {
        self.hung_calls.load(Ordering::SeqCst)
    }

    async fn serve(self, stream: BoxedStream, tls: TlsAcceptor) -> io::Result<()> {
        let stream = TokioIo::new(tls.accept(stream).await?);
        let is_http2 = stream.inner().get_ref().1.alpn_protocol() == Some(&b"h2"[..]);
        let service = service_fn(move |request| self.clone().respond(request));
        if is_http2 {
            let serving =
                http2::Builder::new(TokioExecutor::new()).serve_connection(stream, service);
            return serving.await.map_err(io::Error::other);
        }
        let serving = http1::Builder::new().serve_connection(stream, service);
        serving.await.map_err(io::Error::other)
    }

    async fn hang(&self) {
        self.hung_calls.fetch_add(1, Ordering::SeqCst);
        std::future::pending::<()>().await;
    }

    async fn respond(self, request: Request<Incoming>) -> hyper::Result<Response<String>> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        if self.is_frozen.load(Ordering::SeqCst) {
            self.hang().await;
        }
        if request.uri().path() == "/stats/summary" {
            return Ok(Response::new("{}".into()));
        }
        let body = request.into_body().collect().await?.to_bytes();
        if body.is_empty() {
            return Ok(Response::new(self.name.into()));
        }
        let mut review: Value = String::from_utf8_lossy(&body).parse().unwrap();
        let request = review["request"].take();
        if request["name"] == "hang" {
            self.hang().await;
        }
        review["response"] = json!({ "uid": request["uid"], "allowed": true });
        Ok(Response::new(review.to_string()))
    }
}
