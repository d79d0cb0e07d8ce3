//! The monotonic clock for deadlines that outlive the agent's process.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The time since boot, suspension included. Steps of the wall clock do not affect it.
pub(crate) fn uptime() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}
