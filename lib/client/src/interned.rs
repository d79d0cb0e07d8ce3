//! Interning: the pods of one template share their labels, owners and most of their spec.
//!
//! One table serves the process. It holds weak references, so an entry ends with its last user. Its hash is keyed,
//! and a hit is compared in full: a collision costs only the sharing.

use std::any::{Any, TypeId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, Hash, Hasher, RandomState};
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, LazyLock, Mutex, Weak};

use seams::lock;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::json::{from_str, without_position};

/// Longer JSON is not interned, since keeping it would double the size of a unique value.
const JSON_BYTES_MAX: usize = 4096;

/// By hash. A tree shrinks by itself, and never pauses to rehash.
static TABLE: Mutex<BTreeMap<u64, Weak<dyn Any + Send + Sync>>> = Mutex::new(BTreeMap::new());
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

thread_local! {
    /// The default of each type. Most objects need several, so they bypass the table's hash and lock.
    static DEFAULTS: RefCell<Vec<Box<dyn Any>>> = const { RefCell::new(Vec::new()) };
}

/// A shared, copy-on-write value. Deserializing looks it up by its JSON, and parses that only on a miss.
///
/// It cannot be deserialized through `#[serde(flatten)]` or an untagged enum, which lose the JSON.
#[derive(Clone)]
pub struct Interned<T>(Arc<Entry<T>>);

#[derive(Clone)]
struct Entry<T> {
    /// Its key in the table, if it was entered there.
    hash: Option<u64>,
    /// What it was parsed from.
    json: Option<Box<str>>,
    value: T,
}

impl<T: Clone + Send + Sync + 'static> Interned<T> {
    /// Looks a value up by equality, for values whose JSON differs in parts that a view drops.
    pub fn new(value: T) -> Self
    where
        T: Hash + PartialEq,
    {
        let hash = Self::hash_of(&value);
        let found = Self::find(hash).filter(|found| **found == value);
        found.unwrap_or_else(|| Self::insert(hash, None, &value))
    }

    /// A value that is known to be unique.
    pub fn unshared(value: T) -> Self {
        Self(Arc::new(Entry {
            hash: None,
            json: None,
            value,
        }))
    }

    fn hash_of(key: impl Hash) -> u64 {
        HASHER.hash_one((TypeId::of::<T>(), key))
    }

    fn find(hash: u64) -> Option<Self> {
        let entry = lock(&TABLE).get(&hash)?.upgrade()?;
        entry.downcast().ok().map(Self)
    }

    fn insert(hash: u64, json: Option<&str>, value: &T) -> Self {
        let entry = Arc::new(Entry {
            hash: Some(hash),
            json: json.map(Box::from),
            // The lists of a clone have no spare capacity.
            value: value.clone(),
        });
        let weak = Arc::downgrade(&entry);
        lock(&TABLE).insert(hash, weak);
        Self(entry)
    }
}

impl<T> Drop for Entry<T> {
    fn drop(&mut self) {
        if let Some(hash) = self.hash {
            remove_if_unused(hash);
        }
    }
}

/// Another entry may have taken the slot.
fn remove_if_unused(hash: u64) {
    let mut table = lock(&TABLE);
    if table.get(&hash).map(Weak::strong_count) == Some(0) {
        table.remove(&hash);
    }
}

impl<'de, T: Clone + DeserializeOwned + Send + Sync + 'static> Deserialize<'de> for Interned<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let json = Box::<RawValue>::deserialize(from)?;
        let json = json.get();
        let parse = || from_str(json).map_err(|error| D::Error::custom(without_position(error)));
        if json.len() > JSON_BYTES_MAX {
            return parse().map(Self::unshared);
        }
        let hash = Self::hash_of(json);
        match Self::find(hash).filter(|found| found.0.json.as_deref() == Some(json)) {
            Some(found) => Ok(found),
            None => Ok(Self::insert(hash, Some(json), &parse()?)),
        }
    }
}

impl<T: Clone + Default + Send + Sync + 'static> Default for Interned<T> {
    fn default() -> Self {
        let found = DEFAULTS.with_borrow(|all| {
            all.iter()
                .find_map(|one| one.downcast_ref::<Self>())
                .cloned()
        });
        found.unwrap_or_else(|| {
            let default = Self::unshared(T::default());
            DEFAULTS.with_borrow_mut(|all| all.push(Box::new(default.clone())));
            default
        })
    }
}

impl<T> Deref for Interned<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.value
    }
}

impl<T: Clone> DerefMut for Interned<T> {
    fn deref_mut(&mut self) -> &mut T {
        // This detaches the value from the table's weak reference too.
        &mut Arc::make_mut(&mut self.0).value
    }
}

impl<T: PartialEq> PartialEq for Interned<T> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || **self == **other
    }
}

/// Only for nesting in [`Interned::new`]: equal values from different JSON hash differently, so there is no `Eq`.
impl<T> Hash for Interned<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash.hash(state);
    }
}

impl<T: fmt::Debug> fmt::Debug for Interned<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.value.fmt(out)
    }
}

/// Makes the fields of a view's [`Interned`] part, named `shared`, accessible as its own.
#[macro_export]
macro_rules! deref_to_shared {
    ($view:ty, $shared:ty) => {
        impl std::ops::Deref for $view {
            type Target = $shared;

            fn deref(&self) -> &$shared {
                &self.shared
            }
        }

        impl std::ops::DerefMut for $view {
            fn deref_mut(&mut self) -> &mut $shared {
                &mut self.shared
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> Interned<Vec<u32>> {
        from_str(json).unwrap()
    }

    #[test]
    fn an_entry_is_shared_and_ends_with_its_last_user() {
        let [first, second] = ["[1]"; 2].map(parse);
        assert!(Arc::ptr_eq(&first.0, &second.0));
        let hash = first.0.hash.unwrap();
        drop(first);
        assert!(lock(&TABLE).contains_key(&hash));
        drop(second);
        assert!(!lock(&TABLE).contains_key(&hash));
    }

    #[test]
    fn a_change_reaches_no_other_user() {
        let [mut first, mut last] = ["[2]"; 2].map(parse);
        first.push(3);
        last.push(4);
        assert_eq!(*parse("[2]"), [2]);
        assert_eq!(*first, [2, 3]);
        assert_eq!(*last, [2, 4]);
    }

    #[test]
    fn defaults_are_shared_and_stay_empty() {
        let [mut first, second] = <[Interned<Vec<u32>>; 2]>::default();
        assert!(Arc::ptr_eq(&first.0, &second.0));
        drop(second);
        first.push(1);
        assert!(Interned::<Interned<Vec<u32>>>::default().is_empty());
    }

    #[test]
    fn a_collision_yields_the_right_value() {
        type List = Interned<Vec<u32>>;
        let _by_json = List::insert(List::hash_of("[5]"), Some("[6]"), &vec![6]);
        assert_eq!(*parse("[5]"), [5]);
        let _by_value = List::insert(List::hash_of(vec![5_u32]), None, &vec![6]);
        assert_eq!(*List::new(vec![5]), [5]);
    }

    #[test]
    fn long_json_is_not_kept() {
        let long = parse(&format!("{:?}", [7; JSON_BYTES_MAX]));
        assert_eq!(long.len(), JSON_BYTES_MAX);
        assert!(long.0.json.is_none());
    }
}
