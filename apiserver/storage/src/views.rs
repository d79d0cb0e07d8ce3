//! The views of one cached custom object: how it reads in each version under the current schema.

use std::sync::Arc;

use super::Object;

/// Identifies a view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ViewKey {
    /// A hash of the parts of the CRD that the view depends on.
    pub reading: u64,
    /// The generation of a CRD with a conversion webhook, whose results no hash covers; otherwise 0.
    pub generation: i64,
    /// The index of the version.
    pub version: usize,
}

/// `None` marks a view that equals the stored object.
#[derive(Debug, Default)]
pub(super) struct Views(Vec<(ViewKey, Option<Arc<Object>>)>);

impl Views {
    /// The view of `stored`, if it is known.
    pub(super) fn get(&self, key: ViewKey, stored: &Arc<Object>) -> Option<Arc<Object>> {
        let (_, view) = self.0.iter().find(|known| known.0 == key)?;
        Some(view.as_ref().unwrap_or(stored).clone())
    }

    /// Adds a view, and drops those of other schemas and generations.
    pub(super) fn insert(&mut self, key: ViewKey, view: Option<Arc<Object>>) {
        self.0.retain(|(known, _)| {
            known.reading == key.reading && known.generation == key.generation && *known != key
        });
        self.0.reserve_exact(1);
        self.0.push((key, view));
    }

    /// Drops the views that take memory of their own.
    pub(super) fn forget_copies(&mut self) {
        self.0.retain(|known| known.1.is_none());
    }
}
