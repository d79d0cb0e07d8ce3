//! Skips a node's polls while the responses to its Lease renewals show that the polled objects are unchanged.

use std::sync::Mutex;
use std::time::Duration;

use http::HeaderValue;
use seams::lock;
use tokio::time::{Instant, sleep};

/// Two renewals. An older hint is ignored.
const HINT_LIFETIME: Duration = Duration::from_secs(25);
/// A poll this soon after a change is repeated, since the permission to read a new object may follow it.
const SETTLING_TIME: Duration = Duration::from_secs(10);
/// Bounds the delay that a wrong hint causes.
const INTERVALS_MAX: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct Polls(Mutex<Option<Hint>>);

#[derive(Debug)]
struct Hint {
    value: HeaderValue,
    changed: Instant,
    confirmed: Instant,
}

impl Polls {
    /// Records a value of [`api::slack::POLLED_HEADER`].
    pub(super) fn observe(&self, value: &HeaderValue) {
        let now = Instant::now();
        match &mut *lock(&self.0) {
            Some(hint) if hint.value == *value => hint.confirmed = now,
            hint => {
                *hint = Some(Hint {
                    value: value.clone(),
                    changed: now,
                    confirmed: now,
                });
            }
        }
    }

    pub(super) async fn wait(&self, polled: Option<Instant>, interval: Duration) {
        for _ in 0..INTERVALS_MAX {
            sleep(interval).await;
            if !polled.is_some_and(|polled| self.is_unchanged_since(polled)) {
                return;
            }
        }
    }

    fn is_unchanged_since(&self, polled: Instant) -> bool {
        lock(&self.0).as_ref().is_some_and(|hint| {
            hint.changed + SETTLING_TIME <= polled && hint.confirmed.elapsed() < HINT_LIFETIME
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_fresh_and_unchanged_hint_skips_a_poll() {
        const NEVER: u64 = 1000;
        // All times are in seconds. The poll is at 15.
        for (has_succeeded, hints_until, change_at, next_poll) in [
            (true, NEVER, NEVER, 315),
            (false, NEVER, NEVER, 45),
            (true, 0, NEVER, 45),
            (true, 100, NEVER, 135),
            (true, NEVER, 100, 105),
            (true, NEVER, 10, 45),
        ] {
            let polls = Polls::default();
            let start = Instant::now();
            let renewals = async {
                for time in (0..hints_until).step_by(10) {
                    polls.observe(&u64::from(time >= change_at).into());
                    sleep(Duration::from_secs(10)).await;
                }
            };
            let polling = async {
                sleep(Duration::from_secs(15)).await;
                polls
                    .wait(has_succeeded.then(Instant::now), Duration::from_secs(30))
                    .await;
                assert_eq!(start.elapsed().as_secs(), next_poll);
            };
            tokio::join!(renewals, polling);
        }
    }
}
