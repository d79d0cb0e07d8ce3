//! The objects that a new leader syncs first: those that changed recently, and those that are being deleted.
//!
//! It only sets an order. Whatever it lacks is left to the sweep of all objects.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::key::{Key, version};
use crate::object::Object;
use crate::store::Change;

/// A leader's last minute, and twice the default duration of its Lease.
const RETENTION: Duration = Duration::from_secs(90);
/// Bounds the memory, and the work that a new leader does outside the sweep's budget.
const CHANGES_MAX: usize = 8192;
/// A list does not show when objects changed, so this many of the newest count as recent.
pub(super) const NEWEST: usize = 100;

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) key: Key,
    /// The state before a deletion or a change of labels, which leads to those who have lost the object.
    pub(super) old: Option<Arc<dyn Object>>,
}

#[derive(Default)]
pub(super) struct Journal {
    changes: VecDeque<(Instant, Entry)>,
    terminating: BTreeSet<Key>,
}

impl Journal {
    pub(super) fn record(&mut self, (old, new): &Change, now: Instant) {
        let Some(key) = new.as_ref().or(old.as_ref()).map(|object| object.key()) else {
            return;
        };
        match new.as_deref().is_some_and(is_terminating) {
            true => self.terminating.insert(key.clone()),
            false => self.terminating.remove(&key),
        };
        let old = old.clone().filter(|old| {
            new.as_ref()
                .is_none_or(|new| new.object_meta().labels() != old.object_meta().labels())
        });
        if self.changes.len() == CHANGES_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back((now, Entry { key, old }));
    }

    pub(super) fn record_initial_list(&mut self, list: &[Change], now: Instant) {
        let mut newest = Vec::with_capacity(list.len());
        for change in list {
            let Some(object) = &change.1 else { continue };
            if is_terminating(&**object) {
                self.terminating.insert(object.key());
            }
            let version = version(object.object_meta().resource_version());
            newest.push((version, change));
        }
        newest.sort_unstable_by_key(|(version, _)| Reverse(*version));
        for (_, change) in newest.into_iter().take(NEWEST).rev() {
            self.record(change, now);
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        let expired = self
            .changes
            .partition_point(|(at, _)| now - *at > RETENTION);
        self.changes.drain(..expired);
    }

    /// The newest change comes last.
    pub(super) fn entries(&self) -> Vec<Entry> {
        let terminating = self.terminating.iter().take(CHANGES_MAX).cloned();
        let terminating = terminating.map(|key| Entry { key, old: None });
        let changes = self.changes.iter().map(|(_, entry)| entry.clone());
        terminating.chain(changes).collect()
    }
}

fn is_terminating(object: &dyn Object) -> bool {
    object.object_meta().deletion_timestamp().is_some()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;
    use serde_json::json;

    use super::*;

    #[test]
    fn churn_leaves_nothing_behind() {
        let mut journal = Journal::default();
        let now = Instant::now();
        for name in 0..CHANGES_MAX {
            let metadata =
                json!({"name": name.to_string(), "deletionTimestamp": "2026-01-01T00:00:00Z"});
            let map: ConfigMap = crate::from_value(json!({"metadata": metadata})).unwrap();
            let object: Arc<dyn Object> = Arc::new(map);
            journal.record(&(None, Some(object.clone())), now);
            journal.record(&(Some(object), None), now);
        }
        journal.expire(now + RETENTION);
        assert_eq!(journal.entries().len(), CHANGES_MAX);
        journal.expire(now + 2 * RETENTION);
        assert!(journal.entries().is_empty());
    }
}
