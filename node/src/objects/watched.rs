//! What the agent keeps in memory of a watched ConfigMap or Secret: a small one whole, a large one by version only.
//!
//! The rule looks at one version of one object, so it holds however objects grow and whichever pods share them.

use std::sync::{Arc, Mutex, Weak};

use client::View;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{Metadata, Resource};
use seams::lock;
use serde::{Deserialize, Deserializer, Serialize};
use tokio::sync::OnceCell;

use super::ObjectError;

/// The most objects that a pod can watch then fit in the smallest allowance.
pub(super) const MAX_KEPT_BYTES: usize = 8 << 10;
/// What an entry of a map takes besides its key and value.
const ENTRY_BYTES: usize = 128;

/// A ConfigMap or a Secret.
pub(crate) trait Data: View<Meta = ObjectMeta> + Resource + Serialize {
    /// The memory that it takes, without its metadata.
    fn bytes(&self) -> usize;

    fn retain_keys(&mut self, is_wanted: impl Fn(&str) -> bool);
}

/// One read of a large object.
type Read<K> = OnceCell<Result<Option<Arc<K>>, ObjectError>>;

#[derive(Clone)]
pub(super) struct Watched<K> {
    metadata: ObjectMeta,
    pub(super) bytes: usize,
    /// `None` for a large one.
    pub(super) object: Option<Arc<K>>,
    read: Arc<Mutex<Weak<Read<K>>>>,
}

impl<K> Watched<K> {
    /// The read in progress, or a new one. A change wakes all of an object's pods at once, and they share its result.
    pub(super) fn join_read(&self) -> Arc<Read<K>> {
        let mut current = lock(&self.read);
        let running = current.upgrade().filter(|read| !read.initialized());
        let read = running.unwrap_or_default();
        *current = Arc::downgrade(&read);
        read
    }
}

/// Drops all metadata but the identity and version. Labels and annotations can be larger than the data.
pub(super) fn without_labels<K: View<Meta = ObjectMeta>>(mut object: K) -> K {
    let all = std::mem::take(object.meta_mut());
    *object.meta_mut() = ObjectMeta {
        namespace: all.namespace,
        name: all.name,
        uid: all.uid,
        resource_version: all.resource_version,
        ..ObjectMeta::default()
    };
    object
}

impl Data for ConfigMap {
    fn bytes(&self) -> usize {
        let text = self.data.iter().flatten();
        let binary = self.binary_data.iter().flatten();
        let text = text.map(|(key, value)| ENTRY_BYTES + key.len() + value.len());
        let binary = binary.map(|(key, value)| ENTRY_BYTES + key.len() + value.0.len());
        text.chain(binary).sum()
    }

    fn retain_keys(&mut self, is_wanted: impl Fn(&str) -> bool) {
        if let Some(data) = &mut self.data {
            data.retain(|key, _| is_wanted(key));
        }
        if let Some(data) = &mut self.binary_data {
            data.retain(|key, _| is_wanted(key));
        }
    }
}

impl Data for Secret {
    fn bytes(&self) -> usize {
        let data = self.data.iter().flatten();
        let data = data.map(|(key, value)| ENTRY_BYTES + key.len() + value.0.len());
        data.chain(self.type_.as_ref().map(String::len)).sum()
    }

    fn retain_keys(&mut self, is_wanted: impl Fn(&str) -> bool) {
        if let Some(data) = &mut self.data {
            data.retain(|key, _| is_wanted(key));
        }
    }
}

impl<'de, K: Data> Deserialize<'de> for Watched<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let object = without_labels(K::deserialize(deserializer)?);
        let bytes = object.bytes();
        Ok(Self {
            metadata: object.meta().clone(),
            bytes,
            object: (bytes <= MAX_KEPT_BYTES).then(|| Arc::new(object)),
            read: Arc::default(),
        })
    }
}

impl<K: Resource> Resource for Watched<K> {
    const API_VERSION: &'static str = K::API_VERSION;
    const GROUP: &'static str = K::GROUP;
    const KIND: &'static str = K::KIND;
    const VERSION: &'static str = K::VERSION;
    const URL_PATH_SEGMENT: &'static str = K::URL_PATH_SEGMENT;
    type Scope = K::Scope;
}

impl<K: Resource> Metadata for Watched<K> {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn no_field_lets_an_object_take_more_memory() {
        let large = "x".repeat(MAX_KEPT_BYTES + 4);
        let kept = |object: Value| {
            let watched: Watched<Secret> = client::from_value(object).unwrap();
            assert!(watched.metadata.labels.is_none());
            watched
                .object
                .map(|object| json!(*object)["metadata"].take())
        };
        let metadata = json!({ "name": "s", "labels": { "a": large }, "finalizers": [large] });
        assert_eq!(
            kept(json!({ "metadata": metadata })),
            Some(json!({ "name": "s" }))
        );
        assert_eq!(kept(json!({ "type": large })), None);
        assert_eq!(kept(json!({ "data": { "a": large.repeat(2) } })), None);
        let empty_keys = Value::from_iter((0..100).map(|key| (key.to_string(), "")));
        assert_eq!(kept(json!({ "data": empty_keys })), None);
    }
}
