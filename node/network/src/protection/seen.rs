//! The API servers and store members that the node has known lately.
//!
//! A master leaves the endpoints of `kubernetes` while it restarts. If its address were free at once, a waiting Service
//! or pod range would capture it, and the master could never return.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Longer than a repair takes. After that the address may serve another purpose.
const RETENTION_DAYS: i64 = 7;
/// The addresses behind a cloud's load balancer keep changing.
pub(super) const MAX_SERVERS: usize = 128;
const DAY_SECONDS: i64 = 86_400;

/// The day on which each was last seen, counted from 1970, so that the file seldom changes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Seen(BTreeMap<SocketAddr, i64>);

impl Seen {
    pub(super) fn servers(&self) -> impl Iterator<Item = SocketAddr> {
        self.0.keys().copied()
    }

    /// Adds the current servers, and forgets the expired and the oldest.
    pub(super) fn update(&mut self, current: impl Iterator<Item = SocketAddr>, now: Timestamp) {
        let today = now.as_second() / DAY_SECONDS;
        let current = Vec::from_iter(current.take(MAX_SERVERS));
        let mut all = Vec::from_iter(current.iter().map(|server| (*server, today)));
        let earlier = self.0.iter().filter(|(it, _)| !current.contains(it));
        // The clock may have been set back.
        all.extend(earlier.map(|(server, day)| (*server, today.min(*day))));
        all.retain(|(_, day)| *day >= today - RETENTION_DAYS);
        all.sort_by_key(|(_, day)| Reverse(*day));
        self.0 = all.into_iter().take(MAX_SERVERS).collect();
    }
}
