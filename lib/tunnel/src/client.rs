//! The end of a tunnel that dials: a master.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use h2::client::{Builder, SendRequest};
use h2::{RecvStream, SendStream};
use http::HeaderValue;
use seams::{BoxedStream, Stream, corked, lock};
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::close;
use crate::keepalive::{self, IDLE_PING_INTERVAL, PING_INTERVAL, SHORT_PING_INTERVAL};
use crate::stream::{Halves, TunnelStream};
use crate::wire::{
    CLASS_STREAMS_MAX, CONNECTION_WINDOW_BYTES, Class, Command, DialError, HANDSHAKE_TIMEOUT,
    HEADERS_BYTES_MAX, NODE, STREAM_WINDOW_BYTES, STREAMS_MAX, TunnelError,
};

/// A request that takes longer triggers a ping, which tells a slow target from a dead tunnel.
const SLOW_REQUEST: Duration = Duration::from_millis(250);

/// A handle that opens connections. Clones are equal.
#[derive(Clone)]
pub struct Tunnel(Arc<Shared>);

struct Shared {
    sender: SendRequest<Bytes>,
    webhook_streams: Arc<Semaphore>,
    general_streams: Arc<Semaphore>,
    /// Whether a ping is overdue. The channel closes with the tunnel.
    is_late: watch::Receiver<bool>,
    ping_now: Notify,
    last_dial: Mutex<Instant>,
    closing: mpsc::Sender<Halves>,
}

/// Runs a tunnel on an upgraded connection, until it ends or the future of `using` completes.
///
/// # Errors
///
/// If the connection fails or the other end stops responding.
pub async fn run<F: Future<Output = ()>>(
    mut connection: BoxedStream,
    using: impl FnOnce(Tunnel) -> F,
) -> Result<(), TunnelError> {
    corked(&mut connection, |corked| drive(corked, using)).await??;
    close::linger(connection).await;
    Ok(())
}

async fn drive<F: Future<Output = ()>>(
    connection: impl Stream,
    using: impl FnOnce(Tunnel) -> F,
) -> Result<(), TunnelError> {
    let mut builder = Builder::new();
    builder
        .enable_push(false)
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(HEADERS_BYTES_MAX)
        // Late data of cancelled streams counts toward this limit, over the tunnel's whole life.
        .max_local_error_reset_streams(None);
    let handshake = timeout(HANDSHAKE_TIMEOUT, builder.handshake(connection)).await;
    let (sender, mut connection) = handshake.map_err(|_| TunnelError::Unresponsive)??;
    let (late, is_late) = watch::channel(false);
    let (closing, mut closed) = mpsc::channel(STREAMS_MAX as usize);
    let tunnel = Tunnel(Arc::new(Shared {
        sender,
        webhook_streams: Arc::new(Semaphore::new(CLASS_STREAMS_MAX)),
        general_streams: Arc::new(Semaphore::new(CLASS_STREAMS_MAX)),
        is_late,
        ping_now: Notify::new(),
        last_dial: Mutex::new(Instant::now()),
        closing,
    }));
    let set_late = |is_late| _ = late.send_replace(is_late);
    let pings = keepalive::run(
        connection.ping_pong(),
        || tunnel.ping_due(),
        || Duration::ZERO,
        set_late,
    );
    let closed = futures::stream::poll_fn(move |cx| closed.poll_recv(cx));
    tokio::select! {
        biased;
        ended = connection => Ok(ended?),
        error = pings => Err(error),
        () = closed.for_each_concurrent(None, Halves::linger) => Ok(()),
        () = using(tunnel.clone()) => Ok(()),
    }
}

impl Tunnel {
    /// Opens a TCP connection from the node. The caller sets the deadline.
    ///
    /// # Errors
    ///
    /// See [`DialError`].
    pub async fn dial(&self, target: SocketAddr, class: Class) -> Result<BoxedStream, DialError> {
        self.open(None, target, class).await
    }

    /// Like [`Self::dial`], through a [shared relay](crate::upgrade::ALL_NODES).
    ///
    /// # Errors
    ///
    /// [`DialError::Lost`] also if the other master has no tunnel of the node.
    pub async fn dial_from(
        &self,
        node: &str,
        target: SocketAddr,
    ) -> Result<BoxedStream, DialError> {
        let node = HeaderValue::from_bytes(node.as_bytes()).map_err(|_| DialError::Forbidden)?;
        self.open(Some(node), target, Class::General).await
    }

    async fn open(
        &self,
        node: Option<HeaderValue>,
        target: SocketAddr,
        class: Class,
    ) -> Result<BoxedStream, DialError> {
        *lock(&self.0.last_dial) = Instant::now();
        if !self.carries(class) {
            // Starts a shorter interval.
            self.0.ping_now.notify_one();
        }
        let permit = self.streams(class).clone().try_acquire_owned();
        let permit = permit.map_err(|_| DialError::Busy)?;
        let (send, receive) = self.request(Command::Dial(target, class), node).await?;
        let closing = self.0.closing.clone();
        Ok(Box::new(TunnelStream::new(send, receive, permit, closing)))
    }

    /// Asks the node to open another tunnel, which a load balancer may send to another master.
    pub async fn request_replacement(&self) {
        // A node also replaces a tunnel that cannot carry the request.
        _ = timeout(HANDSHAKE_TIMEOUT, self.request(Command::Replace, None)).await;
    }

    /// Whether it is open, responsive and not draining.
    pub fn is_usable(&self) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        let ready = self.0.sender.clone().poll_ready(&mut context);
        matches!(ready, Poll::Ready(Ok(()))) && !self.is_late()
    }

    /// Whether a ping is overdue. The tunnel will soon recover or close.
    pub fn is_late(&self) -> bool {
        *self.0.is_late.borrow()
    }

    /// Whether it has no open stream.
    pub fn is_idle(&self) -> bool {
        !self.carries(Class::Webhook) && !self.carries(Class::General)
    }

    /// The time since the last dial, or else since the tunnel opened.
    pub fn since_last_dial(&self) -> Duration {
        lock(&self.0.last_dial).elapsed()
    }

    /// Completes when a ping is overdue or the tunnel has closed.
    pub async fn lost(&self) {
        let mut is_late = self.0.is_late.clone();
        _ = is_late.wait_for(|is_late| *is_late).await;
    }

    /// Completes if the tunnel is lost while the caller waits for a response. A long wait triggers a ping.
    pub async fn stalled(&self) {
        sleep(SLOW_REQUEST).await;
        self.0.ping_now.notify_one();
        self.lost().await;
    }

    async fn request(
        &self,
        command: Command,
        node: Option<HeaderValue>,
    ) -> Result<(SendStream<Bytes>, RecvStream), DialError> {
        let mut request = command.encode().map_err(|_| DialError::Forbidden)?;
        if let Some(node) = node {
            request.headers_mut().insert(NODE, node);
        }
        let sent = self.0.sender.clone().send_request(request, false);
        let (response, send) = sent.map_err(|_| DialError::Lost)?;
        let response = tokio::select! {
            biased;
            response = response => response.map_err(|_| DialError::Lost)?,
            () = self.stalled() => return Err(DialError::Lost),
        };
        DialError::check(&response)?;
        Ok((send, response.into_body()))
    }

    fn streams(&self, class: Class) -> &Arc<Semaphore> {
        match class {
            Class::Webhook => &self.0.webhook_streams,
            Class::General => &self.0.general_streams,
        }
    }

    fn carries(&self, class: Class) -> bool {
        self.streams(class).available_permits() < CLASS_STREAMS_MAX
    }

    /// Calls on pooled webhook connections make no dial that could reveal a dead tunnel, so those need more pings.
    async fn ping_due(&self) {
        let interval = match self.carries(Class::Webhook) {
            true => SHORT_PING_INTERVAL,
            false if self.carries(Class::General) => PING_INTERVAL,
            false => IDLE_PING_INTERVAL,
        };
        _ = timeout(interval, self.0.ping_now.notified()).await;
    }
}

impl PartialEq for Tunnel {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
