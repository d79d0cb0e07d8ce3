//! Idle HTTP/1.1 connections of one webhook.
//!
//! No task drives them. The caller that uses a connection polls it, so a cancelled call closes its
//! connection, and the pool ends with its client.

use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{Either, select};
use http::Request;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use seams::lock;
use seams::net::BoxedStream;
use tokio::time::Instant;

const IDLE_MAX: usize = 64;
/// Go's default for idle connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// Why a request got no complete response.
pub(super) enum Failure {
    /// Nothing was written, so another connection may be tried.
    NotSent(String),
    /// The server may have seen the request.
    Broken(String),
}

pub(super) struct Connection {
    address: String,
    sender: http1::SendRequest<Full<Bytes>>,
    driver: Box<http1::Connection<TokioIo<BoxedStream>, Full<Bytes>>>,
}

impl Connection {
    pub(super) async fn open(address: String, stream: BoxedStream) -> Result<Self, String> {
        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (sender, driver) = handshake.map_err(|error| error.to_string())?;
        Ok(Self {
            address,
            sender,
            driver: Box::new(driver),
        })
    }

    /// Reads what arrived while the connection was idle, and returns whether it is still open.
    fn is_ready(&mut self) -> bool {
        (&mut self.driver).now_or_never().is_none() && self.sender.is_ready()
    }
}

/// The connections with the time of their last use, the oldest first.
#[derive(Default)]
pub(super) struct Pool(Mutex<Vec<(Instant, Connection)>>);

impl Pool {
    /// The most recently used open connection. Those to other addresses are closed.
    pub(super) fn take(&self, addresses: &[String]) -> Option<Connection> {
        let now = Instant::now();
        let mut idle = lock(&self.0);
        idle.retain(|(used, connection)| {
            now - *used < IDLE_TIMEOUT && addresses.contains(&connection.address)
        });
        std::iter::from_fn(|| idle.pop())
            .find_map(|(_, mut connection)| connection.is_ready().then_some(connection))
    }

    /// Sends a request and reads a response of at most `limit` bytes, then keeps the connection.
    pub(super) async fn send(
        &self,
        mut connection: Connection,
        request: Request<Full<Bytes>>,
        limit: usize,
    ) -> Result<(u16, Bytes), Failure> {
        let sent = connection.sender.try_send_request(request);
        let exchange = pin!(async move {
            let response = sent.await.map_err(|mut error| match error.take_message() {
                Some(_) => Failure::NotSent(error.into_error().to_string()),
                None => Failure::Broken(error.into_error().to_string()),
            })?;
            let (head, body) = response.into_parts();
            let body = Limited::new(body, limit).collect().await;
            let body = body.map_err(|error| Failure::Broken(error.to_string()))?;
            Ok((head.status.as_u16(), body.to_bytes()))
        });
        let (response, driver) = match select(exchange, connection.driver).await {
            Either::Left((response, driver)) => (response?, driver),
            // The connection has ended; what it delivered is still to be read.
            Either::Right((_, exchange)) => return exchange.await,
        };
        connection.driver = driver;
        let mut idle = lock(&self.0);
        if idle.len() < IDLE_MAX {
            idle.push((Instant::now(), connection));
        }
        Ok(response)
    }
}
