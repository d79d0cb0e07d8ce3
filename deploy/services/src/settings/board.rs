//! The settings in the store, below `/trireme/settings/`: `state/record`, `state/reports/MEMBER`, and the sealed
//! `values/SETTING/VERSION`.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use deploy::master::change::rollout::{FORMAT, Peer, Record, Version};
use deploy::master::change::{Setting, Slot};
use raft_store::Store;
use raft_store::pb::etcdserverpb::{Compare, Member, RangeRequest};
use serde::{Deserialize, Serialize};

use crate::records::{Reports, Stored, encode, peer, prefixed, report_key};
use crate::store_key::{if_unchanged, unchanged, write};

const STATE: &str = "/trireme/settings/state/";
pub(super) const RECORD: &str = "/trireme/settings/state/record";
const REPORTS: &str = "/trireme/settings/state/reports/";

/// The state of the cluster's settings.
#[derive(Default)]
pub struct Board {
    /// Empty before the first change, and after a restore or recovery.
    pub record: Record,
    /// The members of the store, by name.
    pub members: Vec<Member>,
    /// The last report of each member that has one, by ID.
    pub reports: Reports<Report>,
    /// The revision of the record; 0 if there is none.
    pub(super) revision: i64,
    store_revision: i64,
    cluster: u64,
    /// The values that the stored record names, also if it is another cluster's.
    values: Vec<(String, Version)>,
    /// The report of a removed member, which the next write deletes.
    orphan: Option<String>,
}

/// A master's description of its settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The release that wrote it. The report outlasts a rollback of the binary.
    pub release: Option<String>,
    /// The ID of the backup secret, which keys the digests.
    pub secret_id: String,
    /// The settings in its files.
    pub settings: BTreeMap<String, Setting>,
    /// Those that the running process does not use.
    pub needing_restart: Vec<String>,
    /// The last change in its files.
    pub applied: Version,
    /// The uncommitted change that the process started with.
    pub candidate: Option<Version>,
    /// Why its files cannot be read, or a committed change cannot be applied.
    pub problem: Option<String>,
}

impl Board {
    /// Reads the state, then the members, so that the author of every report is a member or was removed.
    pub async fn read(
        store: &dyn Store,
        members: impl Future<Output = Result<Vec<Member>>>,
    ) -> Result<Board> {
        let range = store.range(prefixed(STATE)).await;
        let range = range.context("cannot read the cluster's settings")?;
        let header = range.header.unwrap_or_default();
        let mut board = Board {
            members: members.await?,
            store_revision: header.revision,
            cluster: header.cluster_id,
            ..Board::default()
        };
        board.members.sort_by(|a, b| a.name.cmp(&b.name));
        let mut reports = Vec::new();
        for pair in range.kvs {
            let key = String::from_utf8_lossy(&pair.key);
            let is_author = |member: &Member| key == report_key(REPORTS, member.id);
            if key == RECORD {
                let stored = Stored::<Record>::decode(&pair, FORMAT)?;
                (board.revision, board.values) = (pair.mod_revision, stored.value.values());
                board.record = stored.of(board.cluster).unwrap_or_default();
            } else if board.members.iter().any(is_author) {
                reports.push(pair);
            } else if key.starts_with(REPORTS) {
                board.orphan = Some(key.into_owned());
            }
        }
        board.reports = Reports::decode(FORMAT, board.cluster, REPORTS.into(), &reports);
        Ok(board)
    }

    /// The members but the witnesses and those that have never started, with their reports.
    pub fn masters(&self) -> impl Iterator<Item = (&Member, Option<&Report>)> {
        let masters = self
            .members
            .iter()
            .filter(|one| !one.client_ur_ls.is_empty());
        masters.map(|one| (one, self.reports.get(&one.id)))
    }

    /// The members, of which those with the IDs in `up` respond and are presumed to acknowledge entries.
    pub fn peers(&self, up: &[u64]) -> Vec<Peer> {
        let peer = |member: &Member| peer(member, up.contains(&member.id));
        self.members.iter().map(peer).collect()
    }

    /// The condition under which no master restarts for its settings; `None` if one may.
    pub fn idle(&self) -> Option<Compare> {
        (!is_open(&self.record)).then(|| unchanged(RECORD.into(), self.revision))
    }

    /// A version above all that were used. Revisions rise also across restores.
    pub fn next_version(&self) -> Version {
        let applied = self.reports.values().map(|report| report.applied);
        let failed = self.record.failed.as_ref().map(|(version, _)| *version);
        let used = applied.chain(failed).chain([self.record.target()]);
        used.fold(self.store_revision.unsigned_abs(), Version::max)
            .saturating_add(1)
    }

    /// The place of a value in this cluster.
    pub fn slot(&self, key: &str, version: Version) -> Slot {
        Slot {
            cluster: self.cluster,
            key: key.into(),
            version,
        }
    }

    /// Replaces the record unless it has changed, and returns whether it did. The same transaction writes `values`
    /// and deletes those that are no longer needed.
    pub async fn replace(
        &self,
        store: &dyn Store,
        record: &Record,
        values: Vec<(String, Version, Vec<u8>)>,
    ) -> Result<bool> {
        let mut writes = vec![write(RECORD, Some(encode(FORMAT, self.cluster, record)?))];
        for (key, version, sealed) in values {
            writes.push(write(&value_key(&key, version), Some(sealed)));
        }
        let needed = record.values();
        let unused = self.values.iter().filter(|value| !needed.contains(value));
        writes.extend(unused.map(|(key, version)| write(&value_key(key, *version), None)));
        writes.extend(self.orphan.iter().map(|key| write(key, None)));
        let mut txn = if_unchanged(RECORD, self.revision, writes);
        // An upgrade restarts masters too, so each begins only while the other is idle.
        if is_open(record) && !is_open(&self.record) {
            let idle = crate::upgrade::Record::read(store).await?.idle();
            txn.compare
                .push(idle.context("an upgrade is in progress: see `trireme upgrade status`")?);
        }
        let response = store.txn(txn, Default::default()).await;
        Ok(response
            .context("cannot store the change of the settings")?
            .succeeded)
    }

    /// A sealed value; `None` if it was deleted by hand.
    pub(super) async fn value(
        &self,
        store: &dyn Store,
        key: &str,
        version: Version,
    ) -> Result<Option<Vec<u8>>> {
        let request = RangeRequest {
            key: value_key(key, version).into(),
            revision: self.store_revision,
            ..RangeRequest::default()
        };
        Ok(store
            .range(request)
            .await?
            .kvs
            .pop()
            .map(|pair| pair.value.to_vec()))
    }
}

fn is_open(record: &Record) -> bool {
    record.change.is_some() || record.turn.is_some()
}

fn value_key(key: &str, version: Version) -> String {
    format!("/trireme/settings/values/{key}/{version}")
}
