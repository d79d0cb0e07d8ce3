//! Detects that the store's data was replaced while the cache had no watch, as by a restore.

use std::sync::atomic::Ordering;

use raft_store::Error;
use raft_store::pb::etcdserverpb::RangeRequest;

use super::{Cache, collections};
use crate::keys::{LEASES, ROOT};

impl Cache {
    /// Whether the store had exactly the cached keys, with their revisions, at the revision that the cache is at. Only
    /// the task that feeds the cache may call this.
    pub(super) async fn matches_store(&self, revision: u64) -> Result<bool, Error> {
        let (mut stored, mut are_cached) = (0, true);
        let mut scan = self.scan(ROOT, keys_at(revision));
        while let Some(page) = scan.next_page().await? {
            for pair in page {
                let Some((source, key)) = self.source_for(&pair.key) else {
                    continue;
                };
                // The tree also has the placeholders of unreadable objects.
                let cached = source
                    .collection
                    .tree()
                    .get(key)
                    .map(|object| object.revision);
                are_cached &= cached == Some(pair.mod_revision.unsigned_abs());
                stored += 1;
            }
        }
        let cached: usize = collections(&self.sources.load())
            .map(|one| one.tree().len())
            .sum();
        Ok(are_cached && cached == stored)
    }

    /// As [`Self::matches_store`], for the most recently written object alone. After a fill, this detects another
    /// history without a second scan.
    pub(super) async fn newest_matches_store(&self, revision: u64) -> Result<bool, Error> {
        // The histories may part between the two revisions of a fill.
        let leases_read_at = self.leases_read_at.load(Ordering::Relaxed);
        if leases_read_at > revision && !self.is_newest_stored(LEASES, leases_read_at).await? {
            return Ok(false);
        }
        self.is_newest_stored(ROOT, revision).await
    }

    async fn is_newest_stored(&self, prefix: &str, revision: u64) -> Result<bool, Error> {
        let Some((written, key)) = self.newest(prefix, revision) else {
            return Ok(true);
        };
        let request = RangeRequest {
            key: key.into(),
            ..keys_at(revision)
        };
        let found = self.store.range(request).await?.kvs;
        Ok(found
            .first()
            .is_some_and(|pair| pair.mod_revision.unsigned_abs() == written))
    }

    /// The revision and the key of the most recently written object under a prefix, up to a revision.
    fn newest(&self, prefix: &str, up_to: u64) -> Option<(u64, String)> {
        let sources = self.sources.load();
        let within = sources
            .values()
            .filter(|one| one.prefix.starts_with(prefix));
        let of_each = within.filter_map(|source| {
            let tree = source.collection.tree();
            let known = tree.iter().filter(|(_, object)| object.revision <= up_to);
            let (key, object) = known.max_by_key(|(_, object)| object.revision)?;
            Some((object.revision, format!("{}{key}", source.prefix)))
        });
        of_each.max()
    }
}

fn keys_at(revision: u64) -> RangeRequest {
    RangeRequest {
        revision: i64::try_from(revision).unwrap_or(i64::MAX),
        keys_only: true,
        ..RangeRequest::default()
    }
}
