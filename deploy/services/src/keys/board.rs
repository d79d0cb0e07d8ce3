//! One ring and its reports in the store: `/trireme/keys/KIND/ring` and `/trireme/keys/KIND/reports/MEMBER`.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use deploy::keys::ring::{FORMAT, Kind, Phase, Report, Ring};
use raft_store::Store;
use raft_store::mvcc::Mvcc;
use raft_store::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raft_store::pb::etcdserverpb::request_op::Request;
use raft_store::pb::etcdserverpb::{
    Compare, Member, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use raft_store::pb::mvccpb::KeyValue;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The prefix of all keys of this module.
pub(super) const PREFIX: &str = "/trireme/keys/";

/// The state of one kind of keys.
pub struct Board {
    /// Which keys.
    pub kind: Kind,
    cluster: u64,
    /// The revision of the stored ring; 0 if there is none.
    pub revision: i64,
    /// `None` before the first rotation, and if it was stored by the cluster that this one was restored from.
    pub ring: Option<Ring>,
    /// By member ID, also of earlier rings and of removed members.
    pub reports: BTreeMap<u64, Report>,
    /// The members that must acknowledge: all but the witnesses.
    pub masters: Vec<Member>,
    pub(super) witnesses: Vec<Member>,
}

#[derive(Serialize, Deserialize)]
struct Stored<T> {
    format: u32,
    cluster: u64,
    value: T,
}

impl Board {
    /// Reads the ring, then the members. In this order, a master that is missing from the members joined later
    /// and will itself read this ring or a newer one before it serves.
    pub async fn read(
        store: &dyn Store,
        kind: Kind,
        members: impl Future<Output = Result<Vec<Member>>>,
    ) -> Result<Board> {
        let prefix = format!("{PREFIX}{}/", kind.name());
        let range = store.range(prefixed(&prefix)).await;
        let range = range.context("cannot read the state of the keys")?;
        let mut board = Board {
            kind,
            cluster: range.header.map_or(0, |header| header.cluster_id),
            revision: 0,
            ring: None,
            reports: BTreeMap::new(),
            masters: Vec::new(),
            witnesses: Vec::new(),
        };
        for pair in &range.kvs {
            let key = String::from_utf8_lossy(&pair.key);
            let name = key.strip_prefix(&prefix).unwrap_or_default();
            let member = name.strip_prefix("reports/");
            if name == "ring" {
                (board.revision, board.ring) = (pair.mod_revision, board.decode(pair)?);
            } else if let Some(Ok(id)) = member.map(|id| u64::from_str_radix(id, 16)) {
                // The phase waits until its master has replaced an unreadable report.
                let report = board.decode(pair).ok().flatten();
                board.reports.extend(report.map(|report| (id, report)));
            }
        }
        (board.witnesses, board.masters) = members.await?.into_iter().partition(is_witness);
        Ok(board)
    }

    /// A master's report on the current ring.
    pub fn report(&self, member: u64) -> Option<&Report> {
        let report = self.reports.get(&member);
        report.filter(|report| report.revision == self.revision)
    }

    /// The current reports of all masters that have one.
    pub fn reported(&self) -> impl Iterator<Item = (&Member, &Report)> {
        let masters = self.masters.iter();
        masters.filter_map(|master| Some((master, self.report(master.id)?)))
    }

    /// Replaces the ring unless it has changed since it was read. Returns whether it did.
    pub async fn replace(&self, store: &dyn Store, ring: &Ring) -> Result<bool> {
        let request = put_if_unchanged(self.put("ring", ring)?, self.revision);
        let response = store.txn(request, Default::default()).await;
        Ok(response
            .context("cannot store the state of the keys")?
            .succeeded)
    }

    /// Stores a master's report unless it is already there.
    pub(super) async fn submit(
        &self,
        store: &dyn Store,
        member: u64,
        report: &Report,
    ) -> Result<()> {
        if self.reports.get(&member) != Some(report) {
            let put = self.put(&format!("reports/{member:016x}"), report)?;
            let response = store.put(put, Default::default()).await;
            response.context("cannot store this master's report")?;
        }
        Ok(())
    }

    fn put<T: Serialize>(&self, name: &str, value: &T) -> Result<PutRequest> {
        let stored = Stored {
            format: FORMAT,
            cluster: self.cluster,
            value,
        };
        Ok(PutRequest {
            key: format!("{PREFIX}{}/{name}", self.kind.name()).into(),
            value: serde_json::to_vec(&stored)?.into(),
            ..PutRequest::default()
        })
    }

    fn decode<T: DeserializeOwned>(&self, pair: &KeyValue) -> Result<Option<T>> {
        let key = String::from_utf8_lossy(&pair.key);
        let unreadable = || format!("cannot read {key}");
        let stored: Stored<serde_json::Value> =
            serde_json::from_slice(&pair.value).with_context(unreadable)?;
        if stored.format != FORMAT {
            bail!(
                "{key} has format {}, which needs a later release",
                stored.format
            );
        }
        let value = (stored.cluster == self.cluster).then_some(stored.value);
        value
            .map(serde_json::from_value)
            .transpose()
            .with_context(unreadable)
    }
}

/// The revision at which the last rotation or retirement of the keys in a backup ended, by a member's own state.
pub(crate) fn last_rotation(mvcc: &Mvcc) -> raft_store::Result<Option<i64>> {
    let mut last = None;
    for kind in [Kind::Secrets, Kind::Authorities] {
        let request = RangeRequest {
            key: format!("{PREFIX}{}/ring", kind.name()).into(),
            ..RangeRequest::default()
        };
        // A ring of a later format counts as ended: that costs a backup at most.
        let has_ended = |pair: &KeyValue| {
            let stored = serde_json::from_slice::<Stored<Ring>>(&pair.value).ok();
            stored.is_none_or(|stored| stored.value.phase == Phase::Idle)
        };
        let ended = mvcc.range(&request)?.kvs.pop().filter(has_ended);
        last = last.max(ended.map(|pair| pair.mod_revision));
    }
    Ok(last)
}

/// A witness serves no clients and holds none of the keys. A member without a name has not started yet.
pub(super) fn is_witness(member: &Member) -> bool {
    !member.name.is_empty() && member.client_ur_ls.is_empty()
}

/// The range of all keys with a prefix, which ends in `/`.
pub(super) fn prefixed(prefix: &str) -> RangeRequest {
    RangeRequest {
        key: prefix.to_string().into(),
        range_end: format!("{}0", prefix.trim_end_matches('/')).into(),
        ..RangeRequest::default()
    }
}

/// A put that requires its key to be at a revision; 0 for an absent key.
pub(super) fn put_if_unchanged(put: PutRequest, revision: i64) -> TxnRequest {
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: put.key.clone(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Compare::default()
    };
    TxnRequest {
        compare: vec![compare],
        success: vec![RequestOp {
            request: Some(Request::RequestPut(put)),
        }],
        failure: Vec::new(),
    }
}
