//! Timestamps for durations that a controller measures itself, like Go's monotonic clock reading.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use seams::Clock;
use tokio::time::Instant;

/// Starts at the wall clock's time and advances with the monotonic clock, so a step of the wall clock neither shortens
/// nor lengthens a wait. Its readings drift from the wall clock: never write them to an object.
#[derive(Clone)]
pub(crate) struct SteadyClock {
    clock: Arc<dyn Clock>,
    origin: (Timestamp, Instant),
}

impl SteadyClock {
    pub(crate) fn start(clock: &Arc<dyn Clock>) -> Self {
        Self {
            clock: clock.clone(),
            origin: (client::clock::now(&**clock), clock.now()),
        }
    }

    pub(crate) fn started(&self) -> Timestamp {
        self.origin.0
    }

    /// The reading at some time before now.
    pub(crate) fn ago(&self, elapsed: Duration) -> Timestamp {
        let now = self.now();
        now.checked_sub(elapsed).unwrap_or(now)
    }

    pub(crate) fn now(&self) -> Timestamp {
        let elapsed = self.clock.now() - self.origin.1;
        self.started()
            .checked_add(elapsed)
            .unwrap_or(Timestamp::MAX)
    }
}
