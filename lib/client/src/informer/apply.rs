//! Applies the reflector's effects to an informer's store, and calls its handlers.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use seams::lock;
use tokio::time::Instant;

use super::decode::{Item, Unreadable};
use super::{Existing, Handler, Shared};
use crate::key::Key;
use crate::object::Object;
use crate::reflector::Effect;
use crate::store::{Change, Store};

impl Shared {
    /// Applies an effect. An object is marked unreadable before the store changes and unmarked after
    /// it, so that a reader never finds it in neither place.
    pub(super) fn apply(&self, effect: Effect<Item>) {
        if spans::is_enabled()
            && let Effect::Put(item) | Effect::Remove(item) = &effect
        {
            self.causes.record(item.key(), spans::current());
        }
        match effect {
            Effect::None => {}
            Effect::Put(Item::Read(object)) => self.change(|store| {
                let was_unreadable = !lock(&self.progress.unreadable).is_empty();
                let key = was_unreadable.then(|| object.key());
                let changes = store.put(object);
                if let Some(key) = key {
                    lock(&self.progress.unreadable).remove(&key);
                }
                changes
            }),
            Effect::Put(ref item @ Item::Unreadable(ref object)) => {
                self.mark_unreadable(item.key(), object);
            }
            Effect::Remove(item) => self.change(|store| {
                let key = item.key();
                lock(&self.progress.unreadable).remove(&key);
                match item {
                    Item::Read(last) => store.remove(last),
                    Item::Unreadable(_) => store.take(&key).map(|last| (Some(last), None)),
                }
            }),
            Effect::Replace(items) => {
                self.change(|store| self.replace(store, items));
                self.progress.listed();
            }
        }
    }

    fn replace(&self, store: &mut Store, items: BTreeMap<Key, Item>) -> Vec<Change> {
        let mut unreadable = BTreeMap::new();
        let objects = items.into_iter().filter_map(|(key, item)| match item {
            Item::Read(object) => Some((key, object)),
            Item::Unreadable(object) => {
                self.mark_unreadable(key.clone(), &object);
                let last = store.get(&key.namespace, &key.name);
                let last =
                    last.filter(|last| last.object_meta().uid() == object.metadata.uid.as_deref());
                unreadable.insert(key.clone(), object);
                last.map(|last| (key, last))
            }
        });
        let objects = objects.collect();
        let changes = store.replace(objects);
        *lock(&self.progress.unreadable) = unreadable;
        changes
    }

    fn mark_unreadable(&self, key: Key, object: &Arc<Unreadable>) {
        let known = lock(&self.progress.unreadable).insert(key.clone(), object.clone());
        if known.is_none() {
            let (view, error) = (self.view.name, &object.error);
            tracing::warn!(view, %key, error, "cannot read an object; ignoring its changes");
        }
    }

    /// The objects are as they were at a version.
    pub(super) fn knows(&self, version: Option<&str>) {
        if version.is_some() {
            self.progress
                .has_server_error
                .store(false, Ordering::Release);
        }
        if let Some(journal) = &mut *lock(&self.journal) {
            journal.expire(Instant::now());
        }
        // Versions of servers that do not count are compared with nothing.
        let version = version.and_then(|version| version.parse().ok());
        if let Some(version) = version {
            self.progress.version.send_replace(version);
        }
    }

    /// Changes the objects and tells it.
    fn change<C>(&self, change: impl FnOnce(&mut Store) -> C)
    where
        C: IntoIterator<Item = Change>,
    {
        let mut subscribers = lock(&self.subscribers);
        let changes: Vec<Change> = {
            let mut store = self.store.write().unwrap_or_else(PoisonError::into_inner);
            change(&mut store).into_iter().collect()
        };
        let is_initial = !*self.progress.is_synced.borrow();
        if let Some(journal) = &mut *lock(&self.journal) {
            let now = Instant::now();
            match is_initial {
                true => journal.record_initial_list(&changes, now),
                false => changes.iter().for_each(|one| journal.record(one, now)),
            }
        }
        subscribers.retain(|(handler, _)| handler.strong_count() > 0);
        let concerned = subscribers
            .iter()
            .filter(|(_, existing)| !is_initial || *existing == Existing::Deliver);
        for (old, new) in changes {
            for handler in concerned.clone().filter_map(|(one, _)| one.upgrade()) {
                self.notify(&*handler, old.as_ref(), new.as_ref());
            }
        }
    }

    /// Calls a handler. If it panics, it misses this change and nothing else.
    pub(super) fn notify(
        &self,
        handler: &Handler,
        old: Option<&Arc<dyn Object>>,
        new: Option<&Arc<dyn Object>>,
    ) {
        let handled = self
            .tasks
            .isolate_call("informer handler", || handler(old, new));
        if let (Err(panic), Some(object)) = (handled, new.or(old)) {
            let (view, key) = (self.view.name, object.key());
            tracing::error!(view, %key, %panic, "an informer's handler skipped a change");
        }
    }
}
