//! The pull back-off per pod and image: 10 s, doubling to 5 min.

use std::collections::BTreeMap;
use std::time::Duration;

use seams::Backoff;
use tokio::time::Instant;

const INITIAL_DELAY: Duration = Duration::from_secs(10);
const DELAY: Backoff = Backoff::new(INITIAL_DELAY, Duration::from_secs(300));

struct Failure {
    at: Instant,
    delay: Duration,
    cause: String,
}

/// The last failed pulls, by pod UID and image.
#[derive(Default)]
pub(super) struct PullBackoff(BTreeMap<String, BTreeMap<String, Failure>>);

impl PullBackoff {
    /// The time until the next pull is allowed, and the cause of the last failure.
    pub(super) fn remaining(
        &self,
        uid: &str,
        image: &str,
        now: Instant,
    ) -> Option<(Duration, String)> {
        let failure = self.0.get(uid)?.get(image)?;
        let remaining = (failure.at + failure.delay).saturating_duration_since(now);
        (!remaining.is_zero()).then(|| (remaining, failure.cause.clone()))
    }

    pub(super) fn fail(&mut self, uid: &str, image: &str, cause: String, at: Instant) {
        let failures = self.0.entry(uid.into()).or_default();
        let last = failures.get(image);
        let delay = last.map_or(INITIAL_DELAY, |last| DELAY.after(last.delay));
        failures.insert(image.into(), Failure { at, delay, cause });
    }

    pub(super) fn reset(&mut self, uid: &str, image: &str) {
        if let Some(failures) = self.0.get_mut(uid) {
            failures.remove(image);
        }
    }

    pub(super) fn forget(&mut self, uid: &str) {
        self.0.remove(uid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_cap_for_one_pod_and_image() {
        let (mut backoff, mut now) = (PullBackoff::default(), Instant::now());
        for seconds in [10, 20, 40, 80, 160, 300, 300] {
            let delay = Duration::from_secs(seconds);
            backoff.fail("pod", "x", "denied".into(), now);
            assert_eq!(
                backoff.remaining("pod", "x", now),
                Some((delay, "denied".into()))
            );
            assert_eq!(backoff.remaining("pod", "y", now), None);
            assert_eq!(backoff.remaining("other", "x", now), None);
            now += delay;
            assert_eq!(backoff.remaining("pod", "x", now), None);
        }
        backoff.reset("pod", "x");
        backoff.fail("pod", "x", "denied".into(), now);
        assert_eq!(backoff.remaining("pod", "x", now).unwrap().0, INITIAL_DELAY);
        backoff.forget("pod");
        assert_eq!(backoff.remaining("pod", "x", now), None);
    }
}
