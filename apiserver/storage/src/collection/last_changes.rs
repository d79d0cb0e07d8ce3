//! The revision of the last change of each key, value of the indexed field and namespace, deletions included.
//!
//! They outlive the ring, so a watch of one object, one node's pods or one namespace can resume from an old revision if it missed nothing.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::Interest;

/// About half a megabyte for a table.
pub(super) const ENTRIES_MAX: usize = 28_000;

/// Keys have their own table, so that the churn of pods evicts no nodes.
#[derive(Default)]
pub(super) struct LastChanges {
    keys: Table,
    fields: Table,
    namespaces: Table,
}

#[derive(Default)]
struct Table {
    /// By hash. A collision only costs a relist.
    revisions: HashMap<u64, u64>,
    /// No change after this revision is missing.
    complete_above: u64,
}

impl LastChanges {
    /// Any object may have changed at or before this revision.
    pub(super) fn above(revision: u64) -> Self {
        let table = || Table {
            revisions: HashMap::new(),
            complete_above: revision,
        };
        Self {
            keys: table(),
            fields: table(),
            namespaces: table(),
        }
    }

    /// Revisions must not decrease.
    pub(super) fn record(&mut self, interest: &Interest, revision: u64) {
        match interest {
            Interest::All => *self = Self::above(revision),
            Interest::Object(key) => self.keys.record(key, revision),
            Interest::Field(value) => self.fields.record(value, revision),
            Interest::Namespace(name) => self.namespaces.record(name, revision),
        }
    }

    /// Whether it is certain that no change of interest came after a revision.
    pub(super) fn is_unchanged(&self, interest: &Interest, since: u64) -> bool {
        match interest {
            Interest::All => false,
            Interest::Object(key) => self.keys.upper_bound(key) <= since,
            Interest::Field(value) => self.fields.upper_bound(value) <= since,
            Interest::Namespace(name) => self.namespaces.upper_bound(name) <= since,
        }
    }
}

impl Table {
    fn record(&mut self, name: &str, revision: u64) {
        self.revisions.insert(hash(name), revision);
        if self.revisions.len() >= ENTRIES_MAX {
            let mut revisions = Vec::from_iter(self.revisions.values().copied());
            let median = *revisions.select_nth_unstable(ENTRIES_MAX / 2).1;
            self.revisions.retain(|_, revision| *revision > median);
            self.complete_above = median;
        }
    }

    fn upper_bound(&self, name: &str) -> u64 {
        let known = self.revisions.get(&hash(name));
        known.copied().unwrap_or(self.complete_above)
    }
}

fn hash(name: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(name)
}
