//! Stores in memory and requests for tests.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use seams::FaultDisk;

use super::{Decoded, Entry, Mvcc, MvccConfig, Outcome};
use crate::engine::{Engine, MemoryEngine};
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use crate::pb::log::{Command, command::Op};
use crate::position::LogPosition;

pub(crate) fn engine() -> Arc<dyn Engine> {
    let disk = Arc::new(FaultDisk::new(1));
    Arc::new(MemoryEngine::open(disk, Path::new("/db")).unwrap())
}

pub(crate) fn store() -> Mvcc {
    Mvcc::open(engine(), MvccConfig::default()).unwrap()
}

/// Applies commands as one batch.
pub(crate) fn apply(store: &Mvcc, ops: impl IntoIterator<Item = Op>) -> Vec<Outcome> {
    store.apply(decoded(store, ops)).unwrap()
}

/// Commands as the next entries of a store.
pub(crate) fn decoded(store: &Mvcc, ops: impl IntoIterator<Item = Op>) -> Decoded {
    let first = store.applied().map_or(0, |at| at.index + 1);
    let entry = |(op, index)| {
        let command = Command {
            op: Some(op),
            ..Command::default()
        };
        let entry = Entry::Command(command.encode_to_vec().into());
        (LogPosition { term: 1, index }, entry)
    };
    let entries: Vec<_> = ops.into_iter().zip(first..).map(entry).collect();
    entries.into()
}

pub(crate) fn txn(
    compare: Vec<Compare>,
    success: Vec<RequestOp>,
    failure: Vec<RequestOp>,
) -> TxnRequest {
    TxnRequest {
        compare,
        success,
        failure,
    }
}

fn op(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(crate) fn nested(request: TxnRequest) -> RequestOp {
    op(Request::RequestTxn(request))
}

pub(crate) fn put(key: &str, value: &str) -> RequestOp {
    op(Request::RequestPut(PutRequest {
        key: bytes(key),
        value: bytes(value),
        ..PutRequest::default()
    }))
}

pub(crate) fn get(key: &str, end: &str) -> RequestOp {
    op(Request::RequestRange(RangeRequest {
        key: bytes(key),
        range_end: bytes(end),
        ..RangeRequest::default()
    }))
}

pub(crate) fn delete(key: &str, end: &str) -> RequestOp {
    op(Request::RequestDeleteRange(DeleteRangeRequest {
        key: bytes(key),
        range_end: bytes(end),
        ..DeleteRangeRequest::default()
    }))
}
