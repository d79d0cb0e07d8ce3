//! One ring and its reports in the store: `/trireme/keys/KIND/ring` and `/trireme/keys/KIND/reports/MEMBER`.

use anyhow::{Context, Result};
use deploy::keys::ring::{FORMAT, Kind, Phase, Report, Ring};
use raft_store::Store;
use raft_store::mvcc::Mvcc;
use raft_store::pb::etcdserverpb::{Member, RangeRequest};
use raft_store::pb::mvccpb::KeyValue;

use crate::records::{Reports, Stored, decode, encode, is_witness, prefixed};
use crate::store_key;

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
    pub reports: Reports<Report>,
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
        let cluster = range.header.map_or(0, |header| header.cluster_id);
        let pair = range.kvs.iter().find(|pair| pair.key == ring_key(kind));
        let ring = decode(FORMAT, cluster, pair)?;
        let (witnesses, masters) = members.await?.into_iter().partition(is_witness);
        Ok(Board {
            kind,
            cluster,
            revision: pair.map_or(0, |pair| pair.mod_revision),
            ring,
            reports: Reports::decode(FORMAT, cluster, format!("{prefix}reports/"), &range.kvs),
            masters,
            witnesses,
        })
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

    /// Why masters would still trust previous authorities after a retirement, by their current reports.
    pub fn stale_trust(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (master, report) in self.reported() {
            let stale = report.inventory.iter().flat_map(|found| &found.stale);
            lines.extend(stale.map(|why| format!("master {}: {why}", master.name)));
        }
        lines
    }

    /// Replaces the ring unless it has changed since it was read. Returns whether it did.
    pub async fn replace(&self, store: &dyn Store, ring: &Ring) -> Result<bool> {
        let value = Some(encode(FORMAT, self.cluster, ring)?);
        let written = store_key::swap(store, &ring_key(self.kind), self.revision, value).await;
        let revision = written.context("cannot store the state of the keys")?;
        Ok(revision.is_some())
    }
}

fn ring_key(kind: Kind) -> String {
    format!("{PREFIX}{}/ring", kind.name())
}

/// The revision at which the last rotation or retirement of the keys in a backup ended, by a member's own state.
pub fn last_rotation(mvcc: &Mvcc) -> raft_store::Result<Option<i64>> {
    let mut last = None;
    for kind in [Kind::Secrets, Kind::Authorities] {
        let request = RangeRequest {
            key: ring_key(kind).into(),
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
