//! Tells from samples of an operator's scheduling state whether it still works.

use std::time::Duration;

use tokio::time::Instant;

/// A shorter run is a periodic wake-up on a loaded machine.
const COMPUTATION_MIN: Duration = Duration::from_secs(1);
/// Work goes on across a sleep of this many times the run before it, such as the wait for a connection.
const SLEEP_FACTOR: u32 = 4;

#[derive(Default)]
pub(super) struct Samples {
    runnable_since: Option<Instant>,
    awake_until: Option<Instant>,
    /// The last sample of a computation.
    computed_at: Option<Instant>,
}

impl Samples {
    /// Adds a sample, and returns whether the operator is awake. A sleep of `quiet` ends any work.
    pub(super) fn add(&mut self, is_runnable: bool, now: Instant, quiet: Duration) -> bool {
        self.runnable_since = is_runnable.then(|| self.runnable_since.unwrap_or(now));
        if let Some(run) = self.runnable_since.map(|since| now - since) {
            let until = Some(now + quiet.min(run * SLEEP_FACTOR));
            self.awake_until = self.awake_until.max(until);
            if run >= COMPUTATION_MIN {
                self.computed_at = Some(now);
            }
        }
        Some(now) <= self.awake_until
    }

    /// Whether a computation ended less than `period` ago. A run in progress may yet become one.
    pub(super) fn has_computed_within(&self, period: Duration, now: Instant) -> bool {
        self.runnable_since.is_some() || self.computed_at.is_some_and(|at| now - at < period)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_sleep_ends_a_wake_up_but_no_computation() {
        let start = Instant::now();
        let mut samples = Samples::default();
        for (millis, is_runnable, expected) in [
            (0, true, true),
            (20, false, false),
            (100, true, true),
            (1100, true, true),
            (1200, false, true),
            (1300, true, true),
            (4200, false, false),
        ] {
            let now = start + Duration::from_millis(millis);
            assert_eq!(
                samples.add(is_runnable, now, Duration::from_secs(3)),
                expected,
                "{millis}"
            );
        }
    }

    #[test]
    fn a_run_counts_as_a_computation_until_it_ends_early() {
        let (start, period) = (Instant::now(), Duration::from_secs(3));
        let mut samples = Samples::default();
        for (millis, is_runnable, expected) in [
            (0, true, true),
            (20, false, false),
            (100, true, true),
            (1100, true, true),
            (4000, false, true),
            (4100, false, false),
        ] {
            let now = start + Duration::from_millis(millis);
            samples.add(is_runnable, now, period);
            let has_computed = samples.has_computed_within(period, now);
            assert_eq!(has_computed, expected, "{millis}");
        }
    }
}
