//! Indexes that are derived from the watch cache, and updated for each changed object rather than rebuilt.
//!
//! No task follows the cache. A reader first applies the changes that the index lacks, so it never sees an older state
//! than the cache had when it asked.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, Weak};

use api::doc::Doc;
use seams::lock;

use super::{Cursor, Object, Objects, Since};

/// An index to which each object contributes one entry, whatever the other objects are.
pub trait Index: Default {
    /// Built-in resources, as group and name. Their changes are read in this order.
    const SOURCES: &[(&str, &str)];

    /// The indexed data of one object.
    type Entry;

    /// The entry of an object of one of the [`Self::SOURCES`].
    fn entry(resource: &str, object: &Doc) -> Self::Entry;

    /// Adds an entry. The object's previous one has been removed.
    fn insert(&mut self, entry: &Self::Entry);

    /// Undoes [`Self::insert`].
    fn remove(&mut self, entry: &Self::Entry);
}

/// An index of the readable objects of its sources.
pub struct Derived<I: Index> {
    index: RwLock<I>,
    /// The index has all changes up to this [`Self::version_of`].
    version: AtomicU64,
    /// One for each of [`Index::SOURCES`]. Locked for the whole of an update.
    sources: Mutex<Vec<Source<I>>>,
}

/// The cursor and the entries of one resource.
struct Source<I: Index> {
    resource: &'static str,
    place: Option<Cursor>,
    /// By key. The weak pointer identifies the object of the entry without keeping its contents alive.
    entries: HashMap<Arc<str>, (Weak<Object>, I::Entry)>,
}

impl<I: Index> Default for Derived<I> {
    fn default() -> Self {
        let sources = I::SOURCES.iter().map(|(_, resource)| Source {
            resource,
            place: None,
            entries: HashMap::new(),
        });
        Self {
            index: RwLock::default(),
            version: AtomicU64::new(0),
            sources: Mutex::new(sources.collect()),
        }
    }
}

impl<I: Index> Derived<I> {
    /// The index, with every change that `objects` had before the call. `objects` must be the same in all calls.
    ///
    /// Hold the guard briefly: an update waits for it, and all other readers wait for the update.
    pub fn read(&self, objects: &dyn Objects) -> RwLockReadGuard<'_, I> {
        if self.version.load(Ordering::Acquire) != Self::version_of(objects) {
            self.update(objects);
        }
        self.index.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Versions only grow, so their sum changes whenever one does.
    fn version_of(objects: &dyn Objects) -> u64 {
        let sources = I::SOURCES.iter();
        sources
            .map(|(group, resource)| objects.version(group, resource))
            .sum()
    }

    fn update(&self, objects: &dyn Objects) {
        let mut sources = lock(&self.sources);
        // Read before the objects, so that a change during the update causes another one.
        let version = Self::version_of(objects);
        if self.version.load(Ordering::Acquire) == version {
            return;
        }
        let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
        for (source, (group, resource)) in sources.iter_mut().zip(I::SOURCES) {
            // Taken meanwhile: after a panic the next update compares all objects, and loses no change.
            let mut place = source.place.take();
            source.follow(&mut index, objects.since(group, resource, &mut place));
            source.place = place;
        }
        self.version.store(version, Ordering::Release);
    }
}

impl<I: Index> Source<I> {
    fn follow(&mut self, index: &mut I, since: Since) {
        match since {
            Since::Changes(changes) => {
                for change in changes {
                    self.set(index, &change.key, change.now.as_ref());
                }
            }
            Since::All(tree) => {
                for (_, (_, entry)) in self.entries.extract_if(|key, _| !tree.contains_key(key)) {
                    index.remove(&entry);
                }
                for (key, object) in &tree {
                    self.set(index, key, Some(object));
                }
            }
        }
    }

    fn set(&mut self, index: &mut I, key: &Arc<str>, now: Option<&Arc<Object>>) {
        let now = now.filter(|object| object.is_readable());
        let known = self.entries.get(key).map(|(object, _)| object.as_ptr());
        if known == now.map(Arc::as_ptr) {
            return;
        }
        if let Some((_, entry)) = self.entries.remove(key) {
            index.remove(&entry);
        }
        if let Some(object) = now {
            let entry = I::entry(self.resource, &object.doc());
            index.insert(&entry);
            self.entries
                .insert(key.clone(), (Arc::downgrade(object), entry));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use seams::{Rng, SeededRng};

    use super::*;
    use crate::collection::Update;
    use crate::fake::Fake;

    #[derive(Default)]
    struct Texts {
        all: BTreeSet<String>,
        inserts: usize,
    }

    impl Index for Texts {
        const SOURCES: &[(&str, &str)] = &[("", "configmaps"), ("", "secrets")];
        type Entry = String;

        fn entry(resource: &str, object: &Doc) -> String {
            format!("{resource} {object}")
        }

        fn insert(&mut self, entry: &String) {
            assert!(self.all.insert(entry.clone()));
            self.inserts += 1;
        }

        fn remove(&mut self, entry: &String) {
            assert!(self.all.remove(entry));
        }
    }

    fn put(fake: &Fake, resource: &str, name: &str, value: u64) {
        let json = format!(r#"{{"metadata":{{"name":"{name}"}},"value":{value}}}"#);
        fake.literal("", resource, &json);
    }

    #[test]
    fn only_the_changed_object_is_indexed_again() {
        let (fake, derived) = (Fake::default(), Derived::<Texts>::default());
        (0..100).for_each(|at| put(&fake, "secrets", &at.to_string(), 0));
        assert_eq!(derived.read(&fake).inserts, 100);
        put(&fake, "secrets", "7", 1);
        assert_eq!(derived.read(&fake).inserts, 101);
        put(&fake, "secrets", "7", 2);
        fake.collection("", "secrets").trim(0);
        assert_eq!(derived.read(&fake).inserts, 102);
    }

    #[test]
    fn the_index_equals_the_readable_objects_after_random_changes() {
        for seed in 0..20 {
            let rng = SeededRng::new(seed);
            let (fake, derived) = (Fake::default(), Derived::<Texts>::default());
            for revision in 0..300 {
                let (_, resource) = Texts::SOURCES[rng.below(2) as usize];
                let (collection, key) = (fake.collection("", resource), &rng.below(6).to_string());
                match rng.below(12) {
                    0 => collection.trim(0),
                    1 => collection.reset(collection.tree().into_iter().skip(1), revision),
                    2 => {
                        let object = Object::unreadable(revision, key.clone(), b"", String::new());
                        let now = Some(Arc::new(object));
                        collection.apply([Update { revision, key, now }]);
                    }
                    3..6 => fake.remove("", resource, ("", key)),
                    _ => put(&fake, resource, key, rng.below(3)),
                }
                if rng.below(3) > 0 {
                    continue;
                }
                let wanted = Texts::SOURCES.iter().flat_map(|(group, resource)| {
                    let objects = fake.list(group, resource, "").into_iter();
                    objects.map(|object| Texts::entry(resource, &object.doc()))
                });
                assert_eq!(
                    derived.read(&fake).all,
                    BTreeSet::from_iter(wanted),
                    "seed {seed}"
                );
            }
        }
    }
}
