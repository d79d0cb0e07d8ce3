//! An upgrade in the store, below `/trireme/upgrade/`: `record`, `signature`, `reports/members/NAME` and
//! `reports/nodes/NAME`.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result};
use deploy::config::PublicKeys;
use raft_store::Store;
use raft_store::member::Member;
use raft_store::pb::etcdserverpb::request_op::Request;
use raft_store::pb::etcdserverpb::{Compare, DeleteRangeRequest, RangeRequest, TxnRequest};
use raft_store::pb::mvccpb::KeyValue;
use seams::lock;
use upgrader::{FORMAT, Machine, Report, Rollout, Signature, SignatureError, State};

use super::admission::Admission;
use crate::records::{Stored, decode, encode, prefixed};
use crate::store_key::{self, if_unchanged, local_read, unchanged, write};

const RECORD: &str = "/trireme/upgrade/record";
/// Written with a new record, and read after it. As a field, members of 0.2.0 would drop it when they advance the record.
const SIGNATURE: &str = "/trireme/upgrade/signature";
const REPORTS: &str = "/trireme/upgrade/reports/";

/// The stored rollout.
#[derive(Default)]
pub struct Record {
    /// `None` before the first upgrade, and after a restore or recovery.
    pub rollout: Option<Rollout>,
    /// It may be an earlier rollout's, which vouches only for the checksums that it lists.
    signature: Option<KeyValue>,
    pub(super) revision: i64,
    cluster: u64,
}

/// The record with the machines' reports.
pub struct Board {
    /// See [`Record`].
    pub record: Record,
    /// A machine without a readable report for this rollout has no entry.
    pub states: BTreeMap<Machine, State>,
}

/// A member's copy of the record. It is decoded and verified only when it changes: it names every node, and each of
/// them polls it.
pub(super) struct Cache {
    keys: PublicKeys,
    last: Mutex<Arc<Checked>>,
}

/// A record with a member's verdict.
#[derive(Default)]
pub(super) struct Checked {
    pub(super) record: Record,
    pub(super) admission: Admission,
}

impl Record {
    /// Reads it linearizably.
    pub async fn read(store: &dyn Store) -> Result<Record> {
        let range = store
            .range(RangeRequest {
                key: RECORD.into(),
                ..RangeRequest::default()
            })
            .await;
        let range = range.context("cannot read the state of the upgrade")?;
        let signature = store_key::read(store, SIGNATURE).await;
        Record::decode(
            range.kvs.first(),
            signature.context("cannot read the signature of the upgrade")?,
            range.header.unwrap_or_default().cluster_id,
        )
    }

    fn decode(
        pair: Option<&KeyValue>,
        signature: Option<KeyValue>,
        cluster: u64,
    ) -> Result<Record> {
        Ok(Record {
            rollout: decode(FORMAT, cluster, pair)?,
            signature,
            revision: pair.map_or(0, |pair| pair.mod_revision),
            cluster,
        })
    }

    /// The rollout, if it is in progress.
    pub fn open(&self) -> Option<&Rollout> {
        self.rollout.as_ref().filter(|rollout| rollout.is_open())
    }

    /// Whether a member with these keys lets the rollout proceed.
    pub(super) fn admit(&self, keys: &PublicKeys) -> Admission {
        let signature = || {
            let pair = self.signature.as_ref().ok_or(SignatureError::Missing)?;
            let stored = Stored::<Signature>::decode(pair, FORMAT);
            stored
                .map(|stored| stored.value)
                .map_err(|_| SignatureError::Damaged)
        };
        let admit = |rollout| Admission::of(rollout, keys, signature);
        self.rollout.as_ref().map(admit).unwrap_or_default()
    }

    /// Replaces the record unless it has changed, and returns whether it did.
    pub async fn replace(&self, store: &dyn Store, rollout: &Rollout) -> Result<bool> {
        let writes = [self.put(rollout)?];
        commit(store, if_unchanged(RECORD, self.revision, writes)).await
    }

    /// Like [`Record::replace`] for a new rollout, under a further condition. It deletes the old reports.
    pub async fn begin(
        &self,
        store: &dyn Store,
        rollout: &Rollout,
        signature: Option<&Signature>,
        condition: Compare,
    ) -> Result<bool> {
        let RangeRequest { key, range_end, .. } = prefixed(REPORTS);
        let delete = DeleteRangeRequest {
            key,
            range_end,
            ..DeleteRangeRequest::default()
        };
        let signature = signature.map(|value| encode(FORMAT, self.cluster, value));
        let writes = [
            self.put(rollout)?,
            Request::RequestDeleteRange(delete),
            write(SIGNATURE, signature.transpose()?),
        ];
        let mut txn = if_unchanged(RECORD, self.revision, writes);
        txn.compare.push(condition);
        commit(store, txn).await
    }

    /// Deletes the record unless it has changed, and returns whether it did.
    pub async fn forget(&self, store: &dyn Store) -> Result<bool> {
        let deleted = store_key::swap(store, RECORD, self.revision, None).await?;
        Ok(deleted.is_some())
    }

    /// The condition under which no upgrade is in progress; `None` if one is.
    pub(crate) fn idle(&self) -> Option<Compare> {
        self.open()
            .is_none()
            .then(|| unchanged(RECORD.into(), self.revision))
    }

    fn put(&self, rollout: &Rollout) -> Result<Request> {
        Ok(write(RECORD, Some(encode(FORMAT, self.cluster, rollout)?)))
    }
}

impl Board {
    /// Reads the record, and then the reports.
    pub async fn read(store: &dyn Store) -> Result<Board> {
        let (record, mut states) = (Record::read(store).await?, BTreeMap::new());
        if let Some(rollout) = &record.rollout {
            let range = store.range(prefixed(REPORTS)).await;
            let pairs = range.context("cannot read the machines' reports")?.kvs;
            let pairs: HashMap<&[u8], _> = pairs.iter().map(|pair| (&pair.key[..], pair)).collect();
            states.extend(rollout.machines.iter().filter_map(|machine| {
                let pair = pairs.get(report_key(machine).as_bytes())?;
                let report = Stored::<Report>::decode(pair, FORMAT).ok()?.value;
                (report.rollout == rollout.id).then(|| (machine.clone(), report.state))
            }));
        }
        Ok(Board { record, states })
    }
}

impl Cache {
    pub(super) fn new(keys: PublicKeys) -> Cache {
        Cache {
            keys,
            last: Mutex::default(),
        }
    }

    /// The record as this member has applied it, which may be stale.
    pub(super) fn get(&self, member: &Member) -> Result<Arc<Checked>> {
        let head = member.mvcc().range(&RangeRequest {
            keys_only: true,
            ..local_read(RECORD)
        })?;
        self.at(head.kvs.first().map_or(0, |pair| pair.mod_revision), || {
            let range = member.mvcc().range(&local_read(RECORD))?;
            let signature = member.mvcc().range(&local_read(SIGNATURE))?.kvs.pop();
            Record::decode(range.kvs.first(), signature, member.cluster_id())
        })
    }

    fn at(&self, revision: i64, read: impl FnOnce() -> Result<Record>) -> Result<Arc<Checked>> {
        let mut last = lock(&self.last);
        if last.record.revision != revision {
            let record = read()?;
            let admission = record.admit(&self.keys);
            *last = Arc::new(Checked { record, admission });
        }
        Ok(last.clone())
    }
}

/// Stores a report unless it is already there. Machines repeat theirs, which repairs a write that arrived late.
pub(super) async fn submit(member: &Member, machine: &Machine, report: &Report) -> Result<()> {
    let value = encode(FORMAT, member.cluster_id(), report)?;
    let put = store_key::put(report_key(machine), value);
    let known = member.mvcc().range(&RangeRequest {
        key: put.key.clone(),
        ..RangeRequest::default()
    })?;
    if known.kvs.first().is_none_or(|pair| pair.value != put.value) {
        Store::put(member, put, Default::default())
            .await
            .context("cannot store the report")?;
    }
    Ok(())
}

async fn commit(store: &dyn Store, txn: TxnRequest) -> Result<bool> {
    let response = store.txn(txn, Default::default()).await;
    Ok(response
        .context("cannot store the state of the upgrade")?
        .succeeded)
}

fn report_key(machine: &Machine) -> String {
    match machine {
        Machine::Member(name) => format!("{REPORTS}members/{name}"),
        Machine::Node(name) => format!("{REPORTS}nodes/{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "RWSrUONxJgp9r1jc9WH8xcuosIZYmOgDMb7woEO0N+tiFBOozHxB7Pvw";
    const UNSIGNED: &str = r#"{"id": 7, "servers": [], "authority": "", "machines": [], "skipped": [], "batch": [],
        "package": {"kind": "deb", "bytes": 9, "sha256": "aa", "programSha256": "bb", "architecture": "x86_64",
            "description": {"release": "0.2.0", "formatLevel": 3, "rolloutFormats": [1]}},
        "skipUnavailable": false, "batchSize": 1, "readyTimeoutSeconds": 120, "phase": "preparing"}"#;

    #[test]
    fn a_verdict_lasts_exactly_as_long_as_its_record() {
        let cache = Cache::new(KEY.parse().unwrap());
        let is_admitted = |revision, rollout: Option<&str>| {
            let record = Record {
                rollout: rollout.map(|text| serde_json::from_str(text).unwrap()),
                revision,
                ..Record::default()
            };
            let checked = cache.at(revision, || Ok(record)).unwrap();
            checked.admission.is_admitted()
        };
        assert!(is_admitted(1, None));
        assert!(!is_admitted(2, Some(UNSIGNED)));
        assert!(!is_admitted(2, None), "it was checked again");
        assert!(is_admitted(3, None));
    }
}
