//! Idle HTTP/1.1 connections to one Service or URL. No task drives them, so the pool ends with its client.

use std::sync::Mutex;
use std::time::Duration;

use go_http::Connection;
use seams::lock;
use tokio::time::Instant;

use super::service::Route;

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
            connection.is_reusable().then_some((route, connection))
        })
    }

    /// Keeps a connection if it is idle and there is room, and closes it otherwise.
    pub(super) fn put(&self, route: Route, connection: Connection) {
        let mut idle = lock(&self.0);
        if connection.is_idle() && idle.len() < IDLE_MAX {
            idle.push((Instant::now(), route, connection));
        }
    }

    pub(super) fn clear(&self) {
        lock(&self.0).clear();
    }
}
