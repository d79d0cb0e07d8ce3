//! Queue keys with their type erased, so that the queue's maps are compiled once.

use std::any::Any;
use std::cmp::Ordering;

/// A key of any ordered type. Only keys of the same type may be compared.
pub(super) trait AnyKey: Any + Send + Sync {
    fn compare(&self, other: &dyn AnyKey) -> Ordering;
}

impl<K: Ord + Send + Sync + 'static> AnyKey for K {
    fn compare(&self, other: &dyn AnyKey) -> Ordering {
        self.cmp(downcast(other))
    }
}

pub(super) fn downcast<K: 'static>(key: &dyn AnyKey) -> &K {
    let key: &dyn Any = key;
    key.downcast_ref().expect("a queue has keys of one type")
}

impl Ord for dyn AnyKey {
    fn cmp(&self, other: &Self) -> Ordering {
        AnyKey::compare(self, other)
    }
}

impl PartialOrd for dyn AnyKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for dyn AnyKey {
    fn eq(&self, other: &Self) -> bool {
        AnyKey::compare(self, other).is_eq()
    }
}

impl Eq for dyn AnyKey {}
