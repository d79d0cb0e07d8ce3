//! Reads, watches and compare-and-swap on a single key of the store.

use bytes::Bytes;
use raft_store::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raft_store::pb::etcdserverpb::request_op::Request;
use raft_store::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCreateRequest,
};
use raft_store::pb::mvccpb::KeyValue;
use raft_store::{Result, Store, WatchStream};

/// A serializable read: it needs no quorum, and may be stale.
pub fn local_read(key: &str) -> RangeRequest {
    RangeRequest {
        key: key.to_owned().into(),
        serializable: true,
        ..RangeRequest::default()
    }
}

/// Reads a key linearizably.
pub async fn read(store: &dyn Store, key: &str) -> Result<Option<KeyValue>> {
    let request = RangeRequest {
        serializable: false,
        ..local_read(key)
    };
    Ok(store.range(request).await?.kvs.pop())
}

/// Watches the keys that a request reads, from now on.
pub(crate) async fn watch(store: &dyn Store, keys: RangeRequest) -> Result<Box<dyn WatchStream>> {
    let request = WatchCreateRequest {
        key: keys.key,
        range_end: keys.range_end,
        ..WatchCreateRequest::default()
    };
    store.watch(request).await
}

/// Writes the key, or deletes it for `None`, if its mod revision is `expected` (0: absent). Returns the revision of
/// the write, or `None` if the key has changed.
pub async fn swap(
    store: &dyn Store,
    key: &str,
    expected: i64,
    value: Option<Vec<u8>>,
) -> Result<Option<i64>> {
    let txn = if_unchanged(key.to_owned(), expected, [write(key, value)]);
    let response = store.txn(txn, Default::default()).await?;
    let revision = response.header.map_or(0, |header| header.revision);
    Ok(response.succeeded.then_some(revision))
}

/// Writes the key if it has the value `expected` (`None`: absent). Returns whether it did.
pub async fn swap_value(
    store: &dyn Store,
    key: &str,
    expected: Option<Bytes>,
    value: Vec<u8>,
) -> Result<bool> {
    let mut txn = if_unchanged(key.to_owned(), 0, [write(key, Some(value))]);
    if let Some(expected) = expected {
        txn.compare = vec![Compare {
            target: CompareTarget::Value.into(),
            target_union: Some(TargetUnion::Value(expected)),
            ..unchanged(key.to_owned().into(), 0)
        }];
    }
    Ok(store.txn(txn, Default::default()).await?.succeeded)
}

pub(crate) fn put(key: String, value: Vec<u8>) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: value.into(),
        ..PutRequest::default()
    }
}

/// A put, or a delete for `None`.
pub(crate) fn write(key: &str, value: Option<Vec<u8>>) -> Request {
    match value {
        Some(value) => Request::RequestPut(put(key.into(), value)),
        None => Request::RequestDeleteRange(DeleteRangeRequest {
            key: key.to_owned().into(),
            ..DeleteRangeRequest::default()
        }),
    }
}

/// A transaction that requires a key to be at a revision; 0 for an absent key.
pub(crate) fn if_unchanged(
    key: impl Into<Bytes>,
    revision: i64,
    writes: impl IntoIterator<Item = Request>,
) -> TxnRequest {
    let writes = writes.into_iter().map(Some);
    TxnRequest {
        compare: vec![unchanged(key.into(), revision)],
        success: writes.map(|request| RequestOp { request }).collect(),
        failure: Vec::new(),
    }
}

/// The condition that a key is at a revision; 0 for an absent key.
pub(crate) fn unchanged(key: Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key,
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Compare::default()
    }
}
