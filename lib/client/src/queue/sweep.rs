//! Feeds a queue's sweep lane a few keys at a time, within a CPU budget that all queues share.

use std::collections::{BTreeSet, VecDeque};
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use super::{AnyKey, Inner, Lane, Processing, Queue};
use crate::informer::Replay;

/// The keys that are added before the lane has to drain: enough to occupy a controller's workers.
const BATCH: usize = 8;
/// All sweeps together take one part in this many of a core.
const CORE_PARTS: u32 = 5;
/// Smaller costs add up before a pause, since timers count milliseconds.
const COST_MIN: Duration = Duration::from_millis(1);
/// A stall of the process looks like a cost, and must not be multiplied.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// A fifth of a core, in equal shares for the running sweeps. None waits for another.
#[derive(Clone, Default)]
pub struct SweepBudget {
    sweeps: Arc<AtomicU32>,
}

/// One running sweep's part of the budget.
struct Share<'a>(&'a SweepBudget);

impl SweepBudget {
    fn share(&self) -> Share<'_> {
        self.sweeps.fetch_add(1, Relaxed);
        Share(self)
    }
}

impl Share<'_> {
    fn pause_after(&self, cost: Duration) -> Duration {
        let parts = CORE_PARTS * self.0.sweeps.load(Relaxed);
        PAUSE_MAX.min(cost * (parts - 1))
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.0.sweeps.fetch_sub(1, Relaxed);
    }
}

impl<K: Clone + Ord + Send + Sync + 'static> Queue<K> {
    /// Makes subscriptions take constant time: [`crate::Informer::enqueue`] leaves existing objects to [`Self::replay`].
    #[must_use]
    pub fn with_deferred_replay(self) -> Self {
        self.inner.state().replays = Some(Vec::new());
        self.inner.state().visited = Some(BTreeSet::new());
        self
    }

    /// Sweeps the `urgent` keys and the recent changes at full speed, then all objects within the budget.
    ///
    /// It skips each key that a worker has taken before, so workers must start only once the informers have synced.
    pub async fn replay(&self, urgent: Vec<K>, budget: &SweepBudget) {
        let all = self.inner.state().replays.take().unwrap_or_default();
        let mut recent = Vec::new();
        for replay in &all {
            recent.push(replay.recent().await);
        }
        self.feed(urgent, None).await;
        self.inner.run(recent.into(), None).await;
        self.inner.run(all.into(), Some(&budget.share())).await;
        self.inner.state().visited = None;
    }

    /// Sweeps keys within the budget. A queue runs one sweep or replay at a time.
    pub async fn sweep(&self, keys: Vec<K>, budget: &SweepBudget) {
        self.feed(keys, Some(&budget.share())).await;
    }

    /// Awaits the work on a key. If a sweep added the key, the time spent polling counts against the budget; waiting is free.
    pub async fn metered<F: Future + Unpin>(&self, key: &K, mut work: F) -> F::Output {
        if !self.inner.is_swept(key) {
            return work.await;
        }
        poll_fn(|context| self.inner.charged(|| Pin::new(&mut work).poll(context))).await
    }

    /// A handle that adds to the sweep lane.
    pub(crate) fn sweep_lane(&self) -> Self {
        Self {
            inner: self.inner.clone(),
            lane: Lane::Sweep,
            key: PhantomData,
        }
    }

    /// Keeps a replay for later. False if this queue does not defer replays, or has begun them.
    pub(crate) fn defer(&self, replay: impl FnOnce() -> Replay) -> bool {
        let mut state = self.inner.state();
        let replays = state.replays.as_mut();
        replays.map(|all| all.push(replay())).is_some()
    }

    async fn feed(&self, keys: Vec<K>, share: Option<&Share<'_>>) {
        for batch in keys.chunks(BATCH) {
            for key in batch {
                self.inner.add_to_sweep(Arc::new(key.clone()));
            }
            self.inner.pause(share).await;
        }
    }
}

impl Inner {
    /// Advances replays in turn, so that a small informer does not wait for a large one.
    async fn run(&self, mut replays: VecDeque<Replay>, share: Option<&Share<'_>>) {
        let is_full = || self.state().sweep.len() >= BATCH;
        self.state().sweep_cost = Duration::ZERO;
        while let Some(mut replay) = replays.pop_front() {
            if self.charged(|| replay.step(&is_full)) {
                replays.push_back(replay);
            }
            self.pause(share).await;
        }
    }

    /// Waits until the lane is empty and the budget allows more.
    async fn pause(&self, share: Option<&Share<'_>>) {
        while !self.state().sweep.is_empty() {
            self.sweep_drained.notified().await;
        }
        let cost = self.state().sweep_cost;
        if cost < COST_MIN {
            return tokio::task::coop::consume_budget().await;
        }
        self.state().sweep_cost = Duration::ZERO;
        match share {
            Some(share) => sleep(share.pause_after(cost)).await,
            None => yield_now().await,
        }
    }

    fn is_swept(&self, key: &dyn AnyKey) -> bool {
        matches!(
            self.state().processing.get(key),
            Some(Processing {
                lane: Lane::Sweep,
                ..
            })
        )
    }

    fn charged<T>(&self, work: impl FnOnce() -> T) -> T {
        let start = Instant::now();
        let result = work();
        self.state().sweep_cost += start.elapsed();
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_sweeps_share_a_fifth_of_a_core() {
        let budget = SweepBudget::default();
        let first = budget.share();
        let second = budget.share();
        assert_eq!(first.pause_after(COST_MIN), 9 * COST_MIN);
        drop(second);
        assert_eq!(first.pause_after(COST_MIN), 4 * COST_MIN);
        assert_eq!(first.pause_after(Duration::from_secs(60)), PAUSE_MAX);
    }
}
