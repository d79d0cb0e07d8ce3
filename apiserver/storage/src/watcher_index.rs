//! Watchers indexed by key or field (`spec.nodeName`).
//!
//! Most watchers of a large cluster are nodes, which want their own pods and a few single objects. A change wakes only
//! those that match, and records its position in the ring for them, so they never read the changes of the others.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use seams::lock;
use tokio::sync::{Notify, watch};

/// About half a megabyte, once a collection has seen as many keys.
const BUCKETS: u64 = 28_000;

/// The changes that a watcher needs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Interest {
    /// Every change.
    All,
    /// Changes of one object, by its key.
    Object(Arc<str>),
    /// Changes of objects that have or had this value in the indexed field.
    Field(Arc<str>),
}

/// A watcher's registration with a collection.
pub enum Subscription {
    /// For every change. Its wake-ups are coalesced.
    All(watch::Receiver<u64>),
    /// For one key or one value of the indexed field.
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
    by_interest: HashMap<Interest, BTreeMap<u64, Arc<Slot>>>,
    next_id: u64,
    /// The position after the latest change of any interest in each [`bucket`]. With it, a watch that resumes seldom
    /// has to read the ring.
    bucket_ends: HashMap<u64, u64>,
    /// The position after the latest change that concerned all watchers.
    common_end: u64,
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
        slots
            .by_interest
            .entry(interest.clone())
            .or_default()
            .insert(id, slot.clone());
        Entry {
            index: self.clone(),
            interest,
            id,
            slot,
        }
    }

    /// Records a position for the watchers with an interest. Positions must not decrease.
    pub(super) fn mark(&self, interest: &Interest, position: u64) {
        let mut slots = lock(&self.0);
        slots.bucket_ends.insert(bucket(interest), position + 1);
        if let Some(slots) = slots.by_interest.get(interest) {
            slots.values().for_each(|slot| slot.mark(position));
        }
    }

    /// Wakes in the order of subscription, since simulations must be deterministic.
    pub(super) fn mark_all(&self, position: u64) {
        let mut slots = lock(&self.0);
        slots.common_end = position + 1;
        let all = BTreeMap::from_iter(slots.by_interest.values().flatten());
        all.values().for_each(|slot| slot.mark(position));
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        lock(&self.0).by_interest.is_empty()
    }
}

impl Slot {
    fn mark(&self, position: u64) {
        let mut pending = lock(&self.pending);
        if pending.is_empty() {
            pending.start = position;
        }
        pending.end = position + 1;
        self.changed.notify_one();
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
        if let Some(slots) = by_interest.get_mut(&self.interest) {
            slots.remove(&self.id);
            if slots.is_empty() {
                by_interest.remove(&self.interest);
            }
        }
    }
}
