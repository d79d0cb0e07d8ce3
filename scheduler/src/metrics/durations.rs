//! How long the steps of attempts take.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use seams::Clock;
use seams::metrics::Histogram;
use tokio::time::Instant;

use crate::framework::{Code, Point};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct Step {
    extension_point: &'static str,
    status: &'static str,
    profile: String,
}

/// The durations of steps, all plugins of a step together. Cloning shares them.
#[derive(Debug, Clone)]
pub(crate) struct Durations(Family<Step, Histogram, fn() -> Histogram>);

impl Default for Durations {
    fn default() -> Self {
        // 0.1 ms to 0.2 s.
        let buckets = || Histogram::exponential(0.0001, 12);
        Durations(Family::new_with_constructor(buckets))
    }
}

impl Durations {
    /// The metric, to be registered.
    pub(super) fn family(&self) -> Family<Step, Histogram, fn() -> Histogram> {
        self.0.clone()
    }
}

/// A stopwatch for steps that follow each other: one look at the clock per step.
pub(crate) struct Laps<'l> {
    durations: &'l Durations,
    clock: &'l dyn Clock,
    profile: &'l str,
    last: Instant,
}

impl<'l> Laps<'l> {
    /// The first step begins now.
    pub(crate) fn start(durations: &'l Durations, clock: &'l dyn Clock, profile: &'l str) -> Self {
        Laps::since(clock.now(), durations, clock, profile)
    }

    /// The first step began a moment ago.
    pub(crate) fn since(
        began: Instant,
        durations: &'l Durations,
        clock: &'l dyn Clock,
        profile: &'l str,
    ) -> Self {
        Laps {
            durations,
            clock,
            profile,
            last: began,
        }
    }

    /// A step is over, and the next one begins.
    pub(crate) fn over(&mut self, point: Point, code: Code) {
        let now = self.clock.now();
        let took = now - std::mem::replace(&mut self.last, now);
        let step = Step {
            extension_point: point.name(),
            status: code.name(),
            profile: self.profile.to_string(),
        };
        let histogram = self.durations.0.get_or_create(&step);
        histogram.observe(took.as_secs_f64());
    }
}
