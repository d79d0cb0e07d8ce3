//! The records through which masters coordinate in the store: versioned JSON that names its cluster.

#[cfg(test)]
mod tests;

use anyhow::{Context, Result, ensure};
use raft_store::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raft_store::pb::etcdserverpb::request_op::Request;
use raft_store::pb::etcdserverpb::{
    Compare, Member, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use raft_store::pb::mvccpb::KeyValue;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

/// A record as it is stored.
#[derive(Serialize, Deserialize)]
pub(crate) struct Stored<T> {
    pub(crate) format: u32,
    pub(crate) cluster: u64,
    pub(crate) value: T,
}

impl<T: Serialize> Stored<T> {
    pub(crate) fn put(&self, key: String) -> Result<PutRequest> {
        Ok(PutRequest {
            key: key.into(),
            value: serde_json::to_vec(self)?.into(),
            ..PutRequest::default()
        })
    }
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

/// A witness serves no clients and holds none of the keys. A member without a name has not started yet.
pub(crate) fn is_witness(member: &Member) -> bool {
    !member.name.is_empty() && member.client_ur_ls.is_empty()
}

/// The range of all keys with a prefix, which ends in `/`.
pub(crate) fn prefixed(prefix: &str) -> RangeRequest {
    RangeRequest {
        key: prefix.to_string().into(),
        range_end: format!("{}0", prefix.trim_end_matches('/')).into(),
        ..RangeRequest::default()
    }
}

/// A put that requires its key to be at a revision; 0 for an absent key.
pub(crate) fn put_if_unchanged(put: PutRequest, revision: i64) -> TxnRequest {
    TxnRequest {
        compare: vec![unchanged(put.key.clone(), revision)],
        success: vec![RequestOp {
            request: Some(Request::RequestPut(put)),
        }],
        failure: Vec::new(),
    }
}

/// The condition that a key is at a revision; 0 for an absent key.
pub(crate) fn unchanged(key: bytes::Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key,
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Compare::default()
    }
}
