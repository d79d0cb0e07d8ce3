//! Creates the store's own keys, and protects them from clients.
//!
//! Requests are checked and rewritten before they are proposed, so members of every release apply the same entries.
//! No rule depends on the state, which may change before the entry is applied.

use bytes::Bytes;

use crate::error::{Error, Result};
use crate::member::Member;
use crate::mvcc::Response;
use crate::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::response_op::Response as OpResponse;
use crate::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, RangeRequest, RequestOp,
    ResponseOp, TxnRequest, TxnResponse,
};
use crate::pb::log::command::Op;
use crate::release::{KEY, NEWEST, OLDEST, includes, parse_level};
use crate::store::Store;

/// The format level, as a range. Nothing deletes it.
const LEVEL: (&[u8], &[u8]) = (KEY.as_bytes(), b"/trireme/format-level\0");
/// The records of `trireme upgrade apply`. It is a client, so a delete within this range passes.
const ROLLOUT: (&[u8], &[u8]) = (b"/trireme/upgrade/", b"/trireme/upgrade0");

impl Member {
    /// The value of a key that all members may create at once. It becomes `candidate` if there is none.
    pub async fn get_or_create(&self, key: &'static str, candidate: Bytes) -> Result<Bytes> {
        loop {
            let read = RangeRequest {
                key: key.into(),
                ..RangeRequest::default()
            };
            if let Some(found) = self.range(read).await?.kvs.pop() {
                return Ok(found.value);
            }
            let is_absent = Compare {
                result: CompareResult::Equal.into(),
                target: CompareTarget::Version.into(),
                key: key.into(),
                target_union: Some(TargetUnion::Version(0)),
                ..Compare::default()
            };
            let put = Request::RequestPut(PutRequest {
                key: key.into(),
                value: candidate.clone(),
                ..PutRequest::default()
            });
            let create = TxnRequest {
                compare: vec![is_absent],
                success: vec![RequestOp { request: Some(put) }],
                failure: Vec::new(),
            };
            self.txn(create, Bytes::new()).await?;
        }
    }
}

/// Rejects a put that could lower or break the format level. If `op` would delete own keys, returns the operation to
/// propose instead, whose response must go through [`merge`].
pub(super) fn protect(op: &Op) -> Result<Option<Op>> {
    let replacement = match op {
        Op::Put(put) => return check_put(put, &[]).map(|()| None),
        Op::DeleteRange(delete) => split(delete).map(|success| TxnRequest {
            success,
            ..TxnRequest::default()
        }),
        Op::Txn(txn) => check_txn(txn)?.then(|| split_txn(txn)),
        _ => None,
    };
    Ok(replacement.map(Op::Txn))
}

/// The response to `op`, from that to its replacement.
pub(super) fn merge(op: &Op, response: Response) -> Response {
    match (op, response) {
        (Op::Txn(txn), Response::Txn(response)) => Response::Txn(merge_txn(txn, response)),
        (_, Response::Txn(parts)) => Response::DeleteRange(merge_deletes(parts.responses)),
        (_, other) => other,
    }
}

/// The level that the cluster has if this compare holds.
fn proven_level(compare: &Compare) -> Option<u32> {
    if compare.key != KEY
        || !compare.range_end.is_empty()
        || compare.result != CompareResult::Equal as i32
    {
        return None;
    }
    match compare.target_union.as_ref()? {
        TargetUnion::ModRevision(0) if compare.target == CompareTarget::Mod as i32 => Some(OLDEST),
        TargetUnion::Value(value) if compare.target == CompareTarget::Value as i32 => {
            parse_level(value).ok()
        }
        _ => None,
    }
}

/// `known` are the compares that hold when the put runs. For any level but the newest, they must prove that it is no
/// step back.
fn check_put(put: &PutRequest, known: &[Compare]) -> Result<()> {
    let raises = |level: u32| {
        let mut proven = known.iter().filter_map(proven_level);
        level == NEWEST || (level < NEWEST && proven.any(|current| includes(level, current)))
    };
    if put.key != KEY || (put.lease == 0 && parse_level(&put.value).is_ok_and(raises)) {
        return Ok(());
    }
    Err(Error::InvalidArgument(format!(
        "the key {KEY} is reserved: use `trireme upgrade finalize`"
    )))
}

/// Checks all puts, and returns whether any delete must be split.
fn check_txn(txn: &TxnRequest) -> Result<bool> {
    let mut must_split = false;
    for (branch, known) in [(&txn.success, &txn.compare[..]), (&txn.failure, &[][..])] {
        for op in branch {
            match &op.request {
                Some(Request::RequestPut(put)) => check_put(put, known)?,
                Some(Request::RequestDeleteRange(delete)) => must_split |= split(delete).is_some(),
                Some(Request::RequestTxn(nested)) => must_split |= check_txn(nested)?,
                Some(Request::RequestRange(_)) | None => {}
            }
        }
    }
    Ok(must_split)
}

/// The deletes around the own keys: at least one, which may be of an empty range. `None` if it reaches no own key.
fn split(delete: &DeleteRangeRequest) -> Option<Vec<RequestOp>> {
    let part = |from: &[u8], to: &[u8]| RequestOp {
        request: Some(Request::RequestDeleteRange(DeleteRangeRequest {
            key: Bytes::copy_from_slice(from),
            range_end: Bytes::copy_from_slice(to),
            prev_kv: delete.prev_kv,
        })),
    };
    let mut from = &delete.key[..];
    let to = &delete.range_end[..];
    let reaches = |key: &[u8]| to == [0] || key < to;
    if to.is_empty() {
        return (from == LEVEL.0).then(|| vec![part(from, from)]);
    }
    if from >= ROLLOUT.0 && !reaches(ROLLOUT.1) {
        return None;
    }
    let mut parts = Vec::new();
    for (start, end) in [LEVEL, ROLLOUT] {
        if from < end && reaches(start) {
            parts.push(part(from, Ord::max(from, start)));
            from = end;
        }
    }
    if parts.is_empty() {
        return None;
    }
    parts.extend(reaches(from).then(|| part(from, to)));
    Some(parts)
}

/// The parts are not nested, since the decoder of log entries limits the depth.
fn split_txn(txn: &TxnRequest) -> TxnRequest {
    let replace = |op: &RequestOp| match &op.request {
        Some(Request::RequestDeleteRange(delete)) => {
            split(delete).unwrap_or_else(|| vec![op.clone()])
        }
        Some(Request::RequestTxn(nested)) => vec![RequestOp {
            request: Some(Request::RequestTxn(split_txn(nested))),
        }],
        _ => vec![op.clone()],
    };
    TxnRequest {
        compare: txn.compare.clone(),
        success: txn.success.iter().flat_map(replace).collect(),
        failure: txn.failure.iter().flat_map(replace).collect(),
    }
}

fn merge_txn(txn: &TxnRequest, mut merged: TxnResponse) -> TxnResponse {
    let mut parts = std::mem::take(&mut merged.responses).into_iter();
    let branch = match merged.succeeded {
        true => &txn.success,
        false => &txn.failure,
    };
    for op in branch {
        let response = match &op.request {
            Some(Request::RequestDeleteRange(delete)) => {
                let count = split(delete).map_or(1, |deletes| deletes.len());
                let all = merge_deletes(parts.by_ref().take(count));
                Some(OpResponse::ResponseDeleteRange(all))
            }
            request => match (request, parts.next().and_then(|part| part.response)) {
                (Some(Request::RequestTxn(nested)), Some(OpResponse::ResponseTxn(response))) => {
                    Some(OpResponse::ResponseTxn(merge_txn(nested, response)))
                }
                (_, other) => other,
            },
        };
        merged.responses.push(ResponseOp { response });
    }
    merged
}

fn merge_deletes(parts: impl IntoIterator<Item = ResponseOp>) -> DeleteRangeResponse {
    let mut all = DeleteRangeResponse::default();
    for part in parts {
        if let Some(OpResponse::ResponseDeleteRange(part)) = part.response {
            all.header = part.header;
            all.deleted += part.deleted;
            all.prev_kvs.extend(part.prev_kvs);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::testing::{apply, delete, get, nested, put, store, txn};

    const RECORD: &str = "/trireme/upgrade/record";

    #[test]
    fn deletes_act_as_if_the_own_keys_did_not_exist() {
        let others = ["/a", "/trireme/format-level2", "/trireme/upgrade0", "z"];
        let ranges = [
            ("\0", "\0"),
            ("/", "0"),
            (KEY, ""),
            (KEY, RECORD),
            (RECORD, "\0"),
            ("z", "a"),
        ];
        for (key, end) in ranges {
            let plain = store();
            let protected = store();
            let mut puts = others.map(|key| put(key, "")).to_vec();
            apply(&plain, [Op::Txn(txn(vec![], puts.clone(), vec![]))]);
            puts.extend([put(KEY, "3"), put(RECORD, "")]);
            apply(&protected, [Op::Txn(txn(vec![], puts, vec![]))]);

            let inner = txn(vec![], vec![delete(key, end), get("z", "")], vec![]);
            let op = Op::Txn(txn(vec![], vec![nested(inner), delete(key, end)], vec![]));
            let replacement = protect(&op).unwrap().unwrap_or_else(|| op.clone());
            let response = merge(&op, apply(&protected, [replacement]).remove(0).unwrap());
            assert_eq!(response, apply(&plain, [op]).remove(0).unwrap(), "{key}");
            assert_eq!(protected.sizes().keys, plain.sizes().keys + 2, "{key}");
        }
    }

    #[test]
    fn upgrade_commands_pass() {
        let absent = Compare {
            key: KEY.into(),
            target: CompareTarget::Mod as i32,
            target_union: Some(TargetUnion::ModRevision(0)),
            ..Compare::default()
        };
        let check = |success, failure| check_txn(&txn(vec![absent.clone()], success, failure));
        let reports = delete("/trireme/upgrade/reports/", "/trireme/upgrade/reports0");
        assert_eq!(check(vec![put(KEY, "3"), reports], vec![]), Ok(false));
        assert!(check(vec![], vec![put(KEY, "3")]).is_err());
        assert!(check(vec![put(KEY, "2")], vec![]).is_err());
        assert!(check(vec![put(KEY, "99")], vec![]).is_err());
    }

    #[test]
    fn the_level_of_a_held_cluster_replaces_only_those_of_the_same_minor() {
        let accepted = ["1", "2", "3", "4", "5", "6"].map(|current| {
            let is_current = Compare {
                key: KEY.into(),
                target: CompareTarget::Value as i32,
                target_union: Some(TargetUnion::Value(current.into())),
                ..Compare::default()
            };
            check_txn(&txn(vec![is_current], vec![put(KEY, "5")], vec![])).is_ok()
        });
        assert_eq!(accepted, [true, true, true, false, true, false]);
    }
}
