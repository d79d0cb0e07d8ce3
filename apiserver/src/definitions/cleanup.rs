//! Deletes the objects of a deleted CRD.

use std::sync::Arc;

use api::metadata;
use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Object;
use apiserver_storage::failure;
use futures::FutureExt;
use futures::stream::{self, StreamExt};
use tokio::sync::watch;
use tokio::time::Instant;

use super::TIMEOUT;
use crate::instance::Api;
use crate::registry::custom::Definition;
use crate::registry::delete::DeleteOptions;
use crate::registry::{Own, Row, is_restart};

/// Deletions in one pass, so that a large resource does not hold up other CRDs.
const BATCH: usize = 1000;
/// Deletions in flight.
const CONCURRENCY: usize = 16;

/// The state of a deleted CRD's objects.
pub(super) enum Objects {
    /// Some were just deleted.
    Going,
    /// The rest waits for finalizers.
    Held,
    /// None is left, and none can follow.
    Gone,
}

/// Deletes some objects. `bells` gets one that rings when they change.
pub(super) async fn delete_objects(
    api: &Api,
    definition: &Arc<Definition>,
    bells: &mut Vec<watch::Receiver<u64>>,
) -> Outcome<Objects> {
    // Its keys may be those of the built-in resource.
    if definition.overlaps_built_in() {
        return Ok(Objects::Gone);
    }
    let row = api.registry.definitions().row_for_cleanup(definition)?;
    let stored = row.stored.as_ref().ok_or_else(Status::no_such_resource)?;
    bells.push(stored.collection.bell());
    let tree = stored.collection.tree();
    if tree.is_empty() {
        // Every create compares the CRD's revision, so none commits after this read.
        let deadline = Instant::now() + TIMEOUT;
        let keys = api.storage.writer.list(&stored.prefix, deadline).await;
        return Ok(
            match keys.map_err(|error| failure::of_store(&error))?.is_empty() {
                true => Objects::Gone,
                false => Objects::Going,
            },
        );
    }
    let is_unmarked =
        |object: &Object| metadata::text(&object.doc(), "deletionTimestamp").is_empty();
    let mut deletions = Vec::new();
    for (key, object) in &tree {
        if deletions.len() == BATCH {
            break;
        }
        if is_unmarked(object) {
            deletions.push(delete(api, &row, key).boxed());
        }
    }
    if deletions.is_empty() {
        return Ok(Objects::Held);
    }
    let outcomes: Vec<_> = stream::iter(deletions)
        .buffer_unordered(CONCURRENCY)
        .collect()
        .await;
    outcomes.into_iter().collect::<Outcome<()>>()?;
    Ok(Objects::Going)
}

/// As upstream does, this bypasses webhooks and policies.
async fn delete(api: &Api, row: &Arc<Row>, key: &str) -> Outcome<()> {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    let own = Own::of(row.clone(), "delete", (namespace, name)).without_extensions();
    let options = DeleteOptions::default();
    match own.call(api)?.delete_named(namespace, name, &options).await {
        // A change of the CRD causes another pass.
        Err(status) if status.reason != "NotFound" && !is_restart(&status) => Err(status),
        _ => Ok(()),
    }
}
