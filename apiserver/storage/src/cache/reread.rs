//! The unreadable objects in the cache: listing them, and replacing those that have become readable.

use std::sync::Arc;

use bytes::Bytes;

use super::{Cache, Source, read};
use crate::Object;

/// The unreadable objects of one resource.
pub struct UnreadableObjects {
    source: Arc<Source>,
    /// Placeholders, by their keys below the resource's prefix.
    pub objects: Vec<(Arc<str>, Arc<Object>)>,
}

impl Cache {
    /// The resources that have unreadable objects.
    pub fn unreadable(&self) -> Vec<UnreadableObjects> {
        let sources = self.sources.load();
        let all = sources.values().map(|source| UnreadableObjects {
            source: source.clone(),
            objects: source.collection.unreadable(),
        });
        all.filter(|found| !found.objects.is_empty()).collect()
    }
}

impl UnreadableObjects {
    /// The prefix of the resource's keys in the store.
    pub fn prefix(&self) -> &str {
        &self.source.prefix
    }

    /// Replaces placeholders, given by their position in [`Self::objects`], with their decrypted values. Objects that
    /// were written meanwhile are left alone.
    pub fn restore(&self, plaintexts: Vec<(usize, Bytes)>) {
        let objects = plaintexts.into_iter().filter_map(|(at, value)| {
            let (key, placeholder) = self.objects.get(at)?;
            let object = read(&self.source, key, placeholder.revision, &value);
            Some((key.clone(), object))
        });
        self.source.collection.restore(objects.collect());
    }
}
