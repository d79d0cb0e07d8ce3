//! Detects a loop that has stopped turning.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use seams::lock;
use tokio::time::Instant;

/// The time of a loop's last pass. Clones share it.
#[derive(Debug, Clone)]
pub struct Progress {
    last: Arc<Mutex<Option<Instant>>>,
    threshold: Duration,
}

impl Progress {
    /// The loop is stalled after `threshold` without a pass.
    pub fn new(threshold: Duration) -> Self {
        Self {
            last: Arc::default(),
            threshold,
        }
    }

    /// Notes a pass.
    pub fn record(&self) {
        *lock(&self.last) = Some(Instant::now());
    }

    /// False before the first pass: the loop may be waiting for the container runtime.
    pub fn is_stalled(&self) -> bool {
        lock(&self.last).is_some_and(|last| last.elapsed() > self.threshold)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_loop_that_has_started_can_stall() {
        let progress = Progress::new(Duration::from_secs(2));
        for (seconds, is_stalled) in [(3, false), (3, true), (1, false)] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            assert_eq!(progress.is_stalled(), is_stalled);
            progress.record();
        }
    }
}
