//! Idle HTTP/1.1 connections to one Service or URL. No task drives them, so the pool ends with its client.

use std::sync::Mutex;
use std::time::Duration;

use go_http::Connection;
use seams::lock;
use tokio::time::Instant;

use super::service::{Endpoint, Route};

const IDLE_MAX: usize = 64;
/// Go's default for idle connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// The connections with the time of their last use and their route, the oldest first.
#[derive(Default)]
pub(super) struct Pool(Mutex<Vec<(Instant, Route, Connection)>>);

impl Pool {
    /// The most recently used open connection, to `wanted` if that is set. Those whose route is outdated are closed.
    pub(super) fn take(
        &self,
        wanted: Option<&Endpoint>,
        is_current: impl Fn(&Route) -> bool,
    ) -> Option<(Route, Connection)> {
        let now = Instant::now();
        let mut idle = lock(&self.0);
        idle.retain(|(used, route, _)| now - *used < IDLE_TIMEOUT && is_current(route));
        let is_wanted = |route: &Route| wanted.is_none_or(|wanted| route.endpoint == *wanted);
        loop {
            let newest = idle.iter().rposition(|(_, route, _)| is_wanted(route))?;
            let (_, route, mut connection) = idle.remove(newest);
            if connection.is_reusable() {
                return Some((route, connection));
            }
        }
    }

    /// Keeps a connection if it is idle. A full pool closes its oldest, so that one endpoint cannot occupy it.
    pub(super) fn put(&self, route: Route, connection: Connection) {
        let mut idle = lock(&self.0);
        if connection.is_idle() {
            if idle.len() == IDLE_MAX {
                idle.remove(0);
            }
            idle.push((Instant::now(), route, connection));
        }
    }

    pub(crate) fn clear(&self) {
        lock(&self.0).clear();
    }
}
