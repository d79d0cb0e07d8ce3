//! Connections to one server: HTTP/2 with pings, as many as its streams need.

use std::pin::Pin;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::uri::Authority;
use http::{Request, Response};
use http_body::{Body as HttpBody, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;
use kube::client::Body;
use seams::{Backoff, BoxedStream, Seams, Tasks, lock};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_rustls::client::TlsStream;
use tower::BoxError;

use super::config::TlsParts;
use super::proxy::Proxy;
use super::{Slack, Timings};

/// The server takes a thousand streams on a connection; beyond this another is opened.
const STREAMS_MAX: usize = 900;
/// A server that failed is asked again after this, doubled with every failure in a row.
const PENALTY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_millis(6400));
/// Connections take longer to make when machines are busy: the time for it doubles with failures.
const CONNECT_DOUBLINGS_MAX: u32 = 3;
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

/// Why a request has no response.
pub enum Failure {
    /// It certainly was not processed. Its body, if that was not begun.
    Unsent(BoxError, Option<Body>),
    /// Nobody knows what became of it.
    Unknown(BoxError),
}

type Sender = http2::SendRequest<Body>;

struct Connection {
    sender: Sender,
    streams: Arc<AtomicUsize>,
    /// Set to interrupt the watches on this connection.
    released: watch::Sender<bool>,
}

/// The way to one server.
pub struct Link {
    authority: Authority,
    proxy: Option<Proxy>,
    tls: Arc<TlsParts>,
    timings: Timings,
    slack: Slack,
    seams: Seams,
    tasks: Tasks,
    connections: Mutex<Vec<Connection>>,
    /// Held by whoever makes a connection.
    connecting: tokio::sync::Mutex<()>,
    failures: AtomicU32,
    /// Until then it is not asked, because of this.
    shunned: Mutex<Option<(Instant, String)>>,
    /// With which version of the client's certificate connections were made.
    generation: AtomicUsize,
    round_trip: Mutex<Option<Duration>>,
}

impl Link {
    pub(super) fn new(
        authority: Authority,
        proxy: Option<Proxy>,
        tls: &Arc<TlsParts>,
        timings: Timings,
        slack: Slack,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Self {
        Self {
            authority,
            proxy,
            tls: tls.clone(),
            timings,
            slack,
            seams: seams.clone(),
            tasks: tasks.clone(),
            connections: Mutex::default(),
            connecting: tokio::sync::Mutex::default(),
            failures: AtomicU32::new(0),
            shunned: Mutex::default(),
            generation: AtomicUsize::new(0),
            round_trip: Mutex::default(),
        }
    }

    /// Where the server is.
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// The kernel's round-trip time for the latest TCP handshake; `None` through a proxy.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        *lock(&self.round_trip)
    }

    /// Whether the server has ended the connection since it was asked last: it goes, or wants its clients to
    /// spread.
    pub fn has_ended(&self) -> bool {
        let mut connections = lock(&self.connections);
        let was_open = !connections.is_empty();
        connections.retain(|one| !one.sender.is_closed());
        was_open && connections.is_empty()
    }

    pub(super) fn drop_closed_connections(&self) {
        lock(&self.connections).retain(|one| !one.sender.is_closed());
    }

    /// Keeps the pause between connection attempts at its minimum, for callers that pace themselves.
    pub(super) fn reset_backoff(&self) {
        self.failures.store(0, Ordering::Relaxed);
    }

    /// Interrupts the watches, so that they resume elsewhere. Connections close when their other requests have ended.
    pub(super) fn release(&self) {
        for connection in lock(&self.connections).drain(..) {
            connection.released.send_replace(true);
        }
    }

    /// Closes the connections without streams, which pings would keep open forever.
    pub(super) fn close_idle(&self) {
        lock(&self.connections).retain(|one| one.streams.load(Ordering::Relaxed) > 0);
    }

    /// Makes the next request open a new connection. Open streams continue.
    pub(super) fn retire_connections(&self) {
        lock(&self.connections).clear();
    }

    /// A place on a connection that takes another stream.
    ///
    /// # Errors
    ///
    /// If the server cannot be reached.
    pub async fn place(&self) -> Result<Place, BoxError> {
        if let Some(found) = self.open() {
            return Ok(found);
        }
        let _connecting = self.connecting.lock().await;
        // Somebody may have made one meanwhile, or failed.
        if let Some(found) = self.open() {
            return Ok(found);
        }
        if let Some((until, why)) = &*lock(&self.shunned)
            && Instant::now() < *until
        {
            return Err(format!("the server failed a moment ago: {why}").into());
        }
        let failures = self.failures.load(Ordering::Relaxed);
        let patience = self.timings.connect * (1 << failures.min(CONNECT_DOUBLINGS_MAX));
        let connected = timeout(patience + self.slack.get(), self.connect()).await;
        match connected.unwrap_or_else(|_| Err("timed out connecting".into())) {
            Ok(connection) => {
                self.failures.store(0, Ordering::Relaxed);
                *lock(&self.shunned) = None;
                let found = connection.take();
                lock(&self.connections).push(connection);
                Ok(found)
            }
            Err(error) => {
                let until = Instant::now() + self.seams.rng.jitter(PENALTY.nth(failures));
                *lock(&self.shunned) = Some((until, error.to_string()));
                self.failures
                    .store(failures.saturating_add(1), Ordering::Relaxed);
                Err(error)
            }
        }
    }

    /// The connection with the fewest streams, if it takes one more.
    fn open(&self) -> Option<Place> {
        let mut connections = lock(&self.connections);
        let generation = self.tls.generation();
        if self.generation.swap(generation, Ordering::Relaxed) != generation {
            // Streams go on; new ones show the new certificate.
            connections.clear();
        }
        connections.retain(|one| !one.sender.is_closed());
        let streams = |one: &&Connection| one.streams.load(Ordering::Relaxed);
        let least = connections.iter().min_by_key(streams)?;
        (streams(&least) < STREAMS_MAX).then(|| least.take())
    }

    /// Opens a TLS connection that offers one application protocol.
    pub(super) async fn dial(
        &self,
        protocol: &[u8],
        is_deferrable: bool,
    ) -> Result<TlsStream<BoxedStream>, BoxError> {
        let port = self.authority.port_u16().unwrap_or(443);
        let host = self.authority.host();
        let (net, address) = (&self.seams.net, format!("{host}:{port}"));
        let stream = match &self.proxy {
            Some(proxy) => proxy.connect(net, &address).await?,
            None => {
                let (stream, round_trip) = net.connect_measured(&address).await?;
                *lock(&self.round_trip) = round_trip;
                stream
            }
        };
        let (connector, name) = self.tls.for_server(host)?;
        let mut offered = vec![protocol.to_vec()];
        if is_deferrable {
            offered.extend(self.slack.deferrable_names());
        }
        let connector = connector.with_alpn(offered);
        Ok(connector.connect(name, stream).await?)
    }

    async fn connect(&self) -> Result<Connection, BoxError> {
        let stream = self.dial(b"h2", !self.slack.get().is_zero()).await?;
        if stream.get_ref().1.alpn_protocol() != Some(b"h2") {
            return Err("the server does not speak HTTP/2".into());
        }
        let handshake = http2::Builder::new(Streams(self.tasks.clone()))
            .timer(self.slack.clone())
            .keep_alive_interval(self.timings.ping_interval)
            .keep_alive_timeout(self.timings.ping_timeout)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .handshake(TokioIo::new(stream))
            .await;
        let (sender, connection) = handshake?;
        let tasks = self.tasks.token();
        let server = self.authority.clone();
        self.tasks.spawn("connection", async move {
            tokio::select! {
                ended = connection => if let Err(error) = ended {
                    tracing::debug!(%server, %error, "the connection to the API server failed");
                },
                () = tasks.cancelled() => {}
            }
        });
        Ok(Connection {
            sender,
            streams: Arc::default(),
            released: watch::Sender::new(false),
        })
    }
}

impl Connection {
    fn take(&self) -> Place {
        self.streams.fetch_add(1, Ordering::Relaxed);
        Place {
            sender: self.sender.clone(),
            guard: Guard(self.streams.clone()),
            released: self.released.subscribe(),
        }
    }
}

/// A stream's place on a connection.
pub struct Place {
    sender: Sender,
    guard: Guard,
    released: watch::Receiver<bool>,
}

impl Place {
    /// Sends a request and waits for the head of its response.
    ///
    /// # Errors
    ///
    /// If the server cannot be reached any more.
    pub async fn send(self, request: Request<Body>) -> Result<Response<Streamed>, Failure> {
        let Self {
            mut sender,
            guard,
            released,
        } = self;
        let query = request.uri().query().unwrap_or_default();
        let is_watch = query.split('&').any(|pair| pair == "watch=true");
        match sender.try_send_request(request).await {
            Ok(response) => Ok(response.map(|body| Streamed {
                body,
                released: is_watch.then(|| until_set(released)),
                _guard: guard,
            })),
            Err(mut error) => {
                let unsent = error.take_message().map(Request::into_body);
                let error = error.into_error();
                let is_refused = is_refused(&error);
                let error: BoxError = error.into();
                match unsent {
                    Some(body) => Err(Failure::Unsent(error, Some(body))),
                    None if is_refused => Err(Failure::Unsent(error, None)),
                    None => Err(Failure::Unknown(error)),
                }
            }
        }
    }
}

fn until_set(mut flag: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        if flag.wait_for(|is_set| *is_set).await.is_err() {
            std::future::pending().await
        }
    })
}

/// Counts a stream while it lives.
struct Guard(Arc<AtomicUsize>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The body of a response.
pub struct Streamed {
    body: Incoming,
    /// For a watch: completes when it is to be interrupted.
    released: Option<BoxFuture<'static, ()>>,
    _guard: Guard,
}

impl HttpBody for Streamed {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if frame.is_pending()
            && let Some(released) = &mut self.released
            && released.as_mut().poll(cx).is_ready()
        {
            self.released = None;
            return Poll::Ready(Some(Err("the client moved to another API server".into())));
        }
        frame.map_err(Into::into)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Whether the server says itself that it did not process the request.
fn is_refused(error: &hyper::Error) -> bool {
    let cause = seams::causes(error).find_map(|cause| cause.downcast_ref::<h2::Error>());
    cause.is_some_and(|error| {
        let reason = error.reason();
        error.is_remote() && reason == Some(h2::Reason::REFUSED_STREAM)
            || error.is_go_away() && error.is_remote() && reason == Some(h2::Reason::NO_ERROR)
    })
}

/// Runs what a connection needs besides.
#[derive(Clone)]
struct Streams(Tasks);

impl<F> hyper::rt::Executor<F> for Streams
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, future: F) {
        self.0.spawn("stream", future);
    }
}
