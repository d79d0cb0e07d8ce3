//! Samples how long one log index takes to catch up with another.

use std::time::Duration;

use tokio::time::Instant;

/// The index that is awaited, and since when.
#[derive(Default)]
pub(super) struct Backlog(Option<(u64, Instant)>);

impl Backlog {
    /// For how long `reached` has been short of an earlier `target`.
    pub(super) fn age(&mut self, reached: u64, target: u64, now: Instant) -> Duration {
        self.0
            .take_if(|(awaited, _)| reached >= target.min(*awaited));
        if reached < target {
            self.0.get_or_insert((target, now));
        }
        self.0.map_or(Duration::ZERO, |(_, since)| now - since)
    }

    /// For how long `reached` has stood still short of `target`.
    pub(super) fn stall(&mut self, reached: u64, target: u64, now: Instant) -> Duration {
        self.age(reached, target.min(reached + 1), now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_backlog_ages_until_its_first_target_is_reached() {
        let (mut backlog, start) = (Backlog::default(), Instant::now());
        let steps = [
            (5, 5, 0),
            (5, 8, 0),
            (7, 20, 1),
            (8, 30, 0),
            (9, 30, 1),
            (9, 9, 0),
        ];
        for (step, (reached, target, age)) in (0..).zip(steps) {
            assert_eq!(
                backlog.age(reached, target, start + SECOND * step),
                SECOND * age
            );
        }
    }
}
