//! The latency metrics of admission steps and plugins.

use std::sync::OnceLock;
use std::time::Duration;

use seams::metrics::Histogram;
use tokio::time::Instant;

use super::{Attempt, Plugin};

/// The steps of admission.
#[derive(Clone, Copy)]
pub(super) enum Step {
    Admit,
    Validate,
}

/// How long a plugin took, or all of them: by step, operation and outcome. Every write asks for some
/// forty of these, which is why they are not looked up by name.
#[derive(Default)]
pub(super) struct Times([[[OnceLock<Histogram>; 2]; 4]; 2]);

impl Times {
    /// Counts one time. All plugins together have no name.
    fn count(
        &self,
        attempt: &Attempt<'_>,
        plugin: Option<&dyn Plugin>,
        step: Step,
        took: Duration,
        is_rejected: bool,
    ) {
        let series = &self.0[step as usize][attempt.operation as usize][usize::from(is_rejected)];
        let series = series.get_or_init(|| {
            let operation = attempt.operation.name();
            let step = match step {
                Step::Admit => "admit",
                Step::Validate => "validate",
            };
            let rejected = if is_rejected { "true" } else { "false" };
            let metrics = &attempt.server.metrics;
            match plugin.map(|plugin| plugin.name()) {
                None => metrics.admission_steps.of(&[step, operation, rejected]),
                Some(name) => metrics
                    .admission_plugins
                    .of(&[name, step, operation, rejected]),
            }
        });
        series.observe(took.as_secs_f64());
    }
}

/// Measures one step of an attempt: each plugin, and all of them together.
pub(super) struct Stopwatch {
    step: Step,
    started: Instant,
    /// When the last plugin was done.
    last: Instant,
}

impl Stopwatch {
    pub(super) fn start(attempt: &Attempt<'_>, step: Step) -> Self {
        let now = attempt.server.seams.clock.now();
        Self {
            step,
            started: now,
            last: now,
        }
    }

    /// A plugin is done.
    pub(super) fn lap(
        &mut self,
        attempt: &Attempt<'_>,
        plugin: &dyn Plugin,
        times: &Times,
        rejects: bool,
    ) {
        let now = attempt.server.seams.clock.now();
        times.count(attempt, Some(plugin), self.step, now - self.last, rejects);
        self.last = now;
    }

    /// All are done.
    pub(super) fn stop(self, attempt: &Attempt<'_>, times: &Times, rejects: bool) {
        let took = self.last - self.started;
        times.count(attempt, None, self.step, took, rejects);
    }
}
