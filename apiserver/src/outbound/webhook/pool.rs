//! Idle HTTP/1.1 connections of one webhook. No task drives them, so the pool ends with its client.

use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use seams::lock;
use tokio::time::Instant;

use crate::outbound::connection::{Connection, Failure};
use crate::outbound::service::Route;

const IDLE_MAX: usize = 64;
/// Go's default for idle connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// The connections with the time of their last use and their route, the oldest first.
#[derive(Default)]
pub(super) struct Pool(Mutex<Vec<(Instant, Route, Connection)>>);

impl Pool {
    /// The most recently used open connection. Those whose route is outdated are closed.
    pub(super) fn take(&self, is_current: impl Fn(&Route) -> bool) -> Option<(Route, Connection)> {
        let now = Instant::now();
        let mut idle = lock(&self.0);
        idle.retain(|(used, route, _)| now - *used < IDLE_TIMEOUT && is_current(route));
        std::iter::from_fn(|| idle.pop()).find_map(|(_, route, mut connection)| {
            connection.is_ready().then_some((route, connection))
        })
    }

    /// Sends a request and reads a response of at most `limit` bytes, then keeps the connection.
    pub(super) async fn send(
        &self,
        (route, connection): (Route, Connection),
        request: Request<Full<Bytes>>,
        limit: usize,
    ) -> Result<(u16, Bytes), Failure> {
        let (response, connection) = connection.send(request, limit).await?;
        let mut idle = lock(&self.0);
        if let Some(connection) = connection
            && idle.len() < IDLE_MAX
        {
            idle.push((Instant::now(), route, connection));
        }
        Ok((response.status().as_u16(), response.into_body()))
    }
}
