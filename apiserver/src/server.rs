//! Accepts connections and serves requests on them, over TLS, in HTTP/2 and HTTP/1.1.
//!
//! On shutdown a connection takes no more requests (GOAWAY), watches end with a bookmark, and what is
//! under way is finished within [`DRAIN_GRACE`]. A server that is cut off from the store sends its clients
//! away in the same manner.

mod idle_cpu;
mod pacer;
mod rebalance;
mod ticket;

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use apiserver_protocol::request::Peer;
use futures::FutureExt;
use http::Version;
use http::header::{CONNECTION, HeaderValue};
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use rustls::server::Acceptor;
use seams::net::{accept, accepting};
use seams::{BoxedStream, Duty, Listener, Stream, Tasks, corked};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use self::idle_cpu::IdleCpu;
use self::pacer::Pacer;
use self::rebalance::Rebalance;
use self::ticket::{Ticket, metered};
use crate::handler;
use crate::instance::Api;
use crate::stall::{PATIENCE, Patient};
use crate::tls::Tls;

/// How long requests that run at shutdown may take to finish.
pub const DRAIN_GRACE: Duration = Duration::from_secs(5);
/// At shutdown, the next request on a new or idle HTTP/1.1 connection is awaited for this long. Only HTTP/2 can close a
/// connection without losing a request that is on its way.
const LINGER: Duration = Duration::from_millis(500);
/// A handshake that takes longer is given up, so that a silent client holds nothing.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The part of that which a node may spend in the [`Pacer`].
const DEFERRAL_MAX: Duration = Duration::from_secs(9);
/// The request line and headers of HTTP/1.1.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// As upstream: a client has so many requests under way on a connection, watches included.
const MAX_CONCURRENT_STREAMS: u32 = 1000;
/// The headers of a request in HTTP/2, as Go takes them: tokens and lists of groups may be long. Frames stay
/// as small as they are by default: of larger ones the library takes too few for as much.
const HEADERS_BYTES_MAX: u32 = 1 << 20;
/// Bytes of a list that wait for a slow client.
const SEND_BUFFER_BYTES: usize = 1 << 20;
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// A ping after this much silence, and its deadline: a dead client frees its watches.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(15);

/// Serves connections of a listener until the server's tasks end.
///
/// # Errors
///
/// If the listener has no address.
pub fn serve(mut listener: Box<dyn Listener>, tls: Tls, api: Arc<Api>) -> io::Result<SocketAddr> {
    let bound = listener.local_addr()?;
    let (owner, pacer) = (api.tasks.clone(), Arc::new(Pacer::default()));
    let paced = (pacer.clone(), api.clone());
    let duty = Duty::new("handshake-pacer", "admit the connections of nodes");
    owner.keep(duty, move |_, evidence| {
        let (pacer, api) = paced.clone();
        evidence.each_poll(pace(pacer, api))
    });
    owner.clone().core(accepting(bound), |evidence| async move {
        let stop = owner.token();
        while let Some((stream, address)) = stop
            .run_until_cancelled(accept(&mut *listener, &evidence))
            .await
        {
            let connection = connection(stream, address, tls.clone(), pacer.clone(), api.clone());
            owner.spawn("connection", connection);
        }
    });
    Ok(bound)
}

async fn pace(pacer: Arc<Pacer>, api: Arc<Api>) {
    let workers = Handle::current().metrics().num_workers();
    let mut idle = IdleCpu::default();
    let idle_cpu = || (api.storage.cache.applied() > 0).then(|| idle.share(&*api.seams.disk));
    pacer.run(workers, idle_cpu).await;
}

/// `None` if the client closes the connection without a ClientHello, as a TCP health check does.
async fn handshake(
    stream: BoxedStream,
    address: SocketAddr,
    tls: &Tls,
    pacer: Arc<Pacer>,
    api: &Api,
) -> io::Result<Option<(TlsStream<BoxedStream>, Option<Arc<Ticket>>)>> {
    let start = match LazyConfigAcceptor::new(Acceptor::default(), stream).await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        start => start?,
    };
    let ticket = Ticket::of(&start.client_hello(), address.ip(), pacer);
    if let Some(ticket) = &ticket {
        let turn = timeout(DEFERRAL_MAX, ticket.wait_for_handshake(&api.storage));
        if let Some(Err(_) | Ok(false)) = api.tasks.token().run_until_cancelled(turn).await {
            let reason = match api.storage.cache.applied() {
                0 => "the watch cache is being filled, or waits for the store's quorum",
                _ => "this server is short of CPU",
            };
            tracing::warn!(reason, "rejected a node's connection");
            return Err(io::ErrorKind::ResourceBusy.into());
        }
    }
    let config = tls.suggesting(&api.authenticator.client_authorities())?;
    // `into_stream` itself does the key exchange.
    let accept = Box::pin(async { start.into_stream(Arc::new(config)).await });
    let stream = metered(ticket.clone(), accept).await?;
    Ok(Some((stream, ticket)))
}

async fn connection(
    stream: BoxedStream,
    address: SocketAddr,
    tls: Tls,
    pacer: Arc<Pacer>,
    api: Arc<Api>,
) {
    // Boxed, so that an open connection does not keep its memory.
    let handshake = Box::pin(handshake(stream, address, &tls, pacer, &api));
    let (stream, ticket) = match timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(Some(accepted))) => accepted,
        Ok(Ok(None)) => return,
        Ok(Err(error)) => {
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
            match cause {
                Some(rustls::Error::InvalidCertificate(_) | rustls::Error::General(_)) => {
                    tracing::warn!(%address, %error, "rejected a client certificate in the TLS handshake");
                }
                _ => tracing::debug!(%address, %error, "TLS handshake failed"),
            }
            api.metrics.tls_errors.of(&[]).inc();
            return;
        }
        Err(_) => {
            api.metrics.tls_errors.of(&[]).inc();
            return;
        }
    };
    let certificates = stream.get_ref().1.peer_certificates();
    let peer = Arc::new(Peer {
        address,
        certificates: certificates.map(<[_]>::to_vec).unwrap_or_default(),
        user: None,
        leave: Notify::new(),
    });
    let served = pin!(corked(stream, |stream| requests(
        stream,
        peer,
        ticket.clone(),
        api
    )));
    if let Err(error) = metered(ticket.clone(), served).await {
        tracing::debug!(%address, %error, "connection ended with an error");
    }
}

/// Answers the requests of a connection.
async fn requests(
    stream: impl Stream + 'static,
    peer: Arc<Peer>,
    ticket: Option<Arc<Ticket>>,
    api: Arc<Api>,
) {
    let (tasks, here, address) = (api.tasks.clone(), peer.clone(), peer.address);
    let scope = api.storage.quorum.scope();
    let is_http2 = Arc::new(AtomicBool::new(false));
    let saw_http2 = is_http2.clone();
    let rebalance = Rebalance::new(&api, ticket.is_some());
    let builder = builder(&tasks, ticket.clone());
    let service = service_fn(move |request: hyper::Request<Incoming>| {
        let (api, peer) = (api.clone(), peer.clone());
        let is_http1 = request.version() < Version::HTTP_2;
        saw_http2.store(!is_http1, Ordering::Relaxed);
        if !is_http1 && rebalance.is_some_and(|it| it.should_reconnect(&api, request.uri())) {
            peer.leave.notify_one();
        }
        let deferred = ticket
            .clone()
            .filter(|ticket| ticket.defers(request.method(), request.uri()));
        // In a box, because it is large: HTTP/2 would keep its room for as long as the answer lasts, as that to a watch.
        let handled = async move {
            if let Some(ticket) = deferred {
                let turn = ticket.wait_for_reads(&api.storage, api.storage.slack());
                api.tasks.token().run_until_cancelled(Box::pin(turn)).await;
            }
            let mut reply = handler::handle(&api, &peer, request).await;
            if is_http1 && api.tasks.is_cancelled() {
                // An upgrade has set the header itself.
                let header = reply.headers_mut().entry(CONNECTION);
                header.or_insert(HeaderValue::from_static("close"));
            }
            reply
        };
        handled.map(Ok::<_, Infallible>).boxed()
    });
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    let served = async move {
        tokio::pin!(connection);
        // Whoever comes to a server that is cut off may know no other.
        let mut stays = scope.is_cancelled();
        loop {
            tokio::select! {
                result = connection.as_mut() => return result,
                () = scope.cancelled(), if !stays => {
                    stays = true;
                    connection.as_mut().graceful_shutdown();
                }
                () = here.leave.notified() => connection.as_mut().graceful_shutdown(),
                () = tasks.cancelled() => break,
            }
        }
        if !is_http2.load(Ordering::Relaxed)
            && let Ok(result) = timeout(LINGER, connection.as_mut()).await
        {
            return result;
        }
        connection.as_mut().graceful_shutdown();
        timeout(DRAIN_GRACE, connection).await.unwrap_or(Ok(()))
    };
    match Patient::new(served, PATIENCE).await {
        Some(Ok(())) => {}
        Some(Err(error)) => tracing::debug!(%address, error, "connection ended with an error"),
        None => tracing::debug!(%address, "timed out writing a response to the client"),
    }
}

/// Runs the streams of an HTTP/2 connection, each [`Patient`].
#[derive(Clone)]
struct Streams {
    tasks: Tasks,
    ticket: Option<Arc<Ticket>>,
}

impl<F> Executor<F> for Streams
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, future: F) {
        let stream = metered(self.ticket.clone(), Patient::new(future, PATIENCE));
        self.tasks.spawn("stream", stream);
    }
}

fn builder(tasks: &Tasks, ticket: Option<Arc<Ticket>>) -> auto::Builder<Streams> {
    let mut builder = auto::Builder::new(Streams {
        tasks: tasks.clone(),
        ticket,
    });
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_CONCURRENT_STREAMS)
        .max_header_list_size(HEADERS_BYTES_MAX)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT);
    builder
}

#[cfg(test)]
mod tests {
    use http::{Request, Response};
    use http_body_util::{BodyExt, Empty};
    use hyper::client::conn::http2::handshake;
    use hyper_util::rt::TokioExecutor;
    use seams::Seams;

    use super::*;
    use crate::start::Parts;
    use crate::testing::{PATIENCE, Server, until};

    #[tokio::test]
    async fn what_is_under_way_is_finished_while_the_server_ends() {
        const MAPS: &str = "/api/v1/namespaces/default/configmaps";
        let server = Server::start().await;
        server.api.tasks.cancel();
        let made = server.ask("POST", MAPS, r#"{"metadata":{"name":"a"}}"#);
        made.await.ok();
        // Who asks for the latest waits until the server has followed the store that far.
        let list = timeout(PATIENCE, server.ask("GET", MAPS, "")).await;
        assert!(list.unwrap().ok().to_string().contains(r#""name":"a""#));
    }

    #[tokio::test]
    async fn by_chance_clients_are_sent_away_once_they_have_their_answer() {
        let never = Server::start().await;
        let certain = |parts: &mut Parts| parts.goaway_chance = 1.0;
        let always = never.another_with("two", certain).await;
        for (server, is_sent_away) in [(&never, false), (&always, true)] {
            let (ours, theirs) = tokio::io::duplex(1 << 16);
            let peer = Arc::new(Peer {
                address: SocketAddr::from(([127, 0, 0, 1], 0)),
                certificates: Vec::new(),
                user: Some(crate::controllers::bootstrap::myself()),
                leave: Notify::new(),
            });
            let served = requests(theirs, peer, None, server.api.clone());
            server.tasks.spawn("server", served);
            let shaken = handshake(TokioExecutor::new(), TokioIo::new(ours));
            let (mut sender, connection) = shaken.await.unwrap();
            server.tasks.spawn("client", async move {
                let _ = connection.await;
            });
            for _ in 0..if is_sent_away { 1 } else { 20 } {
                let request = Request::get("http://a.b/version");
                let request = request.body(Empty::<bytes::Bytes>::new()).unwrap();
                let response = sender.send_request(request).await.unwrap();
                assert_eq!(response.status(), 200);
                response.into_body().collect().await.unwrap();
            }
            // The client keeps its end open, so only the server can have closed it.
            let is_so = || async { sender.is_closed() == is_sent_away };
            until("the connection has ended, if it is to", is_so).await;
        }
    }

    #[tokio::test]
    async fn headers_may_be_as_long_as_go_takes_them() {
        let tasks = Seams::real().tasks();
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        let builder = builder(&tasks, None);
        let service = service_fn(|request: Request<Incoming>| async move {
            let length = request.headers()["x"].len();
            Ok::<_, Infallible>(Response::new(length.to_string()))
        });
        tasks.spawn("server", async move {
            let served = builder.serve_connection(TokioIo::new(theirs), service);
            let _ = served.await;
        });
        let (mut sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(ours))
            .await
            .unwrap();
        tasks.spawn("client", async move {
            let _ = connection.await;
        });
        for (length, want) in [(1000 << 10, 200), (1100 << 10, 431)] {
            let request = Request::get("http://a.b/").header("x", "y".repeat(length));
            let request = request.body(Empty::<bytes::Bytes>::new()).unwrap();
            let response = sender.send_request(request).await.unwrap();
            assert_eq!(response.status(), want, "{length}");
        }
        tasks.cancel();
    }
}
