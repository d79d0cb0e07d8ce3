//! The collections of custom resources.
//!
//! The cache holds every key of the form `/registry/GROUP.WITH.DOT/PLURAL/…`, whether or not it knows a CRD for it. A
//! collection is created at its first key or its first reader. Until then the resource had no object, so its history is
//! complete from the cache's last fill on.

use std::sync::Arc;

use api::schema::{Link, Type};
use seams::lock;

use super::{Cache, Source, Sources, source_of};
use crate::{Collection, keys};

/// Its lock serialises changes to the set of collections.
pub(super) struct Custom {
    /// A resource without a collection has had no object since this revision.
    empty_since: u64,
    /// The cache's revision at the last sweep.
    swept_at: u64,
    schema: Arc<Type>,
}

impl Default for Custom {
    fn default() -> Self {
        Self {
            empty_since: 0,
            swept_at: 0,
            schema: Arc::new(Type::schemaless("")),
        }
    }
}

impl Custom {
    /// All collections are being reset to a revision.
    pub(super) fn reset(&mut self, revision: u64) {
        (self.empty_since, self.swept_at) = (revision, 0);
    }
}

impl Cache {
    /// The collection of a key prefix, if it has one.
    pub fn find(&self, prefix: &str) -> Option<Arc<Collection>> {
        Some(self.sources.load().get(prefix)?.collection.clone())
    }

    /// The collection of a custom resource's key prefix. It follows the store as long as it is held.
    pub fn custom_collection(&self, prefix: &str) -> Arc<Collection> {
        let custom = lock(&self.custom);
        if let Some(found) = self.find(prefix) {
            return found;
        }
        let collection = Arc::new(Collection::default());
        collection.reset([], custom.empty_since);
        let source = Source {
            prefix: prefix.to_string(),
            schema: Link::Shared(custom.schema.clone()),
            collection: collection.clone(),
        };
        let mut sources = Sources::clone(&self.sources.load());
        sources.insert(prefix.to_string(), Arc::new(source));
        self.sources.store(Arc::new(sources));
        collection
    }

    /// The resource of a key, and the key below its prefix. A custom resource's first key creates its collection.
    pub(super) fn source_for<'k>(&self, key: &'k [u8]) -> Option<(Arc<Source>, &'k str)> {
        let find = || {
            let sources = self.sources.load();
            source_of(&sources, key).map(|(source, local)| (source.clone(), local))
        };
        find().or_else(|| {
            let _held = self.custom_collection(keys::custom_prefix(str::from_utf8(key).ok()?)?);
            find()
        })
    }

    /// Drops the custom collections that are empty, that nobody holds, and that have not changed since the last sweep.
    /// Not to be called while events are taken in.
    pub fn sweep_custom(&self) {
        let mut custom = lock(&self.custom);
        let swept_at = std::mem::replace(&mut custom.swept_at, self.applied());
        let mut sources = Sources::clone(&self.sources.load());
        sources.retain(|_, source| {
            if !source.is_custom() || Arc::strong_count(&source.collection) > 1 {
                return true;
            }
            let (tree, latest, _) = source.collection.state();
            let is_idle = tree.is_empty() && latest <= swept_at;
            if is_idle {
                custom.empty_since = custom.empty_since.max(latest);
            }
            !is_idle
        });
        self.sources.store(Arc::new(sources));
    }
}

impl Source {
    pub(super) fn is_custom(&self) -> bool {
        self.schema.structural.is_some()
    }
}
