//! The duration of the writer's group commits, including the one in progress.

use std::sync::Mutex;
use std::time::Duration;

use seams::lock;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A healthy disk rarely takes longer, even a spinning one.
const SLOW_COMMIT: Duration = Duration::from_millis(90);

#[derive(Default)]
pub(crate) struct Timing {
    state: Mutex<State>,
    pub(super) finished: Notify,
}

#[derive(Default)]
struct State {
    started: Option<Instant>,
    latest: Duration,
    /// The total duration of the commits since the last fast one.
    slow_streak: Duration,
}

impl Timing {
    pub(super) fn start(&self) {
        lock(&self.state).started = Some(Instant::now());
    }

    pub(super) fn finish(&self) {
        let mut state = lock(&self.state);
        state.latest = state
            .started
            .take()
            .map_or(Duration::ZERO, |at| at.elapsed());
        state.slow_streak = match state.latest >= SLOW_COMMIT {
            true => state.slow_streak + state.latest,
            false => Duration::ZERO,
        };
        drop(state);
        self.finished.notify_waiters();
    }

    /// The age of the commit in progress.
    pub(crate) fn busy_for(&self) -> Option<Duration> {
        lock(&self.state).started.map(|at| at.elapsed())
    }

    /// Whether the commit in progress is slow, and much slower than the one before.
    pub(super) fn is_overdue(&self) -> bool {
        self.busy_for() > Some(SLOW_COMMIT.max(self.latest() * 3))
    }

    /// The duration of the latest finished commit.
    pub(crate) fn latest(&self) -> Duration {
        lock(&self.state).latest
    }

    /// The time spent on commits since the last fast one.
    pub(crate) fn slow_for(&self) -> Duration {
        let state = lock(&self.state);
        state.slow_streak + state.started.map_or(Duration::ZERO, |at| at.elapsed())
    }
}
