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
}

impl FieldIndex {
    pub(super) fn new(labels: &'static [Label]) -> Self {
        Self {
            labels,
            keys: HashMap::new(),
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

    pub(super) fn keys(&self, value: &str) -> btree_set::Iter<'_, Arc<str>> {
        self.keys.get(value).map(BTreeSet::iter).unwrap_or_default()
    }
}
