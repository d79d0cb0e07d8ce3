//! Waits that every candidate observes, so that a new leader continues them instead of starting anew.
//!
//! A wait is dated when this process first sees it, on the monotonic clock, so it is never too long. The controllers
//! decide what follows from it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::{Queue, Subscription, SweepBudget};
use k8s_openapi::api::coordination::v1::Lease;
use seams::{Clock, Duty, lock};
use tokio::time::Instant;

use crate::context::Context;

/// Twice the default duration of a leader's Lease, so that a slow takeover is no interruption.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Since when this process has followed the cluster, as renewals of any Leases show. During an interruption, a wait
/// may have ended and begun again unseen.
pub(crate) struct Continuity {
    /// The first and the latest change of a Lease since the last interruption.
    span: Arc<Mutex<(Instant, Instant)>>,
    clock: Arc<dyn Clock>,
    _subscription: Subscription,
}

impl Continuity {
    pub(crate) fn shared(context: &Context) -> Arc<Self> {
        context.retained.get_or_init(|| {
            let clock = context.seams.clock.clone();
            let span = Arc::new(Mutex::new((clock.now(), clock.now())));
            // Through another handle, since no controller has to wait for it.
            let leases = context.informers.handle().of::<Lease>();
            Self {
                span: span.clone(),
                clock: clock.clone(),
                _subscription: leases.on_change(move |_, _| {
                    let (now, (first, latest)) = (clock.now(), &mut *lock(&span));
                    if now - *latest > SILENCE_MAX {
                        *first = now;
                    }
                    *latest = now;
                }),
            }
        })
    }

    /// The part of the time since `start` that was observed up to now without interruption.
    pub(crate) fn observed_since(&self, start: Instant) -> Duration {
        let (now, (first, latest)) = (self.clock.now(), *lock(&self.span));
        match now - latest > SILENCE_MAX {
            true => Duration::ZERO,
            false => now - start.max(first),
        }
    }
}

/// The waits of one controller. Each belongs to a key and a node.
pub(crate) trait Source: Send + Sync + 'static {
    type Key: Clone + Ord + Send + Sync + 'static;
    /// The name of its queue and task.
    const NAME: &'static str;

    /// Enqueues a key whenever its waits may have changed.
    fn subscribe(&self, queue: &Queue<Self::Key>) -> Vec<Subscription>;

    /// The nodes that a key is waiting for now.
    fn waiting(&self, key: &Self::Key) -> Vec<String>;
}

type Starts<K> = Mutex<BTreeMap<K, BTreeMap<String, Instant>>>;

/// The running waits of a [`Source`].
pub(crate) struct Waits<S: Source> {
    starts: Arc<Starts<S::Key>>,
    continuity: Arc<Continuity>,
}

impl<S: Source> Waits<S> {
    /// The observer of this process. The source's informers must be those of the context.
    pub(crate) fn shared(context: &Context, source: S) -> Arc<Self> {
        let continuity = Continuity::shared(context);
        context.retained.get_or_init(|| {
            let waits = Self {
                starts: Arc::default(),
                continuity,
            };
            let (starts, source) = (waits.starts.clone(), Arc::new(source));
            let (informers, seams) = (context.informers.clone(), context.seams.clone());
            let budget = context.sweep_budget.clone();
            let duty = Duty::new(S::NAME, "time the waits for nodes");
            context.retained.tasks.keep(duty, move |_, evidence| {
                let (starts, source) = (starts.clone(), source.clone());
                let (informers, seams) = (informers.clone(), seams.clone());
                let budget = budget.clone();
                async move {
                    informers.synced().await;
                    let queue = Queue::new(S::NAME, seams.rng).with_deferred_replay();
                    let observing = Observer(&starts).run(&*source, &queue, &budget, &*seams.clock);
                    evidence.each_poll(observing).await;
                }
            });
            waits
        })
    }

    /// How long a key has been waiting for each node.
    pub(crate) fn elapsed(&self, key: &S::Key) -> BTreeMap<String, Duration> {
        let starts = lock(&self.starts).get(key).cloned().unwrap_or_default();
        let elapsed = |(node, start)| (node, self.continuity.observed_since(start));
        starts.into_iter().map(elapsed).collect()
    }
}

/// Forgets all waits when it is dropped, as by a panic: their ends would go unseen.
struct Observer<'a, K>(&'a Starts<K>);

impl<K: Clone + Ord + Send + Sync + 'static> Observer<'_, K> {
    async fn run(
        self,
        source: &impl Source<Key = K>,
        queue: &Queue<K>,
        budget: &SweepBudget,
        clock: &dyn Clock,
    ) {
        let _subscriptions = source.subscribe(queue);
        let observing = async {
            while let Some(key) = queue.next().await {
                self.record(&key, source.waiting(&key), clock.now());
                queue.done(&key);
                tokio::task::yield_now().await;
            }
        };
        tokio::join!(queue.replay(Vec::new(), budget), observing);
    }

    fn record(&self, key: &K, nodes: Vec<String>, now: Instant) {
        let mut starts = lock(self.0);
        let known = starts.remove(key).unwrap_or_default();
        for node in nodes {
            let start = known.get(&node).copied().unwrap_or(now);
            starts.entry(key.clone()).or_default().insert(node, start);
        }
    }
}

impl<K> Drop for Observer<'_, K> {
    fn drop(&mut self) {
        lock(self.0).clear();
    }
}
