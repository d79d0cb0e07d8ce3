//! One ring and its reports in the store: `/trireme/keys/KIND/ring` and `/trireme/keys/KIND/reports/MEMBER`.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use deploy::keys::ring::{FORMAT, Kind, Phase, Report, Ring};
use raft_store::Store;
use raft_store::mvcc::Mvcc;
use raft_store::pb::etcdserverpb::{Member, PutRequest, RangeRequest};
use raft_store::pb::mvccpb::KeyValue;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::records::{Stored, is_witness, prefixed, put_if_unchanged};

/// The prefix of all keys of this module.
pub(crate) const PREFIX: &str = "/trireme/keys/";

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
        stored.put(format!("{PREFIX}{}/{name}", self.kind.name()))
    }

    fn decode<T: DeserializeOwned>(&self, pair: &KeyValue) -> Result<Option<T>> {
        Ok(Stored::decode(pair, FORMAT)?.of(self.cluster))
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
