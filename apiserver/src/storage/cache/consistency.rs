//! Detects that the store's data was replaced while the cache had no watch, as by a restore.

use raft_store::Error;
use raft_store::pb::etcdserverpb::RangeRequest;

use super::{Cache, collections};

impl Cache {
    /// Whether the store had exactly the cached keys, with their revisions, at the revision that the cache is at. Only
    /// the task that feeds the cache may call this.
    pub(super) async fn matches_store(&self, revision: u64) -> Result<bool, Error> {
        let request = RangeRequest {
            revision: i64::try_from(revision).unwrap_or(i64::MAX),
            keys_only: true,
            ..RangeRequest::default()
        };
        let (mut stored, mut are_cached) = (0, true);
        self.scan(request, |pair| {
            if let Some((source, key)) = self.source_for(&pair.key) {
                // The tree also has the placeholders of unreadable objects.
                let cached = source
                    .collection
                    .tree()
                    .get(key)
                    .map(|object| object.revision);
                are_cached &= cached == Some(pair.mod_revision.unsigned_abs());
                stored += 1;
            }
        })
        .await?;
        let cached: usize = collections(&self.sources.load())
            .map(|one| one.tree().len())
            .sum();
        Ok(are_cached && cached == stored)
    }
}
