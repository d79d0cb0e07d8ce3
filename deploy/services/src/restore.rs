//! The state "restored, unconfirmed". A restore writes the [`Record`], and labels the objects that wait.
//!
//! - `held`: those objects, and their release.
//! - `nodes`: whether a node may still run pods that the restore has removed.
//! - `agent`: releases what the restored cluster has observed since, and publishes the metrics.

mod agent;
mod held;
mod nodes;

use anyhow::{Context, Result, ensure};
use raft_store::Store;
use raft_store::pb::etcdserverpb::Member;
use raft_store::pb::mvccpb::KeyValue;
use serde::{Deserialize, Serialize};

use crate::records::{self, Stored};
use crate::store_key;

pub use agent::start;
pub use held::{Held, Kind};

const FORMAT: u32 = 1;
/// The record is written before the new cluster has an ID. Every restore replaces it.
const NO_CLUSTER: u64 = 0;

/// The latest restore, until it is confirmed and no member or node is awaited.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// Of the backup. The restored cluster has made every later write.
    pub revision: i64,
    /// Whether the objects were released.
    pub is_confirmed: bool,
    /// The peer URLs of the members that have not followed a restore in place yet.
    pub missing_members: Vec<String>,
    /// The keys of objects that were deleted after the backup, as far as that is known.
    pub revived: Vec<String>,
    /// The nodes that may run pods which the API lacks. It is present while objects wait for them, which lasts a while
    /// after the last one has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_nodes: Option<Vec<String>>,
}

impl Record {
    /// Its key in the store.
    pub const KEY: &str = "/trireme/restore";

    /// The record and its mod revision, if there is one.
    pub async fn read(store: &dyn Store) -> Result<Option<(Record, i64)>> {
        let pair = store_key::read(store, Self::KEY).await?;
        pair.map(|pair| Ok((Self::decode(&pair)?, pair.mod_revision)))
            .transpose()
    }

    /// Rejects a later format.
    pub fn decode(pair: &KeyValue) -> Result<Record> {
        Ok(Stored::decode(pair, FORMAT)?.value)
    }

    /// The value to store.
    pub fn encode(&self) -> Result<Vec<u8>> {
        records::encode(FORMAT, NO_CLUSTER, self)
    }

    /// Notes the members that have followed.
    pub fn observe(&mut self, members: &[Member]) {
        self.missing_members
            .retain(|url| !members.iter().any(|one| one.peer_ur_ls.contains(url)));
    }

    /// Replaces the record of this mod revision, or deletes it if nothing is left.
    pub async fn write(&self, store: &dyn Store, expected: i64) -> Result<()> {
        let is_open =
            !self.is_confirmed || !self.missing_members.is_empty() || self.awaited_nodes.is_some();
        let value = is_open.then(|| self.encode()).transpose()?;
        let swapped = store_key::swap(store, Self::KEY, expected, value).await;
        let swapped = swapped.context("cannot store the record of the restore")?;
        ensure!(
            swapped.is_some(),
            "the record of the restore has changed meanwhile"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_stays_readable() {
        let value = r#"{"format":1,"cluster":0,"value":{"revision":7,"isConfirmed":false,"missingMembers":["m"],"revived":["n"]}}"#;
        let record = Record::decode(&KeyValue {
            value: value.into(),
            ..KeyValue::default()
        })
        .unwrap();
        assert_eq!(record.encode().unwrap(), value.as_bytes());
    }
}
