//! The timeout of one write of the Lease. It is short while the store is fast, which leaves time for another server,
//! and follows the latency of a slow store, where a fixed timeout would abandon every write.

use std::time::Duration;

/// Attempts within the renew deadline while the store is fast.
const ATTEMPTS: u32 = 4;
/// A busy server may take this long.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct AttemptTimeout {
    least: Duration,
    most: Duration,
    current: Duration,
}

impl AttemptTimeout {
    pub(super) fn new(renew_deadline: Duration) -> Self {
        let least = (renew_deadline / ATTEMPTS).max(TIMEOUT_MIN);
        Self {
            least,
            // The deadline runs from the start of one renewal to the end of the next.
            most: (renew_deadline / 2).max(least),
            current: least,
        }
    }

    pub(super) fn get(&self) -> Duration {
        self.current
    }

    /// Records how long an attempt took, whatever its outcome. The timeout grows at once and shrinks slowly.
    pub(super) fn record(&mut self, elapsed: Duration) {
        let decayed = self.current - self.current / 8;
        self.current = (elapsed * 2).max(decayed).clamp(self.least, self.most);
    }
}
