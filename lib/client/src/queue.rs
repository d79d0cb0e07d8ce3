//! The queue between informers and workers, with the properties of client-go's workqueue:
//!
//! - a key that waits is not added a second time;
//! - no two workers have one key at a time: one that is added while a worker has it comes again once
//!   the worker is done;
//! - the keys of a namespace come in the order in which they were added;
//! - a key may come later, and after failures ever later: each waits 5 ms, doubled with every failure
//!   up to 1000 s (or as its owner wants it), and all failures of a namespace pass a bucket of 100 that
//!   refills by 10 a second.
//!
//! Beyond client-go, namespaces share the workers' time ([`Queue::shared_by`]). A second lane holds the keys of a `sweep` over
//! unchanged objects. Changes overtake them, but cannot starve them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use seams::{Backoff, Rng, lock};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use self::any_key::{AnyKey, downcast};
pub use self::fair::FairQueue;
pub use self::sweep::SweepBudget;
use crate::informer::Replay;
use crate::metrics::{QueueSeries, Ticket, metrics};

mod any_key;
mod causes;
mod fair;
mod sweep;

/// The first wait after a failure, and the longest.
pub const FAILURE_WAIT: (Duration, Duration) =
    (Duration::from_millis(5), Duration::from_secs(1000));
/// Delays come from specs, and `Instant` overflows. No process runs for ten years.
const DELAY_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// The retries of one namespace, as upstream's default controller rate limiter allows for all.
const BUCKET: u32 = 100;
const TOKEN_INTERVAL: Duration = Duration::from_millis(100);
/// After this many changes in a row, a waiting sweep gets a turn.
const OVERTAKES_MAX: u32 = 4;
/// A shorter delay batches or retries work, which stays in its trace. A longer one is a timer.
const TRACED_DELAY_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
enum Lane {
    Changes,
    Sweep,
}

/// The order within a namespace: expedited keys first, then by arrival.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Expedited(u64),
    Normal(u64),
}

/// A key that wants to be worked on.
struct Dirty {
    since: Instant,
    place: Place,
    is_expedited: bool,
}

#[derive(Clone, Copy)]
enum Place {
    Ready(Rank),
    Sweep(u64),
    /// A worker still has the key.
    Held,
}

/// A key that a worker has.
struct Processing {
    ticket: Ticket,
    since: Instant,
    lane: Lane,
    is_expedited: bool,
}

type NamespaceOf = Box<dyn Fn(&dyn AnyKey) -> &str + Send + Sync>;

/// Keys that want to be worked on. Clones are the same queue.
pub struct Queue<K> {
    inner: Arc<Inner>,
    /// Where this handle adds keys.
    lane: Lane,
    key: PhantomData<fn(K) -> K>,
}

impl<K> Clone for Queue<K> {
    fn clone(&self) -> Self {
        Self {
            inner: self.inner.clone(),
            lane: self.lane,
            key: PhantomData,
        }
    }
}

impl<K: Clone + Ord + Send + Sync + 'static> Queue<K> {
    /// An empty queue. Metrics have its name.
    pub fn new(name: &str, rng: Arc<dyn Rng>) -> Self {
        Self::with_wait(name, rng, FAILURE_WAIT)
    }

    /// The same with another first and longest wait after failures.
    pub fn with_wait(name: &str, rng: Arc<dyn Rng>, failure_wait: (Duration, Duration)) -> Self {
        Self {
            inner: Arc::new(Inner::new(name, rng, failure_wait)),
            lane: Lane::Changes,
            key: PhantomData,
        }
    }

    /// Shares the workers' time between the namespaces of keys. It must be set once, before any key is added.
    #[must_use]
    pub fn shared_by(self, namespace: fn(&K) -> &str) -> Self {
        let erased: NamespaceOf = Box::new(move |key| namespace(downcast(key)));
        self.inner.namespace.get_or_init(|| erased);
        self
    }

    /// While this many keys are being worked on, further workers only serve namespaces that have no worker.
    pub fn reserve_workers_beyond(&self, workers: usize) {
        self.inner.state().unreserved = workers;
    }

    /// Adds a key ahead of the others of its namespace, which then waits for at most one turn of each other namespace.
    /// A replay adds it as any other.
    pub fn expedite(&self, key: K) {
        match self.lane {
            Lane::Changes => self.inner.add(Arc::new(key), true),
            Lane::Sweep => self.add(key),
        }
    }

    /// Whether a key that a worker has was [expedited](Self::expedite) before it was taken.
    pub fn is_expedited(&self, key: &K) -> bool {
        let state = self.inner.state();
        let taken = state.processing.get::<dyn AnyKey>(key);
        taken.is_some_and(|taken| taken.is_expedited)
    }

    /// Adds a key, unless it waits already.
    pub fn add(&self, key: K) {
        self.add_after(key, Duration::ZERO);
    }

    /// Adds a key after a while; the earliest of several times counts. A replay has its own pace, and ignores the delay.
    pub fn add_after(&self, key: K, delay: Duration) {
        match self.lane {
            Lane::Changes => self.inner.add_after(Arc::new(key), delay),
            Lane::Sweep => self.inner.add_to_sweep(Arc::new(key)),
        }
    }

    /// Adds a key that failed, after a while that grows with its failures.
    pub fn retry(&self, key: K) {
        self.inner.retry(Arc::new(key));
    }

    /// Adds the keys that workers have now, which a [sweep](Self::sweep) would skip.
    pub fn repeat_running(&self) {
        let running = Vec::from_iter(self.inner.state().processing.keys().cloned());
        for key in running {
            self.inner.add(key, false);
        }
    }

    /// A key failed no more: its next failure is its first.
    pub fn forget(&self, key: &K) {
        self.inner.state().failures.remove::<dyn AnyKey>(key);
    }

    /// How often a key failed since it was last forgotten.
    pub fn failures(&self, key: &K) -> u32 {
        let state = self.inner.state();
        *state.failures.get::<dyn AnyKey>(key).unwrap_or(&0)
    }

    /// The next key, once there is one; none after the queue was closed. Whoever gets one says when it is
    /// [done](Self::done).
    pub async fn next(&self) -> Option<K> {
        let key = self.inner.next().await?;
        Some(downcast::<K>(&*key).clone())
    }

    /// The worker that had a key is done with it.
    pub fn done(&self, key: &K) {
        self.inner.done(key);
    }

    /// Ends the queue: whoever waits gets nothing, and nothing is added any more.
    pub fn close(&self) {
        self.inner.close();
    }

    /// How many keys can be taken now.
    pub fn len(&self) -> usize {
        let state = self.inner.state();
        state.ready.len() + state.sweep.len()
    }

    /// For how long the oldest key could have been taken. It visits all keys that are ready.
    pub fn longest_wait(&self) -> Duration {
        let state = self.inner.state();
        let ready = state.dirty.values();
        let ready = ready.filter(|dirty| !matches!(dirty.place, Place::Held));
        let ready = ready.map(|dirty| dirty.since);
        // Only a free worker moves a key that is due to the others.
        let due = state.later.keys().next().map(|(at, _)| *at);
        let since = ready.chain(due).min();
        since.map(|since| since.elapsed()).unwrap_or_default()
    }

    /// No key can be taken now.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

struct Inner {
    rng: Arc<dyn Rng>,
    failure_wait: (Duration, Duration),
    /// Without it, all keys are of one namespace.
    namespace: OnceLock<NamespaceOf>,
    state: Mutex<State>,
    /// A key can be taken, or one comes earlier than those who wait know.
    wake: Notify,
    sweep_drained: Notify,
    series: QueueSeries,
}

struct State {
    /// Those that can be taken; all of them are in `dirty`.
    ready: FairQueue<Rank, Arc<dyn AnyKey>>,
    /// The number of workers that any namespace may have.
    unreserved: usize,
    /// The same for the sweep lane, by number.
    sweep: BTreeMap<u64, Arc<dyn AnyKey>>,
    /// The changes that were taken in a row while the sweep waited.
    overtakes: u32,
    /// The time that the sweep has used since its last pause.
    sweep_cost: Duration,
    /// Set while replays are deferred.
    replays: Option<Vec<Replay>>,
    /// The keys that workers have taken, until the replays end.
    visited: Option<BTreeSet<Arc<dyn AnyKey>>>,
    dirty: BTreeMap<Arc<dyn AnyKey>, Dirty>,
    processing: BTreeMap<Arc<dyn AnyKey>, Processing>,
    /// Those that come later, by time; the number keeps equal times apart.
    later: BTreeMap<(Instant, u64), Arc<dyn AnyKey>>,
    later_at: BTreeMap<Arc<dyn AnyKey>, (Instant, u64)>,
    number: u64,
    failures: BTreeMap<Arc<dyn AnyKey>, u32>,
    /// The sampled spans that added keys.
    causes: BTreeMap<Arc<dyn AnyKey>, Vec<spans::Context>>,
    /// When the bucket of each namespace is full again.
    buckets: BTreeMap<String, Instant>,
    is_closed: bool,
}

impl Inner {
    fn new(name: &str, rng: Arc<dyn Rng>, failure_wait: (Duration, Duration)) -> Self {
        let state = State {
            ready: FairQueue::default(),
            unreserved: usize::MAX,
            sweep: BTreeMap::new(),
            overtakes: 0,
            sweep_cost: Duration::ZERO,
            replays: None,
            visited: None,
            dirty: BTreeMap::new(),
            processing: BTreeMap::new(),
            later: BTreeMap::new(),
            later_at: BTreeMap::new(),
            number: 0,
            failures: BTreeMap::new(),
            causes: BTreeMap::new(),
            buckets: BTreeMap::new(),
            is_closed: false,
        };
        Self {
            rng,
            failure_wait,
            namespace: OnceLock::new(),
            state: Mutex::new(state),
            wake: Notify::new(),
            sweep_drained: Notify::new(),
            series: metrics().queue(name),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    fn namespace<'k>(&self, key: &'k dyn AnyKey) -> &'k str {
        self.namespace.get().map_or("", |namespace| namespace(key))
    }

    fn add(&self, key: Arc<dyn AnyKey>, is_expedited: bool) {
        let mut state = self.state();
        state.note_cause(&key);
        if self.make_ready(&mut state, key, is_expedited, Instant::now()) {
            self.wake.notify_one();
        }
    }

    fn add_to_sweep(&self, key: Arc<dyn AnyKey>) {
        let state = &mut *self.state();
        let is_covered = state.visited.as_ref().is_some_and(|all| all.contains(&key))
            || state.dirty.contains_key(&key)
            || state.processing.contains_key(&key);
        if !is_covered || state.dirty.contains_key(&key) {
            state.note_cause(&key);
        }
        if is_covered || state.is_closed {
            return;
        }
        self.series.added();
        state.number += 1;
        state.sweep.insert(state.number, key.clone());
        let dirty = Dirty {
            since: Instant::now(),
            place: Place::Sweep(state.number),
            is_expedited: false,
        };
        state.dirty.insert(key, dirty);
        self.wake.notify_one();
    }

    fn remove_from_sweep(&self, state: &mut State, number: u64) -> Option<Arc<dyn AnyKey>> {
        let key = state.sweep.remove(&number);
        if state.sweep.is_empty() {
            self.sweep_drained.notify_one();
        }
        key
    }

    fn pop(&self, state: &mut State) -> Option<(Arc<dyn AnyKey>, Lane)> {
        let is_reserved = state.processing.len() >= state.unreserved;
        let is_eligible = |namespace: &str| {
            let mut taken = state.processing.keys();
            !is_reserved || taken.all(|key| self.namespace(&**key) != namespace)
        };
        let swept = state.sweep.first_key_value();
        let swept = swept.filter(|(_, key)| is_eligible(self.namespace(&***key)));
        let swept = swept.map(|(number, _)| *number);
        let is_sweeps_turn = swept.is_some() && state.overtakes >= OVERTAKES_MAX;
        if !is_sweeps_turn && let Some(key) = state.ready.pop(is_eligible) {
            state.overtakes = state
                .overtakes
                .saturating_add(u32::from(!state.sweep.is_empty()));
            return Some((key, Lane::Changes));
        }
        let key = self.remove_from_sweep(state, swept?)?;
        state.overtakes = 0;
        Some((key, Lane::Sweep))
    }

    fn add_after(&self, key: Arc<dyn AnyKey>, delay: Duration) {
        if delay.is_zero() {
            return self.add(key, false);
        }
        let mut state = self.state();
        if state.is_closed {
            return;
        }
        if delay <= TRACED_DELAY_MAX {
            state.note_cause(&key);
        }
        let at = Instant::now() + delay.min(DELAY_MAX);
        if let Some(known) = state.later_at.get(&key).copied() {
            if known.0 <= at {
                return;
            }
            state.later.remove(&known);
        }
        state.number += 1;
        let place = (at, state.number);
        state.later.insert(place, key.clone());
        state.later_at.insert(key, place);
        self.wake.notify_one();
    }

    fn retry(&self, key: Arc<dyn AnyKey>) {
        let delay = {
            let (first, longest) = self.failure_wait;
            let mut state = self.state();
            let failures = state.failures.entry(key.clone()).or_default();
            let wait = Backoff::new(first, longest).nth(*failures);
            *failures = failures.saturating_add(1);
            let own = self.rng.jitter(wait);
            own.max(state.take_token(self.namespace(&*key), Instant::now()))
        };
        self.series.retries.inc();
        self.add_after(key, delay);
    }

    async fn next(&self) -> Option<Arc<dyn AnyKey>> {
        loop {
            let woken = self.wake.notified();
            tokio::pin!(woken);
            // From here on no waking is missed.
            woken.as_mut().enable();
            let later = {
                let mut state = self.state();
                if state.is_closed {
                    return None;
                }
                let now = Instant::now();
                self.collect_due(&mut state, now);
                if let Some((key, lane)) = self.pop(&mut state) {
                    let dirty = state.dirty.remove(&key);
                    let waited = dirty.as_ref().map(|dirty| now - dirty.since);
                    let taken = Processing {
                        ticket: self.series.took(waited, now),
                        since: now,
                        lane,
                        is_expedited: dirty.is_some_and(|dirty| dirty.is_expedited),
                    };
                    state.processing.insert(key.clone(), taken);
                    if let Some(visited) = &mut state.visited {
                        visited.insert(key.clone());
                    }
                    if !state.ready.is_empty() || !state.sweep.is_empty() {
                        self.wake.notify_one();
                    }
                    return Some(key);
                }
                state.later.keys().next().map(|(at, _)| *at)
            };
            match later {
                Some(at) => tokio::select! {
                    () = woken => {}
                    () = sleep_until(at) => {}
                },
                None => woken.await,
            }
        }
    }

    fn done(&self, key: &dyn AnyKey) {
        let mut state = self.state();
        let now = Instant::now();
        let Some((key, taken)) = state.processing.remove_entry(key) else {
            return;
        };
        self.series.worked(taken.ticket, now);
        let namespace = self.namespace(&*key);
        if matches!(taken.lane, Lane::Changes) && !state.ready.is_empty() {
            state.ready.charge(namespace, now - taken.since);
            // The charge must not postpone an expedited key that has arrived meanwhile.
            if let Some(Rank::Expedited(_)) = state.ready.first_rank(namespace) {
                state.ready.forgive(namespace);
            }
        }
        if state.dirty.contains_key(&key) {
            self.push_ready(&mut state, key);
            self.wake.notify_one();
        } else if !state.later_at.contains_key(&key) {
            state.causes.remove(&key);
        }
    }

    fn close(&self) {
        let mut state = self.state();
        state.is_closed = true;
        self.series.depth.dec_by(count(&state.dirty));
        state.ready = FairQueue::default();
        state.sweep.clear();
        state.dirty.clear();
        state.later.clear();
        state.later_at.clear();
        self.wake.notify_waiters();
        self.sweep_drained.notify_one();
    }

    /// Marks a key as wanting work; whether that gave it a new place among those that can be taken.
    fn make_ready(
        &self,
        state: &mut State,
        key: Arc<dyn AnyKey>,
        is_expedited: bool,
        now: Instant,
    ) -> bool {
        if state.is_closed {
            return false;
        }
        let dirty = state.dirty.entry(key.clone()).or_insert_with(|| {
            self.series.added();
            Dirty {
                since: now,
                place: Place::Held,
                is_expedited,
            }
        });
        dirty.is_expedited |= is_expedited;
        match dirty.place {
            Place::Held if state.processing.contains_key(&key) => return false,
            Place::Held => {}
            Place::Sweep(number) => drop(self.remove_from_sweep(state, number)),
            Place::Ready(rank @ Rank::Normal(_)) if is_expedited => {
                state.ready.remove(self.namespace(&*key), &rank);
            }
            Place::Ready(_) => return false,
        }
        self.push_ready(state, key);
        true
    }

    /// Puts a dirty key into `ready`.
    fn push_ready(&self, state: &mut State, key: Arc<dyn AnyKey>) {
        let Some(dirty) = state.dirty.get_mut(&key) else {
            return;
        };
        let namespace = self.namespace(&*key);
        state.number += 1;
        let rank = if dirty.is_expedited {
            state.ready.forgive(namespace);
            Rank::Expedited(state.number)
        } else {
            Rank::Normal(state.number)
        };
        dirty.place = Place::Ready(rank);
        state.ready.insert(namespace, rank, key.clone());
    }

    fn collect_due(&self, state: &mut State, now: Instant) {
        while let Some(entry) = state.later.first_entry() {
            if entry.key().0 > now {
                return;
            }
            let key = entry.remove();
            state.later_at.remove(&key);
            self.make_ready(state, key, false, now);
        }
    }
}

impl State {
    /// Takes a token out of a namespace's bucket; how long until it is there.
    fn take_token(&mut self, namespace: &str, now: Instant) -> Duration {
        if !self.buckets.contains_key(namespace) {
            self.buckets.retain(|_, full_at| *full_at > now);
        }
        let full_at = self.buckets.entry(namespace.to_owned()).or_insert(now);
        *full_at = now.max(*full_at) + TOKEN_INTERVAL;
        (*full_at - now).saturating_sub(TOKEN_INTERVAL * BUCKET)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        let state = state.unwrap_or_else(PoisonError::into_inner);
        self.series.depth.dec_by(count(&state.dirty));
        for taken in state.processing.values() {
            self.series.gave_up(taken.ticket);
        }
    }
}

fn count<K, V>(map: &BTreeMap<K, V>) -> i64 {
    i64::try_from(map.len()).unwrap_or_default()
}

impl<K: fmt::Debug + Ord + 'static> fmt::Debug for Queue<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = lock(&self.inner.state);
        let waiting: BTreeSet<&K> = state.dirty.keys().map(|key| downcast(&**key)).collect();
        f.debug_struct("Queue")
            .field("waiting", &waiting)
            .field("later", &state.later_at.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
