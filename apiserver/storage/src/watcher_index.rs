//! Watchers indexed by key, field (`spec.nodeName`) or namespace.
//!
//! Most watchers of a large cluster are nodes, which want their own pods and a few single objects, or tenants, which want
//! their own namespace. A change wakes only those that match, and records its position in the ring for them, so they
//! skip the changes of the others.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use seams::lock;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// About half a megabyte, once a collection has seen as many keys.
const BUCKETS: u64 = 28_000;
/// The time that each watcher adds to the pause between two wake-ups of its group: several times the cost of waking it.
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// Timers are too coarse for a shorter pause, so there is none.
const PAUSE_MIN: Duration = Duration::from_millis(3);

/// The changes that a watcher needs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Interest {
    /// Every change.
    All,
    /// Changes of one object, by its key.
    Object(Arc<str>),
    /// Changes of objects that have or had this value in the indexed field.
    Field(Arc<str>),
    /// Changes of the objects of a namespace.
    Namespace(Arc<str>),
}

/// A watcher's registration with a collection.
pub enum Subscription {
    /// For every change.
    All(watch::Receiver<u64>),
    /// For any other [`Interest`].
    Indexed(Entry),
}

impl Subscription {
    /// Waits until there may be changes of interest. Cancel-safe.
    pub async fn changed(&mut self) {
        match self {
            Self::All(bell) => {
                if bell.changed().await.is_err() {
                    std::future::pending().await
                }
            }
            Self::Indexed(entry) => entry.slot.changed.notified().await,
        }
    }
}

/// Removes itself from the index when it is dropped.
pub struct Entry {
    index: WatcherIndex,
    interest: Interest,
    id: u64,
    slot: Arc<Slot>,
}

struct Slot {
    /// Covers all positions of interest that the watcher has not taken.
    pending: Mutex<Range<u64>>,
    changed: Notify,
}

#[derive(Clone, Default)]
pub(super) struct WatcherIndex(Arc<Mutex<Slots>>);

#[derive(Default)]
struct Slots {
    by_interest: HashMap<Interest, Group>,
    /// The groups that were marked after their last wake-up, in the order of marking.
    unwoken: Vec<Interest>,
    next_id: u64,
    /// The position after the latest change of any interest in each [`bucket`]. With it, a watch that resumes seldom
    /// has to read the ring.
    bucket_ends: HashMap<u64, u64>,
    /// The position after the latest change that concerned all watchers.
    common_end: u64,
}

/// The watchers with one interest. They are woken together.
#[derive(Default)]
struct Group {
    slots: BTreeMap<u64, Arc<Slot>>,
    woken_at: Option<Instant>,
    is_unwoken: bool,
}

/// Coalesces wake-ups: until when so many watchers are left asleep, or `None` if they may be woken now.
pub(super) fn paused_until(
    watchers: usize,
    woken_at: Option<Instant>,
    now: Instant,
) -> Option<Instant> {
    let pause = PAUSE_PER_WATCHER * u32::try_from(watchers).unwrap_or(u32::MAX);
    let due = woken_at? + pause.min(PAUSE_MAX);
    (pause >= PAUSE_MIN && due > now).then_some(due)
}

fn bucket(interest: &Interest) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(interest) % BUCKETS
}

impl WatcherIndex {
    /// Adds a watcher. All positions up to the last one that may be of interest count as pending.
    pub(super) fn add(&self, interest: Interest) -> Entry {
        let mut slots = lock(&self.0);
        let own_end = slots.bucket_ends.get(&bucket(&interest)).copied();
        let end = own_end.unwrap_or_default().max(slots.common_end);
        let slot = Arc::new(Slot {
            pending: Mutex::new(0..end),
            changed: Notify::new(),
        });
        let id = slots.next_id;
        slots.next_id += 1;
        let group = slots.by_interest.entry(interest.clone()).or_default();
        group.slots.insert(id, slot.clone());
        Entry {
            index: self.clone(),
            interest,
            id,
            slot,
        }
    }

    /// Records a position for the watchers with an interest; [`Self::wake_due`] wakes them. Positions must not decrease.
    pub(super) fn mark(&self, interest: &Interest, position: u64) {
        let mut slots = lock(&self.0);
        slots.bucket_ends.insert(bucket(interest), position + 1);
        let Some(group) = slots.by_interest.get_mut(interest) else {
            return;
        };
        group.slots.values().for_each(|slot| slot.mark(position));
        if !std::mem::replace(&mut group.is_unwoken, true) {
            slots.unwoken.push(interest.clone());
        }
    }

    /// Wakes the marked groups whose pause is over. Returns when the next of the others is due.
    pub(super) fn wake_due(&self, now: Instant) -> Option<Instant> {
        let slots = &mut *lock(&self.0);
        let mut next = None;
        slots.unwoken.retain(|interest| {
            let group = slots.by_interest.get_mut(interest);
            let due = group.and_then(|group| group.wake_if_due(now));
            next = next.into_iter().chain(due).min();
            due.is_some()
        });
        next
    }

    /// Marks and wakes all at once, in the order of subscription, since simulations must be deterministic.
    pub(super) fn mark_all(&self, position: u64) {
        let mut slots = lock(&self.0);
        slots.common_end = position + 1;
        let all = slots.by_interest.values().flat_map(|group| &group.slots);
        for slot in BTreeMap::from_iter(all).values() {
            slot.mark(position);
            slot.changed.notify_one();
        }
    }

    /// The number of watchers with an interest.
    pub(super) fn count(&self, interest: &Interest) -> usize {
        let slots = lock(&self.0);
        let group = slots.by_interest.get(interest);
        group.map_or(0, |group| group.slots.len())
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        lock(&self.0).by_interest.is_empty()
    }
}

impl Group {
    /// Wakes the watchers, or returns the end of their pause.
    fn wake_if_due(&mut self, now: Instant) -> Option<Instant> {
        let due = paused_until(self.slots.len(), self.woken_at, now);
        if due.is_none() {
            self.woken_at = Some(now);
            self.is_unwoken = false;
            self.slots
                .values()
                .for_each(|slot| slot.changed.notify_one());
        }
        due
    }
}

impl Slot {
    fn mark(&self, position: u64) {
        let mut pending = lock(&self.pending);
        if pending.is_empty() {
            pending.start = position;
        }
        pending.end = position + 1;
    }
}

impl Entry {
    /// Takes at most `most` pending positions from `from` on.
    pub(super) fn take(&self, from: u64, most: usize) -> Range<u64> {
        let mut pending = lock(&self.slot.pending);
        let start = pending.start.max(from).min(pending.end);
        pending.start = pending.end.min(start.saturating_add(most as u64));
        start..pending.start
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let by_interest = &mut lock(&self.index.0).by_interest;
        if let Some(group) = by_interest.get_mut(&self.interest) {
            group.slots.remove(&self.id);
            if group.slots.is_empty() {
                by_interest.remove(&self.interest);
            }
        }
    }
}
