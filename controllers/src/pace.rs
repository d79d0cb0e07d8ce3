//! Batches the changes of an object with many pods.
//!
//! A sync reads all of its pods, and the EndpointSlices that it writes go to every node. Without pauses, a rollout costs the
//! square of its size. The first change after a quiet period is still synced at once.

use std::collections::{HashMap, HashSet};
use std::sync::Mutex;
use std::time::Duration;

use client::Key;
use seams::lock;
use tokio::time::Instant;

/// Objects with up to this many pods are never delayed.
const FEW_PODS: usize = 50;
const PAUSE_PER_POD: Duration = Duration::from_millis(5);
/// kube-proxy's default `minSyncPeriod`.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The pauses between the syncs of each key.
#[derive(Default)]
pub(crate) struct Pace {
    ends: Mutex<HashMap<Key, Instant>>,
    expedited: Mutex<HashSet<Key>>,
}

impl Pace {
    /// The time by which to defer a sync that is about to begin.
    pub(crate) fn remaining(&self, key: &Key) -> Option<Duration> {
        if lock(&self.expedited).remove(key) {
            lock(&self.ends).remove(key);
        }
        let end = *lock(&self.ends).get(key)?;
        Some(end - Instant::now()).filter(|rest| !rest.is_zero())
    }

    /// Ends the pause before a key's next sync, even if a running sync has yet to start it. The caller enqueues the key.
    pub(crate) fn expedite(&self, key: &Key) {
        lock(&self.expedited).insert(key.clone());
    }

    /// Starts the pause for a sync that has read this many pods.
    pub(crate) fn record(&self, key: &Key, pods: usize) {
        if pods > FEW_PODS {
            let excess = u32::try_from(pods - FEW_PODS).unwrap_or(u32::MAX);
            let (now, mut ends) = (Instant::now(), lock(&self.ends));
            ends.retain(|_, end| *end > now);
            ends.insert(key.clone(), now + PAUSE_MAX.min(PAUSE_PER_POD * excess));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_grows_with_the_pods_and_ends() {
        let (pace, key) = (Pace::default(), Key::new("n", "a"));
        for (pods, millis) in [(50, None), (70, Some(100)), (usize::MAX, Some(1000))] {
            pace.record(&key, pods);
            let pause = millis.map(Duration::from_millis);
            assert_eq!(pace.remaining(&key), pause);
            assert_eq!(pace.remaining(&Key::new("n", "b")), None);
            tokio::time::advance(pause.unwrap_or_default()).await;
            assert_eq!(pace.remaining(&key), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_expedited_key_skips_one_pause() {
        let (pace, key) = (Pace::default(), Key::new("n", "a"));
        pace.expedite(&key);
        pace.record(&key, 1000);
        assert_eq!(pace.remaining(&key), None);
        pace.record(&key, 1000);
        assert_eq!(pace.remaining(&key), Some(PAUSE_MAX));
    }
}
