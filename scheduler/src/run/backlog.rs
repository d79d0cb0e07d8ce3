//! The evidence that the scheduler keeps up: no active pod waits a minute for its attempt.

use std::time::Duration;

use seams::{Duty, Evidence, Tasks};
use tokio::time::Instant;

use super::TICK;
use crate::queue::Queue;

const WAIT_MAX: Duration = Duration::from_secs(60);
const DUTY: Duty = Duty::new("scheduling", "keep up with the pending pods")
    .every(TICK)
    .tolerance(Duration::ZERO)
    .remedy("look for a slow extender or admission webhook, and for a client that floods the cluster with pods");

/// Follows the pods that were active at one moment, until all of them have had their attempt.
pub(super) struct Backlog {
    evidence: Evidence,
    since: Instant,
    /// The queue's count at that moment.
    arrivals: u64,
}

impl Backlog {
    pub(super) fn declare(tasks: &Tasks, now: Instant) -> Self {
        Self {
            evidence: tasks.declare(DUTY),
            since: now,
            arrivals: 0,
        }
    }

    pub(super) fn check(&mut self, queue: &Queue, now: Instant) {
        if !queue.has_active_since(self.arrivals) {
            (self.since, self.arrivals) = (now, queue.arrivals());
        }
        if now - self.since < WAIT_MAX {
            self.evidence.succeeded();
        } else {
            self.evidence
                .failed("a pod has waited a minute for its attempt");
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::pod;

    #[tokio::test]
    async fn a_pod_that_others_keep_overtaking_is_a_finding() {
        let (tasks, start) = (seams::Seams::real().tasks(), Instant::now());
        let mut backlog = Backlog::declare(&tasks, start);
        let mut queue = Queue::new(start, TICK, TICK);
        let mut is_failing = |queue: &Queue, after: Duration| {
            backlog.check(queue, start + after);
            !tasks.duties().findings().is_empty()
        };
        queue.add(&pod("low", json!({})), start, &|_| None);
        assert!(!is_failing(&queue, Duration::ZERO));
        let high = pod("high", json!({"spec": {"priority": 5}}));
        queue.add(&high, start, &|_| None);
        queue.pop();
        assert!(!is_failing(&queue, WAIT_MAX - TICK));
        assert!(is_failing(&queue, WAIT_MAX));
        queue.pop();
        queue.add(&high, start, &|_| None);
        assert!(!is_failing(&queue, WAIT_MAX + TICK));
    }
}
