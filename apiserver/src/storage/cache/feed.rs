//! Resources that come and go while the stream from the store runs, and never hold it up.

use std::sync::Arc;

use raft_store::pb::mvccpb::KeyValue;
use tokio::time::{Instant, timeout_at};

use super::{Behind, Cache, Source, Sources, read, source_of};
use crate::storage::collection::Tree;

/// The cache keeps a resource as long as this lasts.
pub struct Feed {
    cache: Arc<Cache>,
    source: Arc<Source>,
}

impl Cache {
    /// Begins to keep a resource in a new collection, which nobody may read before [`Feed::fill`]. None if its prefix
    /// is taken.
    pub fn feed(self: &Arc<Self>, source: Source) -> Option<Feed> {
        source.collection.hold_back();
        let source = Arc::new(source);
        let before = self.sources.rcu(|sources| {
            let mut sources = Sources::clone(sources);
            let place = sources.entry(source.prefix.clone());
            place.or_insert_with(|| source.clone());
            sources
        });
        let is_new = !before.contains_key(&source.prefix);
        is_new.then(|| Feed {
            cache: self.clone(),
            source,
        })
    }
}

impl Feed {
    /// Reads what the store has of the resource.
    ///
    /// # Errors
    ///
    /// If the store does not answer or the deadline passes first.
    pub async fn fill(&self, deadline: Instant) -> Result<(), Behind> {
        let Self { cache, source } = self;
        // Whatever the stream passed over before it knew the resource is no later than this.
        let revision = cache.catch_up(deadline).await?;
        let sources = cache.sources.load_full();
        let mut tree = Tree::new();
        let take = |pair: KeyValue| {
            if let Some((_, local)) = source_of(&sources, &pair.key) {
                let object = read(source, local, pair.mod_revision.unsigned_abs(), &pair.value);
                tree.insert(local.into(), object);
            }
        };
        let scan = cache.scan(&source.prefix, revision.cast_signed(), false, take);
        timeout_at(deadline, scan)
            .await
            .map_err(|_| Behind::Late(cache.applied()))?
            .map_err(Behind::Store)?;
        source.collection.fill(tree, revision);
        Ok(())
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        // First: a collection that is open has missed nothing.
        self.source.collection.close();
        self.cache.sources.rcu(|sources| {
            let mut sources = Sources::clone(sources);
            sources.remove(&self.source.prefix);
            sources
        });
    }
}
