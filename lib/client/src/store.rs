//! Objects in memory, by namespace and name, with indexes. No IO and no time: changes go in, and what
//! they change comes out.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::marker::PhantomData;
use std::ops::Bound;
use std::sync::{Arc, PoisonError, RwLock};

use seams::Tasks;

use crate::key::{Key, View};
use crate::object::{Object, downcast_all, downcast_ref};

/// What changed: what there was and what there is now.
pub(crate) type Change = (Option<Arc<dyn Object>>, Option<Arc<dyn Object>>);

/// The keys under which an index finds an object.
pub type IndexBy<V> = fn(&V) -> Vec<String>;

type IndexFn = Box<dyn Fn(&dyn Object) -> Vec<String> + Send + Sync>;

type Names = BTreeMap<Arc<str>, Arc<dyn Object>>;

/// What an index finds under one key. Most find a few objects, and a tree takes the room of eleven.
enum Bucket {
    Few(Vec<(Key, Arc<dyn Object>)>),
    Many(BTreeMap<Key, Arc<dyn Object>>),
}

/// Objects of a bucket that is no tree.
const FEW: usize = 8;

/// Objects and their indexes.
#[derive(Default)]
pub(crate) struct Store {
    namespaces: BTreeMap<Arc<str>, Names>,
    len: usize,
    indexes: Vec<Indexed>,
}

struct Indexed {
    name: &'static str,
    by: IndexFn,
    /// Counts the panics of `by`.
    tasks: Tasks,
    buckets: BTreeMap<String, Bucket>,
}

impl Store {
    /// One object.
    pub(crate) fn get(&self, namespace: &str, name: &str) -> Option<Arc<dyn Object>> {
        self.namespaces.get(namespace)?.get(name).cloned()
    }

    /// All objects.
    pub(crate) fn list(&self) -> Vec<Arc<dyn Object>> {
        let mut all = Vec::with_capacity(self.len);
        all.extend(self.namespaces.values().flat_map(BTreeMap::values).cloned());
        all
    }

    /// The first objects after a key, by namespace and name.
    pub(crate) fn page(&self, after: Option<&Key>, limit: usize) -> Vec<Arc<dyn Object>> {
        let first = Bound::Included(after.map_or("", |key| &*key.namespace));
        let namespaces = self.namespaces.range::<str, _>((first, Bound::Unbounded));
        let objects = namespaces.flat_map(|(namespace, names)| {
            let after = after.filter(|key| key.namespace == *namespace);
            let start = after.map_or(Bound::Unbounded, |key| Bound::Excluded(&*key.name));
            names.range::<str, _>((start, Bound::Unbounded))
        });
        objects.take(limit).map(|(_, one)| one.clone()).collect()
    }

    /// The objects of a namespace.
    pub(crate) fn in_namespace(&self, namespace: &str) -> Vec<Arc<dyn Object>> {
        let names = self.namespaces.get(namespace);
        names.map_or_else(Vec::new, |names| names.values().cloned().collect())
    }

    /// Whether a namespace has any objects.
    pub(crate) fn has_any_in(&self, namespace: &str) -> bool {
        self.namespaces.contains_key(namespace)
    }

    /// How many there are.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// There are none.
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// A new or changed object. One that took the place of another of its name is a deletion and a
    /// creation.
    pub(crate) fn put(&mut self, new: Arc<dyn Object>) -> Vec<Change> {
        let key = self.known_as(new.key());
        let names = self.namespaces.entry(key.namespace.clone()).or_default();
        let old = names.insert(key.name.clone(), new.clone());
        self.len += usize::from(old.is_none());
        for index in &mut self.indexes {
            index.change(&key, old.as_ref(), Some(&new));
        }
        match old {
            Some(old) if old.object_meta().uid() != new.object_meta().uid() => {
                vec![(Some(old), None), (None, Some(new))]
            }
            old => vec![(old, Some(new))],
        }
    }

    /// A key that shares its texts with what is here already.
    fn known_as(&self, key: Key) -> Key {
        let Some((namespace, names)) = self.namespaces.get_key_value(&key.namespace) else {
            return key;
        };
        let name = names.get_key_value(&key.name).map(|(name, _)| name.clone());
        Key {
            namespace: namespace.clone(),
            name: name.unwrap_or(key.name),
        }
    }

    /// An object is gone; this is how it was last.
    pub(crate) fn remove(&mut self, last: Arc<dyn Object>) -> Option<Change> {
        self.take(&last.key())?;
        Some((Some(last), None))
    }

    /// Removes an object by its key.
    pub(crate) fn take(&mut self, key: &Key) -> Option<Arc<dyn Object>> {
        let names = self.namespaces.get_mut(&*key.namespace)?;
        let old = names.remove(&*key.name)?;
        if names.is_empty() {
            self.namespaces.remove(&*key.namespace);
        }
        self.len -= 1;
        for index in &mut self.indexes {
            index.change(key, Some(&old), None);
        }
        Some(old)
    }

    /// These are all objects there are. What did not change is no change.
    pub(crate) fn replace(&mut self, objects: BTreeMap<Key, Arc<dyn Object>>) -> Vec<Change> {
        let mut changes = Vec::new();
        let known = self.namespaces.iter().flat_map(|(namespace, names)| {
            names.keys().map(move |name| Key {
                namespace: namespace.clone(),
                name: name.clone(),
            })
        });
        let gone: Vec<Key> = known.filter(|key| !objects.contains_key(key)).collect();
        for key in gone {
            changes.extend(self.take(&key).map(|old| (Some(old), None)));
        }
        for (key, object) in objects {
            let known = self.get(&key.namespace, &key.name);
            let version = object.object_meta().resource_version();
            if known.is_none_or(|known| known.object_meta().resource_version() != version) {
                changes.extend(self.put(object));
            }
        }
        changes
    }

    fn index(&mut self, name: &'static str, by: IndexFn, tasks: &Tasks) -> usize {
        if let Some(at) = self.indexes.iter().position(|index| index.name == name) {
            return at;
        }
        let buckets = BTreeMap::new();
        let mut index = Indexed {
            name,
            by,
            tasks: tasks.clone(),
            buckets,
        };
        for object in self.list() {
            index.change(&self.known_as(object.key()), None, Some(&object));
        }
        self.indexes.push(index);
        self.indexes.len() - 1
    }
}

impl Indexed {
    /// The keys of an object; none if the index function panics on it.
    fn keys(&self, object: &Arc<dyn Object>) -> Vec<String> {
        let keys = self
            .tasks
            .isolate_call("informer index", || (self.by)(&**object));
        keys.unwrap_or_default()
    }

    fn change(&mut self, key: &Key, old: Option<&Arc<dyn Object>>, new: Option<&Arc<dyn Object>>) {
        let before = old.map(|old| self.keys(old)).unwrap_or_default();
        let after = new.map(|new| self.keys(new)).unwrap_or_default();
        let left = if before == after { Vec::new() } else { before };
        for value in left {
            if let Some(bucket) = self.buckets.get_mut(&value)
                && bucket.is_empty_without(key)
            {
                self.buckets.remove(&value);
            }
        }
        if let Some(new) = new {
            for value in after {
                match self.buckets.entry(value) {
                    Entry::Occupied(bucket) => bucket.into_mut().put(key, new),
                    Entry::Vacant(bucket) => {
                        bucket.insert(Bucket::Few(vec![(key.clone(), new.clone())]));
                    }
                }
            }
        }
    }
}

impl Bucket {
    fn put(&mut self, key: &Key, new: &Arc<dyn Object>) {
        match self {
            Self::Few(objects) => {
                match objects.binary_search_by(|(known, _)| known.cmp(key)) {
                    Ok(at) => objects[at].1 = new.clone(),
                    Err(at) => {
                        objects.reserve_exact(1);
                        objects.insert(at, (key.clone(), new.clone()));
                    }
                }
                if objects.len() > FEW {
                    *self = Self::Many(objects.drain(..).collect());
                }
            }
            Self::Many(objects) => {
                objects.insert(key.clone(), new.clone());
            }
        }
    }

    /// Takes an object out; true if nothing is left.
    fn is_empty_without(&mut self, key: &Key) -> bool {
        match self {
            Self::Few(objects) => {
                objects.retain(|(known, _)| known != key);
                objects.is_empty()
            }
            Self::Many(objects) => {
                objects.remove(key);
                objects.is_empty()
            }
        }
    }

    fn list(&self) -> Vec<Arc<dyn Object>> {
        match self {
            Self::Few(objects) => objects.iter().map(|(_, object)| object.clone()).collect(),
            Self::Many(objects) => objects.values().cloned().collect(),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Few(objects) => objects.len(),
            Self::Many(objects) => objects.len(),
        }
    }
}

/// An index over the objects of an informer.
pub struct Index<V> {
    store: Arc<RwLock<Store>>,
    at: usize,
    view: PhantomData<V>,
}

impl<V> Clone for Index<V> {
    fn clone(&self) -> Self {
        Self {
            store: self.store.clone(),
            at: self.at,
            view: PhantomData,
        }
    }
}

impl<V: View> Index<V> {
    pub(crate) fn new(
        store: &Arc<RwLock<Store>>,
        name: &'static str,
        by: IndexBy<V>,
        tasks: &Tasks,
    ) -> Self {
        let mut locked = store.write().unwrap_or_else(PoisonError::into_inner);
        let at = locked.index(name, Box::new(move |one| by(downcast_ref(one))), tasks);
        drop(locked);
        Self {
            store: store.clone(),
            at,
            view: PhantomData,
        }
    }

    /// The objects under a key.
    pub fn get(&self, key: &str) -> Vec<Arc<V>> {
        let store = self.store.read().unwrap_or_else(PoisonError::into_inner);
        let bucket = store.indexes[self.at].buckets.get(key);
        downcast_all(bucket.map_or_else(Vec::new, Bucket::list))
    }

    /// How many objects are under a key.
    pub fn count(&self, key: &str) -> usize {
        let store = self.store.read().unwrap_or_else(PoisonError::into_inner);
        store.indexes[self.at]
            .buckets
            .get(key)
            .map_or(0, Bucket::len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::ConfigMap;

    fn object(name: &str, uid: &str, version: &str) -> Arc<dyn Object> {
        let mut object = ConfigMap::default();
        object.metadata.namespace = Some("a".to_string());
        object.metadata.name = Some(name.to_string());
        object.metadata.uid = Some(uid.to_string());
        object.metadata.resource_version = Some(version.to_string());
        Arc::new(object)
    }

    fn told(changes: &[Change]) -> Vec<String> {
        let one = |object: &Option<Arc<dyn Object>>| match object
            .as_deref()
            .map(downcast_ref::<ConfigMap>)
        {
            Some(object) => format!(
                "{}:{}@{}",
                object.name(),
                object.uid(),
                object.metadata.resource_version.as_deref().unwrap()
            ),
            None => "-".to_string(),
        };
        let told = changes.iter();
        told.map(|(old, new)| format!("{}>{}", one(old), one(new)))
            .collect()
    }

    #[test]
    fn a_replacement_tells_only_what_changed() {
        let mut store = Store::default();
        for name in ["gone", "same", "changed", "replaced"] {
            store.put(object(name, "1", "5"));
        }
        let now = [
            object("same", "1", "5"),
            object("changed", "1", "6"),
            object("replaced", "2", "7"),
            object("new", "1", "8"),
        ];
        let now = now.into_iter().map(|object| (object.key(), object));
        assert_eq!(
            told(&store.replace(now.collect())),
            [
                "gone:1@5>-",
                "changed:1@5>changed:1@6",
                "->new:1@8",
                "replaced:1@5>-",
                "->replaced:2@7",
            ]
        );
        assert_eq!(store.len(), 4);
        assert_eq!(store.list().len(), 4);
    }

    #[test]
    fn indexes_follow_their_objects() {
        let store = Arc::new(RwLock::new(Store::default()));
        let put = |object| store.write().unwrap().put(object);
        put(object("x", "1", "5"));
        let by: IndexBy<ConfigMap> = |object| vec![object.uid().to_string()];
        let tasks = Tasks::new(seams::Threads::Simulated);
        let index = Index::new(&store, "uid", by, &tasks);
        put(object("y", "1", "6"));
        assert_eq!(Index::new(&store, "uid", by, &tasks).get("1").len(), 2);
        put(object("x", "2", "7"));
        assert_eq!((index.count("1"), index.count("2")), (1, 1));
        store.write().unwrap().remove(object("y", "1", "8"));
        assert_eq!(index.get("1").len(), 0);
        assert_eq!(index.get("2")[0].name(), "x");
    }
}
