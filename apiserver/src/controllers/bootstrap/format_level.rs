//! Gives a new cluster the format level of the server's newest minor. Any other cluster keeps its level until an upgrade is finalized.

use api::minor::Minor;
use raft_store::release;
use tokio::time::Instant;

use crate::error::Outcome;
use crate::failure;
use crate::instance::Api;
use crate::storage::{Along, WriteError, keys};

const _: () = assert!(Minor::NEWEST.level() == release::NEWEST);

/// Every release creates this namespace first, and it cannot be deleted: a cluster without it is new.
const FIRST_NAMESPACE: &str = "default";

/// Must succeed before the first namespace is created.
pub(super) async fn initialize(api: &Api, deadline: Instant) -> Outcome<()> {
    let existing = api.objects().get("", "namespaces", "", FIRST_NAMESPACE);
    if existing.is_some() {
        return Ok(());
    }
    let mut along = Along::default();
    along.needs(keys::prefix("", "namespaces", false) + FIRST_NAMESPACE, 0);
    let writer = &api.storage.writer;
    let level = api.newest_minor.level().to_string();
    match writer.put(release::KEY, 0, level, &along, deadline).await {
        Ok(_) | Err(WriteError::Changed(_) | WriteError::Needs) => {}
        Err(WriteError::Store(error)) => return Err(failure::of_store(&error)),
    }
    // The following writes depend on the minor.
    let caught_up = api.storage.cache.catch_up(deadline).await;
    caught_up
        .map(drop)
        .map_err(|error| failure::of_read(&error))
}
