//! The objects of one resource in memory: a tree of what is, and a ring of what happened.
//!
//! The tree is persistent: a reader takes its root and reads on while writers go on. Older states
//! are made by walking the ring back from the present one, so that they cost nothing until somebody
//! asks. Watchers hold a place in the ring and pull; whoever falls behind the ring has to list again.
//!
//! Where many watch, they are not woken for every event: those that come shortly after each other are
//! found together, and leave in one piece.

mod last_changes;

use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use api::resources::Label;
use bytes::Bytes;
use imbl::OrdMap;
use seams::lock;
use tokio::sync::watch;
use tokio::time::Instant;

use super::field_index::FieldIndex;
use super::watcher_index::{Interest, Subscription, WatcherIndex, paused_until};
use super::{Object, Unreadable};
use last_changes::LastChanges;

/// Objects by `namespace/name`, or `name`. Some may be placeholders: see [`Object::readable`].
pub type Tree = OrdMap<Arc<str>, Arc<Object>>;

/// The objects of a namespace, or all if it is empty.
pub fn within<'t>(
    tree: &'t Tree,
    namespace: &str,
) -> impl Iterator<Item = (&'t Arc<str>, &'t Arc<Object>)> + use<'t> {
    from(tree, namespace, "")
}

/// The objects of a namespace, or all if it is empty, from a key on.
pub fn from<'t>(
    tree: &'t Tree,
    namespace: &str,
    start: &str,
) -> impl Iterator<Item = (&'t Arc<str>, &'t Arc<Object>)> + use<'t> {
    let prefix = match namespace {
        "" => String::new(),
        namespace => format!("{namespace}/"),
    };
    let start = if start > &*prefix { start } else { &*prefix };
    tree.range::<_, str>((Bound::Included(start), Bound::Unbounded))
        .take_while(move |(key, _)| key.starts_with(&*prefix))
}

/// Events that a ring keeps at most; at a thousand writes a second a watcher has half a minute.
const RING_EVENTS_MAX: usize = 32 * 1024;
/// Bytes of former states that a ring may keep alive in any case. Beyond them it keeps no more than half of what there
/// is now: whoever is so far behind gets everything anew at about the same price.
const RING_BYTES_MIN: usize = 4 << 20;
/// Changes of late whose frames are kept: who is further behind than this makes them anew.
const FRAMES_KEPT: usize = 512;
/// A state that a paged list goes on in is kept this long after its last page.
const PIN_TIME: Duration = Duration::from_secs(300);
/// States that are kept for paged lists.
const PINS_MAX: usize = 64;

/// What happened to an object.
#[derive(Debug)]
pub struct Change {
    /// The store's revision of the write.
    pub revision: u64,
    /// `namespace/name`, or `name`.
    pub key: Arc<str>,
    /// What it was before; none if it was not.
    pub before: Option<Arc<Object>>,
    /// What it is now; none if it is no more.
    pub now: Option<Arc<Object>>,
    /// What a deletion reports: the last state at the revision of its end.
    pub last: Option<Arc<Object>>,
    /// When this cache received it.
    pub received_at: Instant,
    /// The event as JSON and as protobuf, made for the first watcher that sends it unchanged.
    frames: Mutex<[Option<Bytes>; 2]>,
}

impl Change {
    /// The event as watchers of one kind send it, made if it is not there.
    pub fn frame(&self, kind: usize, make: impl FnOnce() -> Bytes) -> Bytes {
        let mut frames = lock(&self.frames);
        match &mut frames[kind] {
            Some(frame) => frame.clone(),
            empty => empty.insert(make()).clone(),
        }
    }

    /// Whether neither state is a placeholder.
    pub fn is_readable(&self) -> bool {
        let mut states = [&self.before, &self.now].into_iter().flatten();
        states.all(|object| object.is_readable())
    }

    /// The same change between other forms of its object.
    pub fn with_states(
        &self,
        before: Option<Arc<Object>>,
        now: Option<Arc<Object>>,
        last: Option<Arc<Object>>,
    ) -> Self {
        Self {
            revision: self.revision,
            key: self.key.clone(),
            before,
            now,
            last,
            received_at: self.received_at,
            frames: Mutex::default(),
        }
    }

    fn forget_frames(&self) {
        *lock(&self.frames) = Default::default();
    }

    fn size(&self) -> usize {
        // What is now counts in the tree; what was before lives on only here.
        let former = self.before.iter().chain(&self.last);
        former.map(|object| object.size()).sum::<usize>() + 128
    }
}

/// What the store says of one object.
pub struct Update<'k> {
    /// The revision of the write.
    pub revision: u64,
    /// `namespace/name`, or `name`.
    pub key: &'k str,
    /// What it is now; none if it is no more.
    pub now: Option<Arc<Object>>,
}

/// The objects of one resource.
pub struct Collection {
    inner: RwLock<Inner>,
    /// Counts changes.
    version: AtomicU64,
    /// Rung for those who watch: says up to which version they were told.
    bell: watch::Sender<u64>,
    /// The selectable fields of its objects.
    pub(super) labels: &'static [Label],
    rung: Mutex<Option<Instant>>,
    ring_bytes: AtomicUsize,
    received: AtomicU64,
    fillings: AtomicU64,
}

#[derive(Default)]
struct Inner {
    tree: Tree,
    /// The keys of the placeholders in the tree.
    unreadable: BTreeSet<Arc<str>>,
    by_field: FieldIndex,
    /// Marked under the write lock, so a reader never sees a change without its marks.
    watchers: WatcherIndex,
    last_changes: LastChanges,
    bytes: usize,
    ring: VecDeque<Arc<Change>>,
    ring_bytes: usize,
    /// The number of the first change in the ring.
    first: u64,
    /// The ring is complete above this revision.
    complete_above: u64,
    /// The revision of the last change.
    latest: u64,
    pins: VecDeque<Pin>,
}

struct Pin {
    revision: u64,
    tree: Tree,
    until: Instant,
}

/// A watcher's place: the number of the next change that it wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor(u64);

/// What a watcher finds at its place.
pub enum Pulled {
    /// Changes in order, none if there are none yet.
    Changes(Vec<Arc<Change>>),
    /// The ring has gone on without it.
    Behind,
}

/// A resource's changes since a cursor, or a relist. Both forms may hold placeholders.
pub enum Since {
    /// All that there are now.
    All(Tree),
    /// Changes, in order.
    Changes(Vec<Arc<Change>>),
}

/// A past state, and all changes since.
pub struct History {
    /// The state's revision.
    pub revision: u64,
    /// The state.
    pub tree: Tree,
    /// In order.
    pub changes: Vec<Arc<Change>>,
    /// The position after the changes.
    pub end: Cursor,
}

impl Default for Collection {
    fn default() -> Self {
        Self::new(&[])
    }
}

impl Collection {
    /// An empty collection of objects with these selectable fields.
    pub fn new(labels: &'static [Label]) -> Self {
        Self {
            inner: RwLock::new(Inner {
                by_field: FieldIndex::new(labels),
                ..Inner::default()
            }),
            version: AtomicU64::new(0),
            bell: watch::Sender::new(0),
            labels,
            rung: Mutex::default(),
            ring_bytes: AtomicUsize::new(0),
            received: AtomicU64::new(0),
            fillings: AtomicU64::new(0),
        }
    }

    /// Starts anew with all objects at a revision: nothing is known of what happened before.
    pub fn reset(&self, objects: impl IntoIterator<Item = (Arc<str>, Arc<Object>)>, revision: u64) {
        let mut by_field = FieldIndex::new(self.labels);
        let index = |(key, object): &_| by_field.update(key, None, Some(object));
        let tree: Tree = objects.into_iter().inspect(index).collect();
        let mut inner = self.write();
        let first = inner.interrupt();
        let pins = std::mem::take(&mut inner.pins);
        *inner = Inner {
            pins,
            by_field,
            watchers: inner.watchers.clone(),
            last_changes: LastChanges::above(revision),
            unreadable: unreadable_keys(&tree),
            bytes: tree.values().map(|object| object.size()).sum(),
            tree,
            first,
            complete_above: revision,
            latest: revision,
            ..Inner::default()
        };
        drop(inner);
        self.ring_bytes.store(0, Ordering::Relaxed);
        self.fillings.fetch_add(1, Ordering::Relaxed);
        self.wake_all();
    }

    /// Replaces placeholders of the same revision with their objects. The history holds the placeholders too, so it is
    /// dropped.
    pub(super) fn restore(&self, objects: Vec<(Arc<str>, Arc<Object>)>) {
        let mut inner = self.write();
        for (key, object) in objects {
            let current = inner.tree.get(&key);
            if current.is_some_and(|old| !old.is_readable() && old.revision == object.revision) {
                inner.put(&key, Some(&object));
            }
        }
        self.drop_history(inner);
    }

    /// Drops changes and pinned states: open watches and paginated lists get 410.
    pub(super) fn forget_history(&self) {
        self.drop_history(self.write());
    }

    fn drop_history(&self, mut inner: RwLockWriteGuard<'_, Inner>) {
        inner.first = inner.interrupt();
        inner.complete_above = inner.latest;
        inner.last_changes = LastChanges::above(inner.latest);
        inner.ring.clear();
        inner.ring_bytes = 0;
        inner.pins.clear();
        self.ring_bytes.store(0, Ordering::Relaxed);
        drop(inner);
        self.wake_all();
    }

    fn wake_all(&self) {
        self.version.fetch_add(1, Ordering::Release);
        self.ring_bell(Instant::now());
    }

    /// Takes in what happened, in the order of revisions; whole revisions at a time, so that no
    /// reader sees half of one. If watchers were woken a moment ago, this is when they are to be woken
    /// again, by [`Self::ring_if_due`].
    pub fn apply<'k>(&self, updates: impl IntoIterator<Item = Update<'k>>) -> Option<Instant> {
        self.apply_at(updates, Instant::now())
    }

    fn apply_at<'k>(
        &self,
        updates: impl IntoIterator<Item = Update<'k>>,
        now: Instant,
    ) -> Option<Instant> {
        let mut inner = self.write();
        let mut count = 0;
        for update in updates {
            inner.take_in(update, now);
            count += 1;
        }
        self.received.fetch_add(count, Ordering::Relaxed);
        self.ring_bytes.store(inner.ring_bytes, Ordering::Relaxed);
        // Under the lock: a reader that sees the changes must see the new version.
        self.version.fetch_add(1, Ordering::Release);
        drop(inner);
        self.ring_if_due(now)
    }

    /// Wakes the watchers if they were not told of everything, and it is time; else says when it is.
    pub fn ring_if_due(&self, now: Instant) -> Option<Instant> {
        let indexed = self.read().watchers.wake_due(now);
        if *self.bell.borrow() == self.version() {
            return indexed;
        }
        let due = paused_until(self.bell.receiver_count(), *lock(&self.rung), now);
        if due.is_none() {
            self.ring_bell(now);
        }
        due.into_iter().chain(indexed).min()
    }

    fn ring_bell(&self, now: Instant) {
        *lock(&self.rung) = Some(now);
        self.bell.send_replace(self.version());
    }

    /// Something that changes whenever an object does.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Bytes of objects that only the ring keeps alive.
    pub fn ring_bytes(&self) -> usize {
        self.ring_bytes.load(Ordering::Relaxed)
    }

    /// Changes in the ring.
    pub fn history(&self) -> usize {
        self.read().ring.len()
    }

    /// Changes that were taken in so far.
    pub fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// How often it was started anew.
    pub fn fillings(&self) -> u64 {
        self.fillings.load(Ordering::Relaxed)
    }

    /// Forgets the oldest changes until the ring keeps no more bytes alive.
    pub fn trim(&self, bytes: usize) {
        let mut inner = self.write();
        inner.trim(bytes);
        self.ring_bytes.store(inner.ring_bytes, Ordering::Relaxed);
    }

    /// How many are woken for every change in a namespace, which is empty for objects of the cluster.
    pub fn watchers(&self, namespace: &str) -> usize {
        let interest = Interest::Namespace(namespace.into());
        self.bell.receiver_count() + self.read().watchers.count(&interest)
    }

    /// Rings for every change.
    pub fn bell(&self) -> watch::Receiver<u64> {
        self.bell.subscribe()
    }

    /// Registers a watcher for [`Self::pull_for`].
    pub fn subscribe(&self, interest: Interest) -> Subscription {
        if interest == Interest::All {
            return Subscription::All(self.bell());
        }
        Subscription::Indexed(self.read().watchers.add(interest))
    }

    /// The present state.
    pub fn tree(&self) -> Tree {
        self.read().tree.clone()
    }

    /// One object; none also if it is unreadable, so a caller must confirm absence with the store.
    pub fn get(&self, key: &str) -> Option<Arc<Object>> {
        self.try_get(key).ok()?
    }

    /// One object.
    ///
    /// # Errors
    ///
    /// If it exists but cannot be read.
    pub fn try_get(&self, key: &str) -> Result<Option<Arc<Object>>, Unreadable> {
        let found = self.read().tree.get(key).cloned();
        let checked = found.map(|object| object.readable().map(|()| object));
        checked.transpose()
    }

    /// Whether an object of a namespace, or of any if that is empty, is unreadable.
    pub fn has_unreadable(&self, namespace: &str) -> bool {
        let keys = &self.read().unreadable;
        if keys.is_empty() || namespace.is_empty() {
            return !keys.is_empty();
        }
        let prefix = format!("{namespace}/");
        let mut from = keys.range::<str, _>((Bound::Included(&*prefix), Bound::Unbounded));
        from.next().is_some_and(|key| key.starts_with(&prefix))
    }

    /// The placeholders, by key.
    pub(super) fn unreadable(&self) -> Vec<(Arc<str>, Arc<Object>)> {
        let inner = self.read();
        let entry = |key: &Arc<str>| Some((key.clone(), inner.tree.get(key)?.clone()));
        inner.unreadable.iter().filter_map(entry).collect()
    }

    /// Bytes of all objects and of the ring, about.
    pub fn bytes(&self) -> usize {
        let inner = self.read();
        inner.bytes + inner.ring_bytes
    }

    /// The present state, the revision of its last change and the place after it.
    pub fn state(&self) -> (Tree, u64, Cursor) {
        let inner = self.read();
        (inner.tree.clone(), inner.latest, inner.end())
    }

    /// The place of the first change above a revision; none if the ring does not reach that far.
    pub fn cursor_after(&self, revision: u64) -> Option<Cursor> {
        let inner = self.read();
        if revision < inner.complete_above {
            return None;
        }
        let at = inner
            .ring
            .partition_point(|change| change.revision <= revision);
        Some(Cursor(inner.first + at as u64))
    }

    /// As [`Self::cursor_after`], but a watcher that has missed no change of interest does not need the ring.
    pub fn resume(&self, interest: &Interest, revision: u64) -> Option<Cursor> {
        let inner = self.read();
        if inner.last_changes.is_unchanged(interest, revision) {
            return Some(inner.end());
        }
        drop(inner);
        self.cursor_after(revision)
    }

    /// All changes in the ring, oldest first.
    pub fn changes(&self) -> VecDeque<Arc<Change>> {
        self.read().ring.clone()
    }

    /// The longest history without an unreadable object; `None` while there is such an object.
    pub fn readable_history(&self) -> Option<History> {
        let inner = self.read();
        if !inner.unreadable.is_empty() {
            return None;
        }
        let repair = inner.ring.iter().rfind(|change| !change.is_readable());
        let revision = repair.map_or(inner.complete_above, |change| change.revision);
        let changes = inner
            .ring
            .iter()
            .filter(|change| change.revision > revision);
        Some(History {
            revision,
            tree: inner.tree_at(revision)?,
            changes: changes.cloned().collect(),
            end: inner.end(),
        })
    }

    /// The changes at a place, at most `most`, and moves it behind them.
    pub fn pull(&self, cursor: &mut Cursor, most: usize) -> Pulled {
        let Some(changes) = self.read().since(*cursor, most) else {
            return Pulled::Behind;
        };
        cursor.0 += changes.len() as u64;
        Pulled::Changes(changes)
    }

    /// The changes after a place, or the present state if there is no place or the ring has dropped it. Moves the place
    /// to the end.
    pub fn since(&self, place: &mut Option<Cursor>) -> Since {
        let inner = self.read();
        let place = place.replace(inner.end());
        let changes = place.and_then(|place| inner.since(place, usize::MAX));
        changes.map_or_else(|| Since::All(inner.tree.clone()), Since::Changes)
    }

    /// As [`Self::pull`], but it may skip changes that are of no interest, even if the ring has dropped them.
    pub fn pull_for(
        &self,
        subscription: &mut Subscription,
        cursor: &mut Cursor,
        most: usize,
    ) -> Pulled {
        let entry = match subscription {
            Subscription::Indexed(entry) => entry,
            Subscription::All(bell) => {
                bell.mark_unchanged();
                return self.pull(cursor, most);
            }
        };
        let inner = self.read();
        let pending = entry.take(cursor.0, most);
        if pending.is_empty() {
            *cursor = inner.end();
            return Pulled::Changes(Vec::new());
        }
        *cursor = Cursor(pending.end);
        inner
            .since(Cursor(pending.start), pending.count())
            .map_or(Pulled::Behind, Pulled::Changes)
    }

    /// The current objects of a namespace with a value in the indexed field.
    pub fn indexed(&self, value: &str, namespace: &str) -> Vec<Arc<Object>> {
        let inner = self.read();
        let is_within = |key: &&Arc<str>| key.split_once('/').is_some_and(|key| key.0 == namespace);
        let keys = inner.by_field.keys(value).filter(is_within);
        keys.filter_map(|key| inner.tree.get(key).cloned())
            .collect()
    }

    /// Whether a pod in the phase Pending is bound to a node.
    pub fn has_pending_pod(&self, node: &str) -> bool {
        self.read().by_field.has_pending(node)
    }

    /// The number of objects with a value in the indexed field.
    pub fn count_indexed(&self, value: &str) -> usize {
        self.read().by_field.keys(value).len()
    }

    /// A subset of `tree`, the state at `revision`, that has all objects of interest and all placeholders.
    pub fn narrow(&self, tree: &Tree, revision: u64, interest: &Interest) -> Tree {
        let inner = self.read();
        let (Interest::Field(value), true) = (
            interest,
            revision > inner.complete_above || inner.tree.ptr_eq(tree),
        ) else {
            return tree.clone();
        };
        let later = inner
            .ring
            .iter()
            .rev()
            .take_while(|change| change.revision > revision);
        let keys = inner.by_field.keys(value).chain(&inner.unreadable);
        let keys = Vec::from_iter(keys.chain(later.map(|change| &change.key)).cloned());
        drop(inner);
        keys.into_iter()
            .filter_map(|key| tree.get(&key).cloned().map(|object| (key, object)))
            .collect()
    }

    /// The state at a revision that is not in the future; none if it is forgotten. `pin` keeps it for
    /// the next pages of a list.
    pub fn tree_at(&self, revision: u64, pin: bool) -> Option<Tree> {
        let mut inner = self.write();
        let now = Instant::now();
        inner.pins.retain(|pin| pin.until > now);
        if let Some(found) = inner.pins.iter_mut().find(|pin| pin.revision == revision) {
            found.until = now + PIN_TIME;
            return Some(found.tree.clone());
        }
        let tree = inner.tree_at(revision)?;
        if pin {
            inner.pin(revision, tree.clone(), now);
        }
        Some(tree)
    }

    /// Keeps a state for the next pages of a list.
    pub fn pin(&self, revision: u64, tree: Tree) {
        let mut inner = self.write();
        if !inner.pins.iter().any(|pin| pin.revision == revision) {
            inner.pin(revision, tree, Instant::now());
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, Inner> {
        self.inner.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Inner> {
        self.inner.write().unwrap_or_else(PoisonError::into_inner)
    }
}

fn unreadable_keys(tree: &Tree) -> BTreeSet<Arc<str>> {
    let placeholders = tree.iter().filter(|(_, object)| !object.is_readable());
    placeholders.map(|(key, _)| key.clone()).collect()
}

impl Inner {
    /// Sets or removes the object at a key, and returns the previous one.
    fn put(&mut self, key: &Arc<str>, now: Option<&Arc<Object>>) -> Option<Arc<Object>> {
        let before = match now {
            Some(object) => self.tree.insert(key.clone(), object.clone()),
            None => self.tree.remove(key),
        };
        match now.is_some_and(|object| !object.is_readable()) {
            true => self.unreadable.insert(key.clone()),
            false => self.unreadable.remove(key),
        };
        self.by_field.update(key, before.as_ref(), now);
        let size = |object: Option<&Arc<Object>>| object.map_or(0, |o| o.size());
        self.bytes = (self.bytes + size(now)).saturating_sub(size(before.as_ref()));
        before
    }

    fn take_in(&mut self, update: Update<'_>, received_at: Instant) {
        let Update { revision, key, now } = update;
        let known = self.tree.get_key_value(key).map(|(key, _)| key.clone());
        let key = known.unwrap_or_else(|| key.into());
        let before = self.put(&key, now.as_ref());
        if before.is_none() && now.is_none() {
            return;
        }
        let last = match (&before, &now) {
            (Some(before), None) => Some(before.at(revision)),
            _ => None,
        };
        self.latest = revision;
        self.push(Change {
            revision,
            key,
            before,
            now,
            last,
            received_at,
            frames: Default::default(),
        });
    }

    /// Marks a position that the ring will never have, so that all watchers are behind. Returns the one after it.
    fn interrupt(&self) -> u64 {
        self.watchers.mark_all(self.end().0);
        self.end().0 + 1
    }

    fn mark_watchers(&mut self, change: &Change) {
        let position = self.end().0;
        // The fields of an unreadable object are unknown.
        if !change.is_readable() {
            self.last_changes.record(&Interest::All, change.revision);
            return self.watchers.mark_all(position);
        }
        let mut mark = |interest: Interest| {
            self.watchers.mark(&interest, position);
            self.last_changes.record(&interest, change.revision);
        };
        mark(Interest::Object(change.key.clone()));
        if let Some((namespace, _)) = change.key.split_once('/') {
            mark(Interest::Namespace(namespace.into()));
        }
        let [before, now] =
            [&change.before, &change.now].map(|state| self.by_field.value(state.as_ref()));
        for value in before.into_iter().chain(now.filter(|_| now != before)) {
            mark(Interest::Field(value.into()));
        }
    }

    fn push(&mut self, change: Change) {
        self.mark_watchers(&change);
        self.ring_bytes += change.size();
        self.ring.push_back(Arc::new(change));
        if let Some(old) = self.ring.len().checked_sub(FRAMES_KEPT + 1) {
            self.ring[old].forget_frames();
        }
        self.trim(RING_BYTES_MIN.max(self.bytes / 2));
    }

    fn trim(&mut self, bytes: usize) {
        while self.ring.len() > RING_EVENTS_MAX || self.ring_bytes > bytes {
            let Some(gone) = self.ring.pop_front() else {
                break;
            };
            self.ring_bytes = self.ring_bytes.saturating_sub(gone.size());
            self.first += 1;
            self.complete_above = gone.revision;
        }
    }

    fn end(&self) -> Cursor {
        Cursor(self.first + self.ring.len() as u64)
    }

    /// At most so many changes from a place on; none if the ring has gone on without it.
    fn since(&self, cursor: Cursor, most: usize) -> Option<Vec<Arc<Change>>> {
        let at = cursor.0.checked_sub(self.first)?;
        let at = usize::try_from(at).unwrap_or(usize::MAX);
        Some(self.ring.iter().skip(at).take(most).cloned().collect())
    }

    fn tree_at(&self, revision: u64) -> Option<Tree> {
        if revision < self.complete_above {
            return None;
        }
        let mut tree = self.tree.clone();
        for change in self.ring.iter().rev() {
            if change.revision <= revision {
                break;
            }
            match &change.before {
                Some(before) => tree.insert(change.key.clone(), before.clone()),
                None => tree.remove(&change.key),
            };
        }
        Some(tree)
    }

    fn pin(&mut self, revision: u64, tree: Tree, now: Instant) {
        if self.pins.len() == PINS_MAX {
            self.pins.pop_front();
        }
        self.pins.push_back(Pin {
            revision,
            tree,
            until: now + PIN_TIME,
        });
    }
}

#[cfg(test)]
mod tests;
