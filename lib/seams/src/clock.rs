//! Time: the monotonic clock for durations, the wall clock for humans and certificates.
// The one place that may read the clocks.
#![allow(
    clippy::disallowed_methods,
    reason = "the one place that may read clocks"
)]

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

/// A source of time.
pub trait Clock: Send + Sync + 'static {
    /// Monotonic time: for durations and deadlines.
    fn now(&self) -> Instant;

    /// The wall clock: may jump, never decide consensus by it.
    fn wall(&self) -> SystemTime;

    /// Until the wall clock shows the next multiple of a period. Whatever looks now and then whether there is something
    /// to do looks then: all at once, so that an idle process sleeps in between.
    fn until_tick(&self, period: Duration) -> Duration {
        let shown = self.wall().duration_since(UNIX_EPOCH).unwrap_or_default();
        let past = shown.as_nanos().checked_rem(period.as_nanos());
        let past = past.and_then(|past| u64::try_from(past).ok());
        period - Duration::from_nanos(past.unwrap_or(0))
    }
}

/// The machine's clocks.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealClock;

impl Clock for RealClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn wall(&self) -> SystemTime {
        SystemTime::now()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Shows(Duration);

    impl Clock for Shows {
        fn now(&self) -> Instant {
            Instant::now()
        }

        fn wall(&self) -> SystemTime {
            UNIX_EPOCH + self.0
        }
    }

    #[test]
    fn ticks_come_at_multiples_of_the_period() {
        let millis = Duration::from_millis;
        for (shown, period, left) in [
            (10_000, 500, 500),
            (10_001, 500, 499),
            (10_700, 250, 50),
            (7, 0, 0),
        ] {
            assert_eq!(
                Shows(millis(shown)).until_tick(millis(period)),
                millis(left)
            );
        }
    }
}
