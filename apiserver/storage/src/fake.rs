//! Objects in memory, for tests of whoever reads them.
#![allow(clippy::unwrap_used, missing_docs, reason = "for tests")]

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use api::doc::Doc;

use super::collection::{self, Update};
use super::{Collection, Cursor, Object, Objects, Since, keys};

/// Objects in memory.
#[derive(Default)]
pub struct Fake {
    /// By group and resource.
    collections: Mutex<BTreeMap<(String, String), Arc<Collection>>>,
    revision: AtomicU64,
}

impl Fake {
    pub fn collection(&self, group: &str, resource: &str) -> Arc<Collection> {
        let mut collections = self.collections.lock().unwrap();
        let of = (group.to_string(), resource.to_string());
        collections.entry(of).or_default().clone()
    }

    pub fn put(&self, group: &str, resource: &str, doc: &Doc) {
        self.write(group, resource, &keys::of(doc), Some(doc));
    }

    pub fn literal(&self, group: &str, resource: &str, json: &str) {
        self.put(group, resource, &Doc::literal(json));
    }

    pub fn remove(&self, group: &str, resource: &str, (namespace, name): (&str, &str)) {
        self.write(group, resource, &keys::local(namespace, name), None);
    }

    fn write(&self, group: &str, resource: &str, key: &str, doc: Option<&Doc>) {
        let revision = self.revision.fetch_add(1, Ordering::Relaxed) + 1;
        let now = doc.map(|doc| Arc::new(Object::new(revision, doc.to_string())));
        self.collection(group, resource)
            .apply([Update { revision, key, now }]);
    }
}

impl Objects for Fake {
    fn get(&self, group: &str, resource: &str, namespace: &str, name: &str) -> Option<Arc<Object>> {
        self.collection(group, resource)
            .get(&keys::local(namespace, name))
    }

    fn list(&self, group: &str, resource: &str, namespace: &str) -> Vec<Arc<Object>> {
        let tree = self.collection(group, resource).tree();
        let objects = collection::within(&tree, namespace).map(|(_, object)| object);
        objects
            .filter(|object| object.is_readable())
            .cloned()
            .collect()
    }

    fn version(&self, group: &str, resource: &str) -> u64 {
        self.collection(group, resource).version()
    }

    fn since(&self, group: &str, resource: &str, place: &mut Option<Cursor>) -> Since {
        self.collection(group, resource).since(place)
    }
}
