//! Time slices, in which the namespaces' work is done.

use std::time::Duration;

/// Long enough for a burst of ordinary changes, and short beside the start of a pod.
pub(super) const TURN: Duration = Duration::from_millis(10);

/// The time since some fixed moment.
pub(super) type Stopwatch<'s> = &'s dyn Fn() -> Duration;

/// One time slice. It begins with its first step, so every turn makes progress.
pub(super) struct Turn<'s> {
    stopwatch: Stopwatch<'s>,
    end: Option<Duration>,
}

impl<'s> Turn<'s> {
    pub(super) fn new(stopwatch: Stopwatch<'s>) -> Self {
        Self {
            stopwatch,
            end: None,
        }
    }

    /// Whether another step may begin. A step reads one policy, or updates one set.
    pub(super) fn has_time(&mut self) -> bool {
        let now = (self.stopwatch)();
        now < *self.end.get_or_insert(now + TURN)
    }
}
