//! The wall clock of the majority of the voters, for a master whose own is wrong. `clocks` compares them.

use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use seams::{Clock, lock};
use tokio::time::Instant;

use super::clocks::Verdict;
use crate::member::Member;

/// A larger step of the wall clock voids the last comparison. Well below the minute that tokens tolerate.
const STEP_MAX: Duration = Duration::from_secs(10);
/// The same for a comparison that peers rely on. Below the difference at which clocks disagree.
const CONFIRMED_STEP_MAX: Duration = Duration::from_millis(500);

/// What a member knows of its wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockStatus {
    /// No majority contradicts it.
    Trusted,
    /// It has not been compared since the start or since a step. That takes up to two rounds of probes.
    Unverified,
    /// A majority agrees that it is this time instead.
    Outlier(SystemTime),
}

impl Member {
    /// Whether this member's wall clock can be used now.
    pub fn clock_status(&self) -> ClockStatus {
        self.0.majority_clock.status(&*self.seams().clock)
    }
}

#[derive(Default)]
pub(in crate::member) struct MajorityClock(Mutex<Option<Comparison>>);

/// The end of the latest round of probes.
#[derive(Clone, Copy)]
struct Comparison {
    at: Instant,
    own: SystemTime,
    status: ClockStatus,
    is_confirmed: bool,
}

impl Comparison {
    fn has_stepped(&self, clock: &dyn Clock) -> bool {
        self.step(clock) > STEP_MAX
    }

    fn step(&self, clock: &dyn Clock) -> Duration {
        let step = clock
            .wall()
            .duration_since(self.own + (clock.now() - self.at));
        step.unwrap_or_else(|back| back.duration())
    }
}

impl MajorityClock {
    pub(in crate::member) fn record(&self, verdict: Verdict, clock: &dyn Clock) {
        let (at, own, known) = (clock.now(), clock.wall(), self.status(clock));
        let mut latest = lock(&self.0);
        let status = match (verdict, known) {
            // The offsets may have been measured before the step.
            _ if latest.is_some_and(|latest| latest.has_stepped(clock)) => known,
            (Verdict::Unknown, ClockStatus::Outlier(_)) => known,
            (Verdict::Right | Verdict::RightByProxy | Verdict::Unknown, _) => ClockStatus::Trusted,
            (Verdict::Wrong(millis), _) => {
                let offset = Duration::from_millis(millis.unsigned_abs());
                ClockStatus::Outlier(if millis > 0 {
                    own + offset
                } else {
                    own - offset
                })
            }
        };
        let is_steady = latest.is_some_and(|latest| latest.step(clock) <= CONFIRMED_STEP_MAX);
        let is_confirmed = is_steady && verdict == Verdict::Right;
        *latest = Some(Comparison {
            at,
            own,
            status,
            is_confirmed,
        });
    }

    /// Whether a majority agreed with this clock in the latest round, and it has run steadily since the one before.
    pub(in crate::member) fn is_confirmed(&self, clock: &dyn Clock) -> bool {
        lock(&self.0)
            .is_some_and(|latest| latest.is_confirmed && latest.step(clock) <= CONFIRMED_STEP_MAX)
    }

    fn status(&self, clock: &dyn Clock) -> ClockStatus {
        let Some(latest) = *lock(&self.0) else {
            return ClockStatus::Unverified;
        };
        match latest.status {
            ClockStatus::Outlier(time) => ClockStatus::Outlier(time + (clock.now() - latest.at)),
            _ if latest.has_stepped(clock) => ClockStatus::Unverified,
            status => status,
        }
    }
}
