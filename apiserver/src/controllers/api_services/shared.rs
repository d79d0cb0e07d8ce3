//! The keys through which servers share what they know of a backend, under `/trireme/apiservices/UID/`.
//!
//! - `discovery` holds the last good `APIResourceList`, so a server that starts while the backend is down
//!   can still list its resources.
//! - `reachable` holds the name of a server whose probes pass, and has a lease. While it exists, no other
//!   server reports its own failure. So `Available` is true while any server reaches the backend, and servers
//!   that disagree do not overwrite each other.

use std::time::Duration;

use api::status::Qualified;
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use apiserver_storage::{Along, WriteError};
use bytes::Bytes;
use raft_store::pb::mvccpb::KeyValue;
use tokio::time::Instant;

use crate::aggregation::{Backend, GROUP, RESOURCE};
use crate::instance::Api;
use crate::registry::myself;

const DISCOVERY: &str = "discovery";
const REACHABLE: &str = "reachable";
/// A larger document may not fit into one value of the store.
const DISCOVERY_BYTES_MAX: usize = 1 << 20;
/// Two probe intervals: the key outlives one late probe.
const REACHABLE_SECONDS: i64 = 60;
/// For one request to the store.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Takes or renews `reachable`, unless another server holds it.
pub(super) async fn claim_reachable(api: &Api, backend: &Backend) -> Outcome<()> {
    let key = Key::read(api, backend, REACHABLE).await?;
    if key
        .value()
        .is_some_and(|holder| holder != api.name.as_bytes())
    {
        return Ok(());
    }
    let lease = api.leases.lease(REACHABLE_SECONDS).await?;
    if key.found.as_ref().is_some_and(|found| found.lease == lease) {
        return Ok(());
    }
    key.write(Some(api.name.as_bytes()), lease).await
}

/// Gives up `reachable` if this server holds it. Returns whether another one does.
pub(super) async fn release_reachable(api: &Api, backend: &Backend) -> Outcome<bool> {
    let key = Key::read(api, backend, REACHABLE).await?;
    match key.value() {
        Some(holder) if holder == api.name.as_bytes() => key.write(None, 0).await.map(|()| false),
        holder => Ok(holder.is_some()),
    }
}

pub(super) async fn save_discovery(api: &Api, backend: &Backend, document: &[u8]) -> Outcome<()> {
    if document.len() > DISCOVERY_BYTES_MAX {
        // An older document would understate the resources.
        return forget(api, backend).await;
    }
    let key = Key::read(api, backend, DISCOVERY).await?;
    match key.value() == Some(document) {
        true => Ok(()),
        false => key.write(Some(document), 0).await,
    }
}

pub(super) async fn load_discovery(api: &Api, backend: &Backend) -> Outcome<Option<Bytes>> {
    let key = Key::read(api, backend, DISCOVERY).await?;
    Ok(key.found.map(|found| found.value))
}

/// Deletes the saved discovery of an APIService; `reachable` expires.
pub(super) async fn forget(api: &Api, backend: &Backend) -> Outcome<()> {
    let key = Key::read(api, backend, DISCOVERY).await?;
    match key.found {
        Some(_) => key.write(None, 0).await,
        None => Ok(()),
    }
}

/// A key as it was read.
struct Key<'a> {
    api: &'a Api,
    name: String,
    found: Option<KeyValue>,
}

impl<'a> Key<'a> {
    async fn read(api: &'a Api, backend: &Backend, leaf: &str) -> Outcome<Self> {
        let name = format!("/trireme/apiservices/{}/{leaf}", backend.spec.uid);
        let found = api
            .storage
            .writer
            .read(&name, Instant::now() + TIMEOUT)
            .await;
        let found = found.map_err(|error| failure::of_store(&error))?;
        Ok(Self { api, name, found })
    }

    fn value(&self) -> Option<&[u8]> {
        self.found.as_ref().map(|found| &*found.value)
    }

    /// Writes or deletes the key. Losing to another server's write is no error: it knows as much.
    async fn write(&self, value: Option<&[u8]>, lease: i64) -> Outcome<()> {
        let expected = self
            .found
            .as_ref()
            .map_or(0, |found| found.mod_revision.cast_unsigned());
        let along = Along {
            lease,
            stamp: self.api.stamp(&myself()),
            ..Along::default()
        };
        let (writer, deadline) = (&self.api.storage.writer, Instant::now() + TIMEOUT);
        let written = match value {
            Some(value) => {
                writer
                    .put(&self.name, expected, value.to_vec(), &along, deadline)
                    .await
            }
            None => writer.delete(&self.name, expected, &along, deadline).await,
        };
        let of = Qualified {
            group: GROUP,
            name: RESOURCE,
        };
        match written {
            Ok(_) | Err(WriteError::Changed(_)) => Ok(()),
            Err(error) => Err(failure::of_write(of, &self.name, &error)),
        }
    }
}
