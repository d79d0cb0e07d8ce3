//! The records through which masters coordinate in the store: versioned JSON that names its cluster.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Deref;

use anyhow::{Context, Result, ensure};
use deploy::master::change::rollout::Peer;
use raft_store::Store;
use raft_store::pb::etcdserverpb::{Member, RangeRequest};
use raft_store::pb::mvccpb::KeyValue;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use crate::store_key;

/// A record as it is stored.
#[derive(Serialize, Deserialize)]
pub(crate) struct Stored<T> {
    format: u32,
    cluster: u64,
    pub(crate) value: T,
}

/// The last report of each member, by ID.
#[derive(Default)]
pub struct Reports<R> {
    prefix: String,
    format: u32,
    cluster: u64,
    by_member: BTreeMap<u64, R>,
}

pub(crate) fn encode(format: u32, cluster: u64, value: &impl Serialize) -> Result<Vec<u8>> {
    Ok(serde_json::to_vec(&Stored {
        format,
        cluster,
        value,
    })?)
}

/// `None` for an absent key, and for the record of another cluster.
pub(crate) fn decode<T: DeserializeOwned>(
    format: u32,
    cluster: u64,
    pair: Option<&KeyValue>,
) -> Result<Option<T>> {
    pair.map_or(Ok(None), |pair| {
        Ok(Stored::decode(pair, format)?.of(cluster))
    })
}

impl<T: DeserializeOwned> Stored<T> {
    /// Rejects any other format.
    pub(crate) fn decode(pair: &KeyValue, format: u32) -> Result<Stored<T>> {
        let key = String::from_utf8_lossy(&pair.key);
        let unreadable = || format!("cannot read {key}");
        let head: Stored<IgnoredAny> =
            serde_json::from_slice(&pair.value).with_context(unreadable)?;
        ensure!(
            head.format == format,
            "{key} has format {}, which needs a later release",
            head.format
        );
        serde_json::from_slice(&pair.value).with_context(unreadable)
    }

    /// The value, unless it was stored by a cluster that this one was restored from.
    pub(crate) fn of(self, cluster: u64) -> Option<T> {
        (self.cluster == cluster).then_some(self.value)
    }
}

impl<R: PartialEq + Serialize + DeserializeOwned> Reports<R> {
    /// Those below `prefix`. A member with an unreadable report has not reported, until it replaces that.
    pub(crate) fn decode(format: u32, cluster: u64, prefix: String, pairs: &[KeyValue]) -> Self {
        let report = |pair: &KeyValue| {
            let id = str::from_utf8(&pair.key).ok()?.strip_prefix(&prefix)?;
            let id = u64::from_str_radix(id, 16).ok()?;
            Some((id, decode(format, cluster, Some(pair)).ok()??))
        };
        Self {
            by_member: pairs.iter().filter_map(report).collect(),
            prefix,
            format,
            cluster,
        }
    }

    /// Stores a master's report unless it is already there.
    pub(crate) async fn submit(&self, store: &dyn Store, member: u64, report: &R) -> Result<()> {
        if self.get(&member) != Some(report) {
            let value = encode(self.format, self.cluster, report)?;
            let put = store_key::put(report_key(&self.prefix, member), value);
            let response = store.put(put, Default::default()).await;
            response.context("cannot store this master's report")?;
        }
        Ok(())
    }
}

impl<R> Deref for Reports<R> {
    type Target = BTreeMap<u64, R>;

    fn deref(&self) -> &Self::Target {
        &self.by_member
    }
}

pub(crate) fn report_key(prefix: &str, member: u64) -> String {
    format!("{prefix}{member:016x}")
}

/// A witness serves no clients and holds none of the keys. A member without a name has not started yet.
pub(crate) fn is_witness(member: &Member) -> bool {
    !member.name.is_empty() && member.client_ur_ls.is_empty()
}

/// A member that acknowledges entries if it is up.
pub(crate) fn peer(member: &Member, is_up: bool) -> Peer {
    Peer {
        id: member.id,
        name: member.name.clone(),
        is_master: !is_witness(member),
        is_voter: !member.is_learner,
        is_up,
        is_acknowledging: is_up,
    }
}

/// The range of all keys with a prefix, which ends in `/`.
pub(crate) fn prefixed(prefix: &str) -> RangeRequest {
    RangeRequest {
        key: prefix.to_string().into(),
        range_end: format!("{}0", prefix.trim_end_matches('/')).into(),
        ..RangeRequest::default()
    }
}
