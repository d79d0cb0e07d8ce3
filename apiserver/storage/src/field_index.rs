//! The keys of a collection by the value of its indexed field (`spec.nodeName`), so that a node's list costs only its own
//! objects.

use std::collections::{BTreeSet, HashMap, btree_set};
use std::sync::Arc;

use api::resources::Label;

use super::Object;

/// The key of a resource's indexed field.
pub fn indexed(labels: &'static [Label]) -> Option<&'static str> {
    let found = labels.iter().find(|label| label.indexed);
    found.map(|label| label.key)
}

/// Stays empty if the resource has no indexed field. Unreadable objects are not in it.
#[derive(Default)]
pub(super) struct FieldIndex {
    labels: &'static [Label],
    keys: HashMap<Box<str>, BTreeSet<Arc<str>>>,
    /// The number of pending pods under each value that has any.
    pending: HashMap<Box<str>, usize>,
}

impl FieldIndex {
    pub(super) fn new(labels: &'static [Label]) -> Self {
        Self {
            labels,
            ..Self::default()
        }
    }

    /// The value under which an object is indexed.
    pub(super) fn value<'o>(&self, object: Option<&'o Arc<Object>>) -> Option<&'o str> {
        let field = indexed(self.labels)?;
        let object = object.filter(|object| object.is_readable())?;
        Some(object.selectable(self.labels).field(field))
    }

    pub(super) fn update(
        &mut self,
        key: &Arc<str>,
        before: Option<&Arc<Object>>,
        now: Option<&Arc<Object>>,
    ) {
        self.count_pending(now, 1);
        self.count_pending(before, -1);
        let (before, now) = (self.value(before), self.value(now));
        if before == now {
            return;
        }
        if let Some(value) = before
            && let Some(keys) = self.keys.get_mut(value)
        {
            keys.remove(key);
            if keys.is_empty() {
                self.keys.remove(value);
            }
        }
        if let Some(value) = now {
            self.keys
                .entry(value.into())
                .or_default()
                .insert(key.clone());
        }
    }

    fn count_pending(&mut self, object: Option<&Arc<Object>>, change: isize) {
        if let Some((value, object)) = self.value(object).zip(object)
            && object.selectable(self.labels).field("status.phase") == "Pending"
        {
            let count = self.pending.entry(value.into()).or_default();
            *count = count.saturating_add_signed(change);
            if *count == 0 {
                self.pending.remove(value);
            }
        }
    }

    pub(super) fn has_pending(&self, value: &str) -> bool {
        self.pending.contains_key(value)
    }

    pub(super) fn keys(&self, value: &str) -> btree_set::Iter<'_, Arc<str>> {
        self.keys.get(value).map(BTreeSet::iter).unwrap_or_default()
    }
}
