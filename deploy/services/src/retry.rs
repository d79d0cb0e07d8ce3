//! Retries of the tasks that follow records in the store.

use std::time::Duration;

use client::errors::chain;
use seams::{Backoff, Seams};
use tokio::time::{Instant, sleep};

const BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// Failures are normal during an election; they are logged once they have lasted this long.
const LOG_AFTER: Duration = Duration::from_secs(15);

/// Backs off after failures, and logs those that last.
pub(crate) struct Retry {
    message: &'static str,
    backoff: Backoff,
    /// When the failures began, or were last logged.
    since: Option<Instant>,
}

impl Retry {
    pub(crate) fn new(message: &'static str) -> Retry {
        Retry {
            message,
            backoff: Backoff::new(BACKOFF.0, BACKOFF.1),
            since: None,
        }
    }

    pub(crate) fn reset(&mut self) {
        *self = Retry::new(self.message);
    }

    pub(crate) async fn after(&mut self, error: &anyhow::Error, seams: &Seams) {
        if self.since.get_or_insert_with(Instant::now).elapsed() > LOG_AFTER {
            self.since = Some(Instant::now());
            tracing::warn!(error = chain(error.as_ref()), "{}", self.message);
        }
        sleep(self.backoff.next(&*seams.rng)).await;
    }
}
