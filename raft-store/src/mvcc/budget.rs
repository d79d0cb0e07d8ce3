//! Limits what a transaction or a `prev_kv` reads: a request of a few bytes can name all data many times over.
//!
//! A budget only decides whether a response is built. It never changes what apply writes.

use std::cell::Cell;

use super::history::Past;
use super::index::Index;
use super::keys::VersionRecord;
use super::leases::Leases;
use super::range::range;
use super::span::Span;
use super::state::{Failure, Row, Source};
use crate::error::Error;
use crate::pb::etcdserverpb::{RangeRequest, RangeResponse};

/// The read limit of one request, and of the responses to one batch of entries together. [`Error::ReadTooLarge`] names it.
pub(crate) const READ_BYTES_MAX: usize = 256 << 20;
/// What an entry may read whatever the rest of its batch took: more than one value of the default maximum size.
pub(crate) const READ_BYTES_MIN: usize = 2 << 20;
/// What a key takes in memory besides its name and value.
pub(super) const ROW_BYTES: usize = 128;

/// The bytes that may still be read. The default is exceeded from the start.
#[derive(Default)]
pub(super) struct Budget(Cell<Option<usize>>);

impl Budget {
    pub(super) fn new(bytes: usize) -> Budget {
        Budget(Cell::new(Some(bytes)))
    }

    /// `None` once it is exceeded.
    pub(super) fn left(&self) -> Option<usize> {
        self.0.get()
    }

    pub(super) fn charge(&self, bytes: usize) -> Result<(), Error> {
        let left = self.left().and_then(|left| left.checked_sub(bytes));
        self.0.set(left);
        left.map(drop).ok_or(Error::ReadTooLarge)
    }
}

/// A state whose reads are charged to a budget.
pub(super) struct Metered<'a, S>(pub(super) &'a S, pub(super) &'a Budget);

impl<S: Source> Metered<'_, S> {
    pub(super) fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Failure> {
        let mut response = range(self, request)?;
        // It may have kept the room of the rows that a limit dropped.
        response.kvs.shrink_to_fit();
        let keys = response.kvs.iter().map(|kv| ROW_BYTES + kv.key.len());
        self.1.charge(keys.sum())?;
        Ok(response)
    }
}

impl<S: Source> Source for Metered<'_, S> {
    fn revision(&self) -> i64 {
        self.0.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.0.compact_revision()
    }

    fn index(&self) -> &Index {
        self.0.index()
    }

    fn leases(&self) -> &Leases {
        self.0.leases()
    }

    fn version(&self, key: &[u8], revision: i64) -> Result<VersionRecord, Failure> {
        let version = self.0.version(key, revision)?;
        self.1.charge(version.value.len())?;
        Ok(version)
    }

    fn fill(&self, rows: &mut [Row]) -> Result<(), Failure> {
        let missing = rows.iter().filter(|row| row.value.is_none());
        let lengths = missing.map(|row| row.meta.value_len as usize);
        self.1.charge(lengths.sum())?;
        self.0.fill(rows)
    }

    fn past(&self, span: &Span<'_>, at: i64) -> Result<Past, Failure> {
        self.0.past(span, at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::testing::{apply, decoded, delete, get, nested, put, store, txn};
    use crate::mvcc::{Mvcc, Response};
    use crate::pb::etcdserverpb::compare::CompareTarget;
    use crate::pb::etcdserverpb::{Compare, PutRequest, RequestOp};
    use crate::pb::log::command::Op;

    fn write(ops: Vec<RequestOp>) -> Op {
        Op::Txn(txn(vec![], ops, vec![]))
    }

    /// A store with 1 MiB under the key `big`, at revision 2.
    fn filled() -> Mvcc {
        let mvcc = store();
        apply(&mvcc, [write(vec![put("big", &"x".repeat(1 << 20))])]);
        mvcc
    }

    fn reading(mebibytes: usize) -> Op {
        let reads = txn(vec![], vec![get("b", "c"); mebibytes], vec![]);
        write(vec![put("before", ""), nested(reads), put("after", "")])
    }

    #[test]
    fn a_batch_shares_a_budget_that_never_changes_the_state() {
        let last = write(vec![delete("b", "c")]);
        let ops = [reading(200), reading(200), reading(1), last];
        let leader = filled();
        let outcomes = apply(&leader, ops.clone());
        let errors: Vec<_> = outcomes.into_iter().map(Result::err).collect();
        assert_eq!(errors, [None, Some(Error::ResponseTooLarge), None, None]);

        let follower = filled();
        let entries = decoded(&follower, ops).answering([false; 4]);
        for outcome in follower.apply(entries).unwrap() {
            assert_eq!(outcome, Ok(Response::None));
        }
        assert_eq!(follower.revision(), 6);
        assert_eq!(follower.hash(0), leader.hash(0));
    }

    #[test]
    fn requests_that_read_too_much_are_rejected() {
        let mvcc = filled();
        let rejected = Some(Error::ReadTooLarge);
        let check = |op: Op| mvcc.check_reads(&op, READ_BYTES_MAX).err();
        assert_eq!(check(reading(200)), None);
        assert_eq!(check(reading(300)), rejected);
        let compare = Compare {
            key: "big".into(),
            target: CompareTarget::Value as i32,
            ..Compare::default()
        };
        let compares = txn(vec![compare; 300], vec![], vec![]);
        assert_eq!(check(Op::Txn(compares)), rejected);
        let reads = txn(vec![], vec![get("big", ""); 300], vec![]);
        assert_eq!(mvcc.read_txn(&reads).err(), rejected);
    }

    #[test]
    fn a_batch_that_writes_much_is_applied_completely() {
        let mvcc = filled();
        let rewrite = Op::Put(PutRequest {
            key: "big".into(),
            ignore_value: true,
            ..PutRequest::default()
        });
        assert_eq!(apply(&mvcc, vec![rewrite; 70]).len(), 70);
        assert_eq!(mvcc.revision(), 72);
    }
}
