//! The timing and thresholds of one probe: from single results to verdicts.

use std::time::Duration;

use k8s_openapi::api::core::v1::Probe;

use super::Kind;

/// The delays after the first failures of a readiness probe that has not yet succeeded, where they
/// are shorter than the period. A server that needs a moment to listen is then ready in seconds.
const EARLY_RETRIES: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(4),
];

pub(super) struct Schedule {
    pub(super) first_delay: Duration,
    pub(super) period: Duration,
    pub(super) timeout: Duration,
    success_threshold: u32,
    failure_threshold: u32,
    /// The latest result and the number of times in a row that it occurred.
    streak: (bool, u32),
    early_retries: &'static [Duration],
    ignores_next_failure: bool,
}

impl Schedule {
    /// `age` is the time since the container started.
    pub(super) fn new(probe: &Probe, kind: Kind, age: Duration) -> Self {
        let number = |value: Option<i32>, default: u32| {
            let value = value.and_then(|value| u32::try_from(value).ok());
            value.filter(|value| *value > 0).unwrap_or(default)
        };
        let seconds = |value, default| Duration::from_secs(number(value, default).into());
        let initial_delay = seconds(probe.initial_delay_seconds, 0);
        let period = seconds(probe.period_seconds, 10);
        let is_new = age < initial_delay + period;
        let is_readiness = kind == Kind::Readiness;
        Self {
            first_delay: initial_delay.saturating_sub(age),
            period,
            timeout: seconds(probe.timeout_seconds, 1),
            success_threshold: number(probe.success_threshold, 1),
            failure_threshold: number(probe.failure_threshold, 3),
            streak: (false, 0),
            early_retries: if is_readiness && is_new {
                &EARLY_RETRIES
            } else {
                &[]
            },
            // Without an initial delay, the first probe races with the start of the process. The
            // kubelet's comes up to a period later, so this one must not count towards a restart.
            ignores_next_failure: !is_readiness && is_new && initial_delay.is_zero(),
        }
    }

    /// Whether a result counts; to be called once for each.
    pub(super) fn counts(&mut self, is_success: bool) -> bool {
        !std::mem::take(&mut self.ignores_next_failure) || is_success
    }

    /// Adds a result; returns it as the verdict if it has reached its threshold.
    pub(super) fn record(&mut self, is_success: bool) -> Option<bool> {
        let (last, count) = self.streak;
        let count = if last == is_success {
            count.saturating_add(1)
        } else {
            1
        };
        self.streak = (is_success, count);
        let threshold = match is_success {
            true => self.success_threshold,
            false => self.failure_threshold,
        };
        (count >= threshold).then_some(is_success)
    }

    /// The time from the start of the last probe to the start of the next.
    pub(super) fn next_delay(&mut self, verdict: Option<bool>) -> Duration {
        if self.streak.0 || verdict == Some(true) {
            self.early_retries = &[];
        }
        let early = self.early_retries.split_off_first();
        early.map_or(self.period, |delay| self.period.min(*delay))
    }
}

#[cfg(test)]
mod tests {
    use client::from_value;
    use serde_json::{Value, json};

    use super::*;

    fn schedule(probe: Value, kind: Kind, age: u64) -> Schedule {
        Schedule::new(&from_value(probe).unwrap(), kind, Duration::from_secs(age))
    }

    #[test]
    fn a_verdict_needs_its_threshold_in_a_row() {
        let probe = json!({ "successThreshold": 2, "failureThreshold": 3 });
        let mut schedule = schedule(probe, Kind::Readiness, 0);
        let verdicts =
            [true, false, true, true, false, false, false].map(|one| schedule.record(one));
        assert_eq!(
            verdicts,
            [None, None, None, Some(true), None, None, Some(false)]
        );
    }

    #[test]
    fn the_initial_delay_counts_from_the_start_of_the_container() {
        let delay =
            |age| schedule(json!({ "initialDelaySeconds": 15 }), Kind::Liveness, age).first_delay;
        assert_eq!([0, 10, 99].map(|age| delay(age).as_secs()), [15, 5, 0]);
    }

    #[test]
    fn only_a_new_container_that_was_never_ready_is_probed_early() {
        let delays = |kind, age, verdict, results: [bool; 4]| {
            let mut schedule = schedule(json!({}), kind, age);
            results.map(|result| {
                schedule.record(result);
                schedule.next_delay(verdict).as_secs()
            })
        };
        assert_eq!(delays(Kind::Readiness, 0, None, [false; 4]), [1, 2, 4, 10]);
        assert_eq!(
            delays(Kind::Readiness, 0, None, [false, true, false, false]),
            [1, 10, 10, 10]
        );
        assert_eq!(delays(Kind::Readiness, 0, Some(true), [false; 4]), [10; 4]);
        assert_eq!(delays(Kind::Readiness, 60, None, [false; 4]), [10; 4]);
        assert_eq!(delays(Kind::Startup, 0, None, [false; 4]), [10; 4]);
    }

    #[test]
    fn a_failure_right_at_the_start_does_not_count_towards_a_restart() {
        let mut immediate = schedule(json!({}), Kind::Liveness, 0);
        assert!(!immediate.counts(false));
        assert!(immediate.counts(false));
        assert!(schedule(json!({}), Kind::Startup, 0).counts(true));
        assert!(schedule(json!({}), Kind::Liveness, 60).counts(false));
        assert!(schedule(json!({ "initialDelaySeconds": 1 }), Kind::Liveness, 0).counts(false));
    }
}
