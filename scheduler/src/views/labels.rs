//! Labels, which a pod shares with its siblings and with the view of the controllers.

use std::collections::BTreeMap;

use client::Interned;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The labels of an object, sorted by key.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Labels(pub(super) Interned<Option<BTreeMap<String, String>>>);

impl Labels {
    /// Takes them out of an object's metadata.
    pub(super) fn take(metadata: &mut ObjectMeta) -> Labels {
        Labels(Interned::unshared(metadata.labels.take()))
    }

    /// There are none.
    pub fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(BTreeMap::is_empty)
    }

    /// The value of a label.
    pub fn get(&self, key: &str) -> Option<&String> {
        self.0.as_ref()?.get(key)
    }

    /// Keys and values.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter().flatten()
    }
}
