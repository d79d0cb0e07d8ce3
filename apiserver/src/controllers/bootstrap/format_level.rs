//! Gives a new cluster the format level of the server's newest minor. Any other cluster keeps its level until an upgrade is finalized.

use api::minor::Minor;
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use apiserver_storage::{Along, WriteError, keys};
use raft_store::release;
use tokio::time::{Instant, timeout_at};

use crate::instance::Api;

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
    // Members of 0.2.0 accept any level, and then stop at one that they do not read.
    let readable = timeout_at(deadline, writer.store.newest_level())
        .await
        .unwrap_or(Err(raft_store::Error::Timeout))
        .map_err(|error| failure::of_store(&error))?;
    let level = first_level(api.newest_minor, readable);
    if Minor::of_level(level) < api.newest_minor {
        tracing::warn!(
            minor = %Minor::of_level(readable),
            "the store's release limits the Kubernetes version: upgrade the store, then run `trireme upgrade finalize`"
        );
    }
    let level = level.to_string();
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

/// The newest level that the store reads, and that selects no minor above `minor`.
fn first_level(minor: Minor, readable: u32) -> u32 {
    if readable >= minor.level() {
        minor.level()
    } else {
        minor.first_level().min(readable)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing::{Lossy, OneMember, Server};

    #[test]
    fn an_older_store_selects_no_minor_above_the_servers() {
        let levels = Minor::ALL.map(|minor| [3, 4, 6].map(|store| first_level(minor, store)));
        assert_eq!(levels, [[3, 3, 5], [3, 4, 6]]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_new_cluster_starts_at_a_level_that_its_store_reads() {
        let one = OneMember::start().await;
        let store = Lossy::with_newest_level(Arc::new(one.member.clone()), 3);
        let server = Server::over(Arc::new(store), "one", one).await;
        assert_eq!(release::level(server.store().as_ref()).await.unwrap(), 3);
        assert_eq!(server.api.minor(), Minor::V1_36);
    }
}
