//! The generators' client of the API, over TLS. A [`Connection`] is HTTP/2, with requests side by side and watches. A
//! [`SerialConnection`] is HTTP/1.1, for closed loops.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::{Bytes, BytesMut};
use futures::future::try_join_all;
use h2::RecvStream;
use h2::client::SendRequest;
use http::StatusCode;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::http2::{self, CONNECT_TIME, Messages};
use crate::masters::Target;

/// Attempts at a request while the server is overloaded, and the pause between them.
const TRIES: u32 = 50;
const RETRY: Duration = Duration::from_millis(100);

/// How long a server may take to serve a path, and the pause between attempts.
const READY_TIME: Duration = Duration::from_secs(60);
const READY_POLL: Duration = Duration::from_millis(10);

/// A request that can be sent again.
#[derive(Clone)]
pub(crate) struct Request {
    method: &'static str,
    path: String,
    accept: &'static str,
    content_type: &'static str,
    body: String,
}

impl Request {
    /// A read.
    pub(crate) fn get(path: &str) -> Self {
        Self::of("GET", path, String::new())
    }

    /// A create.
    pub(crate) fn post(path: &str, body: String) -> Self {
        Self::of("POST", path, body)
    }

    /// A merge patch.
    pub(crate) fn patch(path: &str, body: String) -> Self {
        Self::of("PATCH", path, body).content_type("application/merge-patch+json")
    }

    /// A delete of an object or a collection.
    pub(crate) fn delete(path: &str) -> Self {
        Self::of("DELETE", path, String::new())
    }

    pub(crate) fn accept(self, accept: &'static str) -> Self {
        Self { accept, ..self }
    }

    pub(crate) fn content_type(self, content_type: &'static str) -> Self {
        Self {
            content_type,
            ..self
        }
    }

    fn of(method: &'static str, path: &str, body: String) -> Self {
        let (path, accept, content_type) = (path.into(), "application/json", "application/json");
        Self {
            method,
            path,
            accept,
            content_type,
            body,
        }
    }

    fn head(&self) -> http::request::Builder {
        http::Request::builder()
            .method(self.method)
            .header("user-agent", "trireme-bench/1.0")
            .header("accept", self.accept)
            .header("content-type", self.content_type)
    }
}

/// What came back.
pub(crate) struct Answer {
    /// The HTTP status.
    pub(crate) status: StatusCode,
    pub(crate) body: Bytes,
}

impl Answer {
    /// The body of a success; an error says what the server said.
    pub(crate) fn success(self) -> Result<Bytes> {
        if self.status.is_success() {
            return Ok(self.body);
        }
        bail!("{}: {}", self.status, String::from_utf8_lossy(&self.body));
    }
}

/// One connection; its task ends when the last clone and stream are dropped.
#[derive(Clone)]
pub(crate) struct Connection {
    send: SendRequest<Bytes>,
}

impl Connection {
    /// Connects. Must be called within a `LocalSet`.
    pub(crate) async fn open(target: &Target) -> Result<Self> {
        let opened = timeout(CONNECT_TIME, Self::connect(target)).await;
        opened.with_context(|| format!("connect to {}", target.address))?
    }

    async fn connect(target: &Target) -> Result<Self> {
        let socket = TcpStream::connect(&target.address).await?;
        socket.set_nodelay(true)?;
        let mut tls = (*target.tls).clone();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let connector = TlsConnector::from(Arc::new(tls));
        let name = ServerName::try_from("localhost")?;
        let (send, connection) = http2::builder()
            .handshake::<_, Bytes>(connector.connect(name, socket).await?)
            .await?;
        // The task is the connection: it ends with it, and errors reach the calls.
        tokio::task::spawn_local(async move { drop(connection.await) });
        Ok(Self { send })
    }

    /// Connections to all of them.
    pub(crate) async fn open_all(targets: &[Target]) -> Result<Vec<Self>> {
        try_join_all(targets.iter().map(Self::open)).await
    }

    /// Sends a request and reads the answer.
    pub(crate) async fn call(&self, request: &Request) -> Result<Answer> {
        let response = self.send(request).await?;
        let status = response.status();
        let mut body = BytesMut::new();
        http2::drain(&mut response.into_body(), |chunk| {
            body.extend_from_slice(chunk)
        })
        .await?;
        let body = body.freeze();
        Ok(Answer { status, body })
    }

    /// Opens a watch: what is there already comes first.
    pub(crate) async fn watch(&self, path: &str, selector: &str) -> Result<Messages> {
        let path = format!("{path}?watch=1&resourceVersion=0&timeoutSeconds=7200&{selector}");
        let response = self.send(&Request::get(&path)).await?;
        if !response.status().is_success() {
            bail!("a watch of {path} was refused: {}", response.status());
        }
        Ok(Messages::new(response.into_body(), split_line))
    }

    async fn send(&self, request: &Request) -> Result<http::Response<RecvStream>> {
        let uri = format!("https://localhost{}", request.path);
        let head = request.head().uri(uri).body(())?;
        let mut send = self.send.clone().ready().await?;
        let (response, mut stream) = send.send_request(head, request.body.is_empty())?;
        if !request.body.is_empty() {
            stream.send_data(Bytes::from(request.body.clone()), true)?;
        }
        Ok(response.await?)
    }
}

/// A connection with one request at a time.
pub(crate) struct SerialConnection(http1::SendRequest<Full<Bytes>>);

impl SerialConnection {
    /// Connects. Must be called within a `LocalSet`.
    pub(crate) async fn open(target: &Target) -> Result<Self> {
        let socket = TcpStream::connect(&target.address).await?;
        socket.set_nodelay(true)?;
        // rustls reads 4 KiB at a time, and the generator shares the processor with what it measures.
        let socket = BufReader::with_capacity(64 << 10, socket);
        let name = ServerName::try_from("localhost")?;
        let stream = TlsConnector::from(target.tls.clone()).connect(name, socket);
        let (send, connection) = http1::handshake(TokioIo::new(stream.await?)).await?;
        tokio::task::spawn_local(async move { drop(connection.await) });
        Ok(Self(send))
    }

    pub(crate) async fn send(&mut self, request: &Request) -> Result<http::Response<Incoming>> {
        let head = request
            .head()
            .uri(&request.path)
            .header("host", "localhost");
        let request = head.body(Full::new(request.body.clone().into()))?;
        self.0.ready().await?;
        Ok(self.0.send_request(request).await?)
    }

    /// Sends a request and reads the answer. The body of a success is dropped, since a copy would be measured.
    pub(crate) async fn call(&mut self, request: &Request) -> Result<Answer> {
        let mut response = self.send(request).await?;
        let (status, mut body) = (response.status(), BytesMut::new());
        while let Some(frame) = response.frame().await {
            let frame = frame.context("the answer broke off")?;
            body.extend(frame.into_data().ok().filter(|_| !status.is_success()));
        }
        let body = body.freeze();
        Ok(Answer { status, body })
    }
}

/// Waits until a server responds at a path with success.
pub(crate) async fn wait_for(target: &Target, path: &str) -> Result<()> {
    let request = Request::get(path).accept("*/*");
    let attempt = async || {
        SerialConnection::open(target)
            .await?
            .call(&request)
            .await?
            .success()
    };
    let polling = async {
        while attempt().await.is_err() {
            sleep(READY_POLL).await;
        }
    };
    let served = timeout(READY_TIME, polling).await;
    served.with_context(|| format!("{} does not serve {path}", target.address))
}

/// Sends a request until a server takes it.
pub(crate) async fn insist(connection: &Connection, request: &Request) -> Result<()> {
    for tries in 1.. {
        let answer = connection.call(request).await?;
        let is_busy = answer.status == 429 || answer.status.is_server_error();
        if !is_busy || tries == TRIES {
            answer.success()?;
            break;
        }
        sleep(RETRY).await;
    }
    Ok(())
}

/// Sends all requests over the connections, `in_flight` at a time.
pub(crate) async fn send_all(
    connections: &[Connection],
    in_flight: usize,
    requests: impl Iterator<Item = Request>,
) -> Result<()> {
    let requests = &RefCell::new(requests);
    let worker = |connection| async move {
        loop {
            let Some(request) = requests.borrow_mut().next() else {
                return anyhow::Ok(());
            };
            insist(connection, &request).await?;
        }
    };
    let workers = connections.iter().cycle().take(in_flight).map(worker);
    try_join_all(workers).await.map(drop)
}

/// The events of a watch are lines of JSON.
fn split_line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = bytes.iter().position(|byte| *byte == b'\n')?;
    Some((&bytes[..length], &bytes[length + 1..]))
}
