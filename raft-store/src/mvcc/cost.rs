//! What reads will cost, estimated from the index: long ones are kept off the threads that serve, and writes that read
//! too much out of the log.

use std::sync::Arc;

use super::budget::{Budget, ROW_BYTES};
use super::check::{has_key_order, has_revision_filters};
use super::history::Past;
use super::range::passes;
use super::span::Span;
use super::state::{Published, Source};
use crate::blocking::{LONG_BYTES, LONG_KEYS};
use crate::error::Result;
use crate::pb::etcdserverpb::compare::CompareTarget;
use crate::pb::etcdserverpb::range_request::SortTarget;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{RangeRequest, TxnRequest};
use crate::pb::log::command::Op;

/// What a compare of a number reads of each key.
const NUMBER_BYTES: usize = 8;

/// Whether a range takes so many keys or bytes that reading them holds up other requests of a thread. What
/// is plainly short is so without a look at the `state`.
pub(super) fn is_long_range(
    request: &RangeRequest,
    state: impl FnOnce() -> Arc<Published>,
) -> bool {
    if request.revision <= 0 && (request.range_end.is_empty() || request.count_only) {
        return false;
    }
    let state = state();
    let keys = range(&state, request);
    keys > LONG_KEYS || charge_range(&state, request, keys, &Budget::new(LONG_BYTES)).is_err()
}

/// Whether commands read so many bytes together. Even single keys can add up to that. It is an upper bound:
/// apply skips the reads of a response that nobody awaits.
pub(super) fn read_much<'a>(state: &Published, mut ops: impl Iterator<Item = &'a Op>) -> bool {
    let budget = Budget::new(LONG_BYTES);
    ops.any(|op| charge(state, op, &budget).is_err())
}

/// As [`is_long_range`], for a transaction that only reads: whichever branch it takes.
pub(super) fn is_long_txn(request: &TxnRequest, state: &Published) -> bool {
    let compares = request.compare.iter().map(|compare| {
        let span = Span::new(&compare.key, &compare.range_end);
        span.count(&state.index)
    });
    let ops = request.success.iter().chain(&request.failure);
    let ranges = ops.map(|op| match &op.request {
        Some(Request::RequestRange(request)) => range(state, request),
        _ => 0,
    });
    compares.chain(ranges).fold(0, usize::saturating_add) > LONG_KEYS
        || charge_txn(state, request, &Budget::new(LONG_BYTES)).is_err()
}

fn range(state: &Published, request: &RangeRequest) -> usize {
    let span = Span::new(&request.key, &request.range_end);
    let keys = match usize::try_from(request.limit) {
        _ if request.count_only => 0,
        Ok(limit) if limit > 0 && stops_at_limit(request) => limit,
        _ => usize::MAX,
    };
    let keys = keys.min(span.count(&state.index));
    if request.revision <= 0 || request.revision >= state.revision() {
        return keys;
    }
    let undone = Past::revisions_to_undo(&state.index, &span, request.revision, state.revision());
    undone.saturating_add(keys)
}

/// Whether nothing is read behind the limit: filters and other orders want to see every key.
pub(super) fn stops_at_limit(request: &RangeRequest) -> bool {
    has_key_order(request) && !has_revision_filters(request)
}

/// Charges what applying a command would read, on all branches. The budget also bounds the work of this estimate.
pub(super) fn charge(state: &Published, op: &Op, budget: &Budget) -> Result<()> {
    match op {
        Op::DeleteRange(delete) if delete.prev_kv => {
            charge_span(state, Span::new(&delete.key, &delete.range_end), budget)
        }
        Op::Put(put) if put.prev_kv || put.ignore_value => {
            charge_span(state, Span::new(&put.key, &[]), budget)
        }
        Op::Txn(txn) => charge_txn(state, txn, budget),
        _ => Ok(()),
    }
}

fn charge_txn(state: &Published, txn: &TxnRequest, budget: &Budget) -> Result<()> {
    for compare in &txn.compare {
        let span = Span::new(&compare.key, &compare.range_end);
        if compare.target == CompareTarget::Value as i32 {
            charge_span(state, span, budget)?;
        } else if !span.is_point() {
            budget.charge(span.count(&state.index) * NUMBER_BYTES)?;
        }
    }
    let mut ops = txn.success.iter().chain(&txn.failure);
    ops.try_for_each(|op| match &op.request {
        Some(Request::RequestRange(request)) => {
            charge_range(state, request, range(state, request), budget)
        }
        Some(Request::RequestPut(put)) if put.prev_kv || put.ignore_value => {
            charge_span(state, Span::new(&put.key, &[]), budget)
        }
        Some(Request::RequestDeleteRange(delete)) if delete.prev_kv => {
            charge_span(state, Span::new(&delete.key, &delete.range_end), budget)
        }
        Some(Request::RequestTxn(nested)) => charge_txn(state, nested, budget),
        _ => Ok(()),
    })
}

fn charge_span(state: &Published, span: Span<'_>, budget: &Budget) -> Result<()> {
    span.entries(&state.index)
        .try_for_each(|(key, meta)| budget.charge(ROW_BYTES + key.len() + meta.value_len as usize))
}

/// `keys` is the result of [`range`].
fn charge_range(
    state: &Published,
    request: &RangeRequest,
    keys: usize,
    budget: &Budget,
) -> Result<()> {
    // Apply fails at a compacted revision with an error of its own, and reads nothing.
    if (1..state.compact_revision()).contains(&request.revision) {
        return Ok(());
    }
    budget.charge(keys.saturating_mul(ROW_BYTES))?;
    let by_value = request.sort_target == SortTarget::Value as i32;
    let rows = match usize::try_from(request.limit) {
        _ if request.count_only => 0,
        Ok(limit) if limit > 0 && !by_value => limit,
        _ => keys,
    };
    let values = usize::from(by_value || !request.keys_only);
    Span::new(&request.key, &request.range_end)
        .entries(&state.index)
        .filter(|(_, meta)| passes(request, meta))
        .take(rows)
        .try_for_each(|(key, meta)| budget.charge(key.len() + values * meta.value_len as usize))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::testing::{apply, decoded, get, put, store, txn};

    #[test]
    fn a_few_large_values_make_a_read_long() {
        for (bytes, is_long) in [(1 << 10, false), (1 << 20, true)] {
            let store = store();
            let keys = ["a", "b", "c", "d", "e"];
            let puts = keys.map(|key| put(key, &"x".repeat(bytes)));
            apply(&store, [Op::Txn(txn(vec![], puts.into(), vec![]))]);
            let page = RangeRequest {
                key: "a".into(),
                range_end: "z".into(),
                limit: 500,
                ..RangeRequest::default()
            };
            assert_eq!(store.is_long_range(&page), is_long);
            let gets = txn(vec![], keys.map(|key| get(key, "")).into(), vec![]);
            assert_eq!(store.is_long_txn(&gets), is_long);
            assert_eq!(store.is_long(&decoded(&store, [Op::Txn(gets)])), is_long);
        }
    }
}
