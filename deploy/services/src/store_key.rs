//! Reads and compare-and-swap on a single key of the store.

use raft_store::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raft_store::pb::etcdserverpb::request_op::Request;
use raft_store::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use raft_store::pb::mvccpb::KeyValue;
use raft_store::{Result, Store};

/// A serializable read: it needs no quorum, and may be stale.
pub fn local_read(key: &'static str) -> RangeRequest {
    RangeRequest {
        key: key.into(),
        serializable: true,
        ..RangeRequest::default()
    }
}

/// Reads a key linearizably.
pub async fn read(store: &dyn Store, key: &'static str) -> Result<Option<KeyValue>> {
    let request = RangeRequest {
        serializable: false,
        ..local_read(key)
    };
    Ok(store.range(request).await?.kvs.pop())
}

/// Writes the key, or deletes it for `None`, if its mod revision is `expected` (0: absent). Returns the revision of
/// the write, or `None` if the key has changed.
pub async fn swap(
    store: &dyn Store,
    key: &'static str,
    expected: i64,
    value: Option<Vec<u8>>,
) -> Result<Option<i64>> {
    let request = match value {
        Some(value) => Request::RequestPut(PutRequest {
            key: key.into(),
            value: value.into(),
            ..PutRequest::default()
        }),
        None => Request::RequestDeleteRange(DeleteRangeRequest {
            key: key.into(),
            ..DeleteRangeRequest::default()
        }),
    };
    let txn = TxnRequest {
        compare: vec![Compare {
            key: key.into(),
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(expected)),
            ..Compare::default()
        }],
        success: vec![RequestOp {
            request: Some(request),
        }],
        failure: Vec::new(),
    };
    let response = store.txn(txn, Default::default()).await?;
    let revision = response.header.map_or(0, |header| header.revision);
    Ok(response.succeeded.then_some(revision))
}
