//! The times of a watch's periodic bookmarks.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use apiserver_protocol::user::User;
use seams::Clock;

const INTERVAL: Duration = Duration::from_secs(60);

/// A node has dozens of watches on one connection. They share a phase, so their bookmarks leave in one packet.
/// Phases are whole seconds, so that many nodes share a wake-up of the server.
#[derive(Clone, Copy)]
pub(super) struct Schedule {
    phase: Option<Duration>,
}

impl Schedule {
    pub(super) fn of(user: &User) -> Self {
        let hash = |node| BuildHasherDefault::<DefaultHasher>::new().hash_one(node);
        let phase = |node| Duration::from_secs(hash(node) % INTERVAL.as_secs());
        Self {
            phase: user.node_name().map(phase),
        }
    }

    /// The interval, or up to half of it more or less to reach the phase.
    pub(super) fn until_next(self, clock: &dyn Clock) -> Duration {
        match self
            .phase
            .map_or(INTERVAL, |phase| clock.until_tick(INTERVAL) + phase)
        {
            wait if wait < INTERVAL / 2 => wait + INTERVAL,
            wait if wait >= INTERVAL * 3 / 2 => wait - INTERVAL,
            wait => wait,
        }
    }
}
