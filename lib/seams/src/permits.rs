//! Permits that count against several keys at once, such as a node, a user and a pod. Nobody waits for one.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex};

use crate::lock;

/// The number of permits that each key holds. Clones share the counts.
pub struct Permits<K>(Arc<Mutex<BTreeMap<K, usize>>>);

/// Counts against its keys until it is dropped.
#[must_use]
pub struct Permit<K: Ord> {
    permits: Permits<K>,
    keys: Vec<K>,
}

impl<K: Clone + Ord> Permits<K> {
    /// Takes a permit if `check` accepts the numbers that the keys hold already.
    ///
    /// # Errors
    ///
    /// The error of `check`.
    pub fn try_acquire<const N: usize, E>(
        &self,
        keys: [K; N],
        check: impl FnOnce([usize; N]) -> Result<(), E>,
    ) -> Result<Permit<K>, E> {
        let mut counts = lock(&self.0);
        check(
            keys.each_ref()
                .map(|key| counts.get(key).copied().unwrap_or(0)),
        )?;
        for key in &keys {
            *counts.entry(key.clone()).or_default() += 1;
        }
        Ok(Permit {
            permits: self.clone(),
            keys: keys.into(),
        })
    }
}

impl<K> Default for Permits<K> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K> Clone for Permits<K> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<K: Ord> Drop for Permit<K> {
    fn drop(&mut self) {
        let mut counts = lock(&self.permits.0);
        for key in self.keys.drain(..) {
            if let Entry::Occupied(mut count) = counts.entry(key) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_granted_permits_count_and_no_key_outlives_them() {
        let permits = Permits::default();
        let counts = |key| permits.try_acquire(["all", key], Err).err();
        let granted =
            ["a", "a", "b"].map(|key| permits.try_acquire(["all", key], |_| Ok::<_, ()>(())));
        assert_eq!(counts("a"), Some([3, 2]));
        assert_eq!(counts("c"), Some([3, 0]));
        drop(granted);
        assert!(lock(&permits.0).is_empty());
    }
}
