//! The end of a tunnel that connects to targets: a node, or a master that relays.
//!
//! All streams run in the caller's task, so a message crosses no thread on its way.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use h2::RecvStream;
use h2::server::{Builder, Connection, SendResponse};
use http::{Request, Response};
use seams::cork::PREFACE;
use seams::{BoxedStream, Stream, corked};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::{sleep, timeout};

use crate::close;
use crate::keepalive::{self, PING_INTERVAL, SLACK_FACTOR};
use crate::splice::splice;
use crate::wire::{
    CONNECTION_WINDOW_BYTES, Class, Command, DialError, HANDSHAKE_TIMEOUT, HEADERS_BYTES_MAX,
    LINGER, NODE, STREAM_WINDOW_BYTES, STREAMS_MAX, TunnelError,
};

/// As long as the API server waits for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Half of the stream IDs that a connection has.
const REPLACE_AT_STREAM_ID: u32 = 1 << 30;

/// The decisions of the serving end.
pub trait Handler: Sync {
    /// Connects to a target.
    fn connect(
        &self,
        target: SocketAddr,
        class: Class,
    ) -> impl Future<Output = Result<BoxedStream, DialError>> + Send;

    /// Connects from a named node, which only a [shared relay](crate::upgrade::ALL_NODES) does.
    fn connect_from(
        &self,
        _node: &str,
        _target: SocketAddr,
    ) -> impl Future<Output = Result<BoxedStream, DialError>> + Send {
        std::future::ready(Err(DialError::Forbidden))
    }

    /// Completes when the tunnel is to accept no new streams. It closes after the last open one.
    fn draining(&self) -> impl Future<Output = ()> + Send;

    /// The tunnel should be replaced: a ping is overdue, the client asks for it, or stream IDs run short.
    fn replace(&self);

    /// The time until the next ping.
    fn ping_interval(&self) -> Duration {
        PING_INTERVAL
    }

    /// Extends the interval and the timeouts of pings in a large cluster.
    fn slack(&self) -> Duration {
        Duration::ZERO
    }
}

/// Serves a tunnel on an upgraded connection until it ends.
///
/// # Errors
///
/// If the connection fails or the other end stops responding.
pub async fn serve(mut connection: BoxedStream, handler: &impl Handler) -> Result<(), TunnelError> {
    corked(&mut connection, |corked| drive(corked, handler)).await??;
    close::linger(connection).await;
    Ok(())
}

async fn handshake<S: Stream>(
    connection: S,
) -> Result<Connection<BufReader<S>, Bytes>, TunnelError> {
    // The cork must see the client's preface before h2 writes its settings.
    let mut connection = BufReader::with_capacity(PREFACE.len(), connection);
    connection.fill_buf().await?;
    let mut builder = Builder::new();
    builder
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADERS_BYTES_MAX)
        // After a stall, many dials arrive together with their cancellations.
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .max_local_error_reset_streams(None);
    Ok(builder.handshake(connection).await?)
}

async fn drive(connection: impl Stream, handler: &impl Handler) -> Result<(), TunnelError> {
    let connection = timeout(HANDSHAKE_TIMEOUT, handshake(connection)).await;
    let mut connection = connection.map_err(|_| TunnelError::Unresponsive)??;
    let due = || sleep(handler.ping_interval() + handler.slack() * SLACK_FACTOR);
    let set_late = |is_late| {
        if is_late {
            handler.replace();
        }
    };
    let mut pings = pin!(keepalive::run(
        connection.ping_pong(),
        due,
        || handler.slack(),
        set_late
    ));
    let (mut draining, mut is_draining) = (pin!(handler.draining()), false);
    let mut streams = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            accepted = connection.accept() => match accepted.transpose()? {
                Some((request, respond)) => streams.push(handle(request, respond, handler)),
                None => break,
            },
            error = &mut pings => return Err(error),
            () = &mut draining, if !is_draining => {
                is_draining = true;
                connection.graceful_shutdown();
            }
            Some(()) = streams.next() => {}
        }
    }
    drop(connection);
    if is_draining {
        // Streams that are complete for HTTP/2 may still be writing to their targets.
        _ = timeout(LINGER, streams.count()).await;
    }
    Ok(())
}

async fn connect(
    handler: &impl Handler,
    node: Option<&str>,
    target: SocketAddr,
    class: Class,
) -> Result<BoxedStream, DialError> {
    match node {
        Some(node) => handler.connect_from(node, target).await,
        None => handler.connect(target, class).await,
    }
}

async fn handle(
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    handler: &impl Handler,
) {
    if respond.stream_id().as_u32() > REPLACE_AT_STREAM_ID {
        handler.replace();
    }
    let node = request
        .headers()
        .get(NODE)
        .and_then(|node| node.to_str().ok());
    let connected = match Command::decode(&request) {
        Some(Command::Dial(target, class)) => tokio::select! {
            biased;
            _ = poll_fn(|cx| respond.poll_reset(cx)) => return,
            connected = connect(handler, node, target, class) => connected,
            () = sleep(CONNECT_TIMEOUT) => Err(DialError::Connect("i/o timeout".into())),
        },
        Some(Command::Replace) => {
            handler.replace();
            _ = respond.send_response(Response::new(()), true);
            return;
        }
        None => Err(DialError::Forbidden),
    };
    // A response fails only if the client has given up.
    match connected {
        Ok(target) => {
            if let Ok(send) = respond.send_response(Response::new(()), false) {
                splice(send, request.into_body(), target).await;
            }
        }
        Err(error) => _ = respond.send_response(error.encode(), true),
    }
}
