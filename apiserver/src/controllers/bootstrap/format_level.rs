//! Gives a new cluster the newest format level. Any other cluster keeps its level until an upgrade is finalized.

use raft_store::release;
use tokio::time::Instant;

use crate::error::Outcome;
use crate::instance::Api;
use crate::storage::{Along, WriteError, keys};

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
    let (writer, level) = (&api.storage.writer, release::NEWEST.to_string());
    match writer.put(release::KEY, 0, level, &along, deadline).await {
        Ok(_) | Err(WriteError::Changed(_) | WriteError::Needs) => Ok(()),
        Err(WriteError::Store(error)) => Err(crate::failure::of_store(&error)),
    }
}
