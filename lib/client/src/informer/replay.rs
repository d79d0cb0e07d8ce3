//! Delivers an informer's existing objects to a handler in short steps, while changes go on.
//!
//! A step holds the informer's lock and reads the current state, so a handler never sees an object go back in time.

use std::sync::{Arc, Weak};

use seams::lock;

use super::journal::{Entry, Journal, NEWEST};
use super::{Handler, Shared};
use crate::key::Key;

/// The most objects per step.
const STEP: usize = 64;

/// One pass over an informer's objects for one handler.
pub(crate) struct Replay {
    shared: Arc<Shared>,
    handler: Weak<Handler>,
    remaining: Remaining,
}

enum Remaining {
    /// All objects after a key, in order.
    After(Option<Key>),
    /// These, from the last to the first.
    Entries(Vec<Entry>),
}

impl Replay {
    /// A pass over all objects. From now on, the informer keeps a journal.
    pub(super) fn new(shared: &Arc<Shared>, handler: &Arc<Handler>) -> Self {
        lock(&shared.journal).get_or_insert_default();
        Self {
            shared: shared.clone(),
            handler: Arc::downgrade(handler),
            remaining: Remaining::After(None),
        }
    }

    /// A pass over the journal, and over all objects if there are few. Waits for the initial list.
    pub(crate) async fn recent(&self) -> Self {
        self.shared.progress.synced().await;
        let mut entries = Vec::new();
        if self.shared.store().len() <= NEWEST {
            let all = self.shared.store().list();
            let keys = all.iter().rev().map(|object| object.key());
            entries.extend(keys.map(|key| Entry { key, old: None }));
        }
        entries.extend(lock(&self.shared.journal).iter().flat_map(Journal::entries));
        Self {
            shared: self.shared.clone(),
            handler: self.handler.clone(),
            remaining: Remaining::Entries(entries),
        }
    }

    /// Delivers some objects, and stops early once `is_full`. Returns whether more may follow.
    pub(crate) fn step(&mut self, is_full: &dyn Fn() -> bool) -> bool {
        let Some(handler) = self.handler.upgrade() else {
            return false;
        };
        let shared = &*self.shared;
        let _in_order = lock(&shared.subscribers);
        match &mut self.remaining {
            Remaining::After(cursor) => {
                let page = shared.store().page(cursor.as_ref(), STEP);
                let mut last = None;
                for object in &page {
                    shared.notify(&*handler, None, Some(object));
                    last = Some(object);
                    if is_full() {
                        break;
                    }
                }
                *cursor = last.map(|object| object.key());
                cursor.is_some()
            }
            Remaining::Entries(entries) => {
                for entry in std::iter::from_fn(|| entries.pop()).take(STEP) {
                    let cause = shared.causes.get(&entry.key);
                    spans::within(cause, || deliver(shared, &*handler, entry));
                    if is_full() {
                        break;
                    }
                }
                !entries.is_empty()
            }
        }
    }
}

fn deliver(shared: &Shared, handler: &Handler, Entry { key, old }: Entry) {
    let new = shared.store().get(&key.namespace, &key.name);
    // The deletion of an object whose name is in use again is outdated.
    let old = old.filter(|old| match &new {
        Some(new) => new.object_meta().uid() == old.object_meta().uid(),
        None => !lock(&shared.progress.unreadable).contains_key(&key),
    });
    if new.is_some() {
        shared.notify(handler, None, new.as_ref());
    }
    if old.is_some() {
        shared.notify(handler, old.as_ref(), new.as_ref());
    }
}

#[cfg(test)]
mod tests;
