//! Idle HTTP/1.1 connections of one webhook. No task drives them, so the pool ends with its client.

use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use seams::lock;
use tokio::time::Instant;

use crate::outbound::connection::{Connection, Failure};

const IDLE_MAX: usize = 64;
/// Go's default for idle connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// The connections with the time of their last use and their address, the oldest first.
#[derive(Default)]
pub(super) struct Pool(Mutex<Vec<(Instant, String, Connection)>>);

impl Pool {
    /// The most recently used open connection. Those to other addresses are closed.
    pub(super) fn take(&self, addresses: &[String]) -> Option<(String, Connection)> {
        let now = Instant::now();
        let mut idle = lock(&self.0);
        idle.retain(|(used, address, _)| now - *used < IDLE_TIMEOUT && addresses.contains(address));
        std::iter::from_fn(|| idle.pop()).find_map(|(_, address, mut connection)| {
            connection.is_ready().then_some((address, connection))
        })
    }

    /// Sends a request and reads a response of at most `limit` bytes, then keeps the connection.
    pub(super) async fn send(
        &self,
        (address, connection): (String, Connection),
        request: Request<Full<Bytes>>,
        limit: usize,
    ) -> Result<(u16, Bytes), Failure> {
        let (response, connection) = connection.send(request, limit).await?;
        let mut idle = lock(&self.0);
        if let Some(connection) = connection
            && idle.len() < IDLE_MAX
        {
            idle.push((Instant::now(), address, connection));
        }
        Ok((response.status().as_u16(), response.into_body()))
    }
}
