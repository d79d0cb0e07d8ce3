//! Writes: one object and what belongs to it, in one transaction of the store.
//!
//! A write names the revision that it expects, so that it can be tried again after an answer was
//! lost: what was written by the first attempt is recognized by the second. [`super::doubt`] has what is less
//! simple about that.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_store::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raft_store::pb::etcdserverpb::request_op::Request as Op;
use raft_store::pb::etcdserverpb::response_op::Response as Done;
use raft_store::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use raft_store::pb::mvccpb::KeyValue;
use raft_store::store::HeadroomClaim;
use raft_store::{Error, Store};
use seams::{Backoff, Seams};
use spans::Span;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::doubt::{Pending, RECEIPT};
use super::{Cache, keys};

/// Between two attempts.
pub(super) const RETRY: Backoff = Backoff::new(Duration::from_millis(20), RETRY_MAX);
pub(super) const RETRY_MAX: Duration = Duration::from_millis(500);
/// A store that has no leader for so long is cut off, or all are: the client may know another server.
pub(super) const LEADERLESS_MAX: Duration = Duration::from_secs(5);

/// How long the store may take to tell of itself.
const STATUS_MAX: Duration = Duration::from_secs(1);

/// Larger JSON is stored as protobuf, as upstream stores it. With its escapes, base64 and field names JSON can be
/// several times as large, and would exceed the store's request limit for objects that upstream accepts.
const JSON_BYTES_MAX: usize = 1 << 20;
/// More operations are grouped into nested transactions. The store's limit of 128 applies to the sum of the
/// lengths of nested lists, so two levels hold some 3900.
const FLAT_OPERATIONS_MAX: usize = 64;

/// What else a write needs or does.
#[derive(Debug, Clone, Default)]
pub struct Along {
    /// What must hold, besides the object being as expected.
    pub compares: Vec<Compare>,
    /// What is written with it.
    pub operations: Vec<RequestOp>,
    /// The lease that the object ends with; 0 is none.
    pub lease: i64,
    /// Who writes, for audits.
    pub stamp: Bytes,
    /// An identical update by another request is as good as this one, which then needs no receipt.
    pub is_interchangeable: bool,
}

impl Along {
    /// Needs a key to have a revision; 0 means that it must not exist.
    pub fn needs(&mut self, key: impl Into<Bytes>, mod_revision: i64) {
        self.compares.push(has_revision(key.into(), mod_revision));
    }

    /// Needs no key below a prefix to have been written after a revision.
    pub fn needs_unchanged(&mut self, prefix: &str, revision: u64) {
        let next = i64::try_from(revision).unwrap_or(i64::MAX - 1) + 1;
        self.compares.push(Compare {
            range_end: keys::end(prefix.as_bytes()).into(),
            result: CompareResult::Less.into(),
            ..has_revision(Bytes::copy_from_slice(prefix.as_bytes()), next)
        });
    }

    /// Needs a key to have been written at most so many times since it was created.
    pub fn needs_version_at_most(&mut self, key: impl Into<Bytes>, version: u64) {
        let next = i64::try_from(version).unwrap_or(i64::MAX).saturating_add(1);
        let next = TargetUnion::Version(next);
        self.compares
            .push(is_less(key.into(), CompareTarget::Version, next));
    }

    /// Needs a key to exist, with a value that does not sort after `value`. Objects may be encrypted, so this is only
    /// for the servers' own keys.
    pub fn needs_value_at_most(&mut self, key: impl Into<Bytes>, value: impl Into<Vec<u8>>) {
        let mut next = value.into();
        next.push(0);
        let next = TargetUnion::Value(next.into());
        self.compares
            .push(is_less(key.into(), CompareTarget::Value, next));
    }

    /// Lets the write into a full store, as long as that has headroom.
    pub fn uses_headroom(&mut self, claim: HeadroomClaim) {
        // It holds whatever the key's revision is.
        self.compares.push(Compare {
            result: CompareResult::NotEqual.into(),
            ..has_revision(claim.key().into(), -1)
        });
    }

    /// Writes another key.
    pub fn puts(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.operations.push(put(key.into(), value.into(), 0));
    }

    /// Deletes another key.
    pub fn deletes(&mut self, key: impl Into<Bytes>) {
        self.operations.push(delete(key.into()));
    }

    /// Deletes all keys below a prefix.
    pub fn deletes_prefix(&mut self, prefix: &str) {
        let request = DeleteRangeRequest {
            key: Bytes::copy_from_slice(prefix.as_bytes()),
            range_end: keys::end(prefix.as_bytes()).into(),
            ..DeleteRangeRequest::default()
        };
        self.operations.push(RequestOp {
            request: Some(Op::RequestDeleteRange(request)),
        });
    }

    /// Runs the operations of `preferred` if its compares hold, and else those of `fallback`. The write succeeds
    /// in both cases.
    pub fn either(&mut self, preferred: Self, fallback: Self) {
        let request = TxnRequest {
            compare: preferred.compares,
            success: preferred.operations,
            failure: fallback.operations,
        };
        self.operations.push(RequestOp {
            request: Some(Op::RequestTxn(request)),
        });
    }
}

/// Why a write did not happen.
#[derive(Debug, Clone, PartialEq)]
pub enum WriteError {
    /// The object is not as expected; this is how it is, none if it is not.
    Changed(Option<KeyValue>),
    /// Something else that was needed does not hold.
    Needs,
    /// The store failed. Whether the write happened is unknown if it timed out.
    Store(Error),
}

impl WriteError {
    /// Whether the store certainly wrote nothing, and may do it if it is asked again.
    pub fn is_passing(&self) -> bool {
        matches!(self, Self::Store(error) if retries(error) == Some(Attempt::Refused))
    }
}

/// What becomes of a key.
pub(super) enum Write {
    Put(Bytes),
    Delete,
}

/// Writes to a store, with retries.
pub struct Writer {
    /// The store.
    pub store: Arc<dyn Store>,
    /// Knows what became of writes.
    pub(super) cache: Arc<Cache>,
    pub(super) seams: Seams,
}

impl Writer {
    /// Writes a key that has a revision; 0 means that it must not exist. Yields the revision of the
    /// write.
    ///
    /// # Errors
    ///
    /// If something is not as expected, or the store fails until the deadline.
    pub async fn put(
        &self,
        key: &str,
        expected: u64,
        value: impl Into<Bytes>,
        along: &Along,
        deadline: Instant,
    ) -> Result<u64, WriteError> {
        let write = Write::Put(value.into());
        let pending = self.pending(key, expected, &write, along);
        self.commit(&pending, deadline).await
    }

    /// Deletes a key that has a revision. Yields the revision of the deletion.
    ///
    /// # Errors
    ///
    /// As [`Self::put`].
    pub async fn delete(
        &self,
        key: &str,
        expected: u64,
        along: &Along,
        deadline: Instant,
    ) -> Result<u64, WriteError> {
        let pending = self.pending(key, expected, &Write::Delete, along);
        match self.commit(&pending, deadline).await {
            Err(WriteError::Store(Error::NoSpace)) if pending.receipt.is_some() => {}
            result => return result,
        }
        // A full store rejects the receipt's put, and only deletes can free its space.
        let without_receipt = Pending {
            receipt: None,
            ..pending
        };
        match self.commit(&without_receipt, deadline).await {
            Ok(revision) => Ok(revision),
            // etcd reports the transaction that exceeds its quota as failed, but commits it.
            Err(error) => self.outcome(&pending, deadline).await?.ok_or(error),
        }
    }

    /// Makes one attempt at a transaction without an object. Returns its revision, if it is known to have happened.
    pub async fn try_commit(&self, along: Along, deadline: Instant) -> Option<u64> {
        let request = TxnRequest {
            compare: along.compares,
            success: grouped(&along.operations),
            failure: Vec::new(),
        };
        let response = timeout_at(deadline, self.store.txn(request, along.stamp)).await;
        let response = response.ok()?.ok().filter(|response| response.succeeded)?;
        Some(response.header?.revision.unsigned_abs())
    }

    /// Reads a key from the store itself.
    ///
    /// # Errors
    ///
    /// If the store fails until the deadline.
    pub async fn read(&self, key: &str, deadline: Instant) -> Result<Option<KeyValue>, Error> {
        let key = Bytes::copy_from_slice(key.as_bytes());
        self.read_at(key, 0, deadline).await
    }

    /// Reads a key as of a revision; 0 is the current one.
    pub async fn read_at(
        &self,
        key: Bytes,
        revision: u64,
        deadline: Instant,
    ) -> Result<Option<KeyValue>, Error> {
        let request = RangeRequest {
            key,
            revision: revision.cast_signed(),
            ..RangeRequest::default()
        };
        Ok(self.range(request, deadline).await?.into_iter().next())
    }

    /// Reads all keys that start with a prefix from the store itself: only for the few that no cache
    /// holds. Values are left out.
    ///
    /// # Errors
    ///
    /// As [`Self::read`].
    pub async fn list(&self, prefix: &str, deadline: Instant) -> Result<Vec<KeyValue>, Error> {
        let request = RangeRequest {
            key: prefix.as_bytes().to_vec().into(),
            range_end: keys::end(prefix.as_bytes()).into(),
            keys_only: true,
            ..RangeRequest::default()
        };
        self.range(request, deadline).await
    }

    /// Bytes of the store's files; none if it does not tell soon.
    pub async fn stored_bytes(&self) -> Option<i64> {
        let status = timeout_at(Instant::now() + STATUS_MAX, self.store.status()).await;
        Some(status.ok()?.ok()?.db_size)
    }

    async fn range(
        &self,
        request: RangeRequest,
        deadline: Instant,
    ) -> Result<Vec<KeyValue>, Error> {
        let response = timeout_at(deadline, self.store.range(request)).await;
        Ok(response.map_err(|_| Error::Timeout)??.kvs)
    }

    async fn commit(&self, pending: &Pending<'_>, deadline: Instant) -> Result<u64, WriteError> {
        let (key, expected, write) = (pending.key, pending.expected, pending.write);
        let patience = Instant::now() + LEADERLESS_MAX;
        let is_held = pending.is_held;
        let mut backoff = RETRY;
        let mut is_doubtful = false;
        let compact = match write {
            Write::Put(value) if value.len() > JSON_BYTES_MAX => self.cache.to_protobuf(key, value),
            _ => None,
        };
        let compact = compact.map(|message| Write::Put(message.into()));
        let stored = compact.as_ref().unwrap_or(write);
        loop {
            let ticket = (is_held && expected == 0).then(|| self.ticket());
            let request = transaction(pending, stored, ticket.as_ref());
            let sent = self.store.txn(request, pending.along.stamp.clone());
            let sent = Span::child("transaction").with("key", key).run(sent);
            let error = match timeout_at(deadline, sent).await {
                Err(_) => return Err(WriteError::Store(Error::Timeout)),
                Ok(Ok(response)) => {
                    match judge(response, expected, write, is_doubtful && !is_held) {
                        // An earlier attempt may have written, and others since.
                        Err(WriteError::Changed(found)) if is_doubtful && is_held => {
                            let outcome = self.outcome(pending, deadline);
                            return outcome.await?.ok_or(WriteError::Changed(found));
                        }
                        judged => return judged,
                    }
                }
                Ok(Err(error)) => error,
            };
            let attempt = retries(&error);
            // A write that was surely refused leaves nothing to be recognized.
            is_doubtful |= attempt == Some(Attempt::Unknown);
            let next = Instant::now() + backoff.next(&*self.seams.rng);
            let end = match is_doubtful {
                true => deadline,
                false => deadline.min(patience),
            };
            if attempt.is_none() || next >= end {
                let known = if is_doubtful { Error::Timeout } else { error };
                return Err(WriteError::Store(known));
            }
            if let (Some(Attempt::Unknown), Some(ticket)) = (attempt, ticket) {
                self.void(&ticket, deadline).await?;
                let outcome = self.outcome(pending, deadline);
                if let Some(revision) = outcome.await? {
                    return Ok(revision);
                }
                // Surely nothing was written. Whoever waited for too long may have made it elsewhere, and
                // deleted it since: then another attempt would bring it back to life.
                is_doubtful = false;
                if Instant::now() >= patience {
                    return Err(WriteError::Store(Error::NoLeader));
                }
            }
            sleep_until(next).await;
        }
    }
}

/// What is known of a failed attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    /// Nothing was written.
    Refused,
    /// Perhaps it was, or will be.
    Unknown,
}

/// Whether a failed write may be tried again, and what is known of the attempt.
pub(super) fn retries(error: &Error) -> Option<Attempt> {
    match error {
        Error::NoLeader | Error::NotLeader | Error::TooManyRequests | Error::Unhealthy => {
            Some(Attempt::Refused)
        }
        Error::LeaderChanged
        | Error::Timeout
        | Error::TimeoutLeaderFail
        | Error::TimeoutConnectionLost
        | Error::TimeoutWaitAppliedIndex => Some(Attempt::Unknown),
        // gRPC's Unavailable.
        Error::Unreachable(_) | Error::Remote { code: 14, .. } => Some(Attempt::Unknown),
        _ => None,
    }
}

/// `stored` is the write in the encoding that the store gets.
fn transaction(pending: &Pending, stored: &Write, ticket: Option<&Bytes>) -> TxnRequest {
    let along = pending.along;
    let key = Bytes::copy_from_slice(pending.key.as_bytes());
    let mut compare = vec![has_revision(
        key.clone(),
        i64::try_from(pending.expected).unwrap_or(i64::MAX),
    )];
    compare.extend(ticket.map(|ticket| has_revision(ticket.clone(), 0)));
    compare.extend(along.compares.iter().cloned());
    let mut success = vec![match stored {
        Write::Put(value) => put(key.clone(), value.clone(), along.lease),
        Write::Delete => delete(key.clone()),
    }];
    let receipt = pending.receipt.clone();
    success.extend(receipt.map(|receipt| put(RECEIPT.into(), receipt, 0)));
    success.extend(grouped(&along.operations));
    let read = RangeRequest {
        key,
        ..RangeRequest::default()
    };
    TxnRequest {
        compare,
        success,
        failure: vec![RequestOp {
            request: Some(Op::RequestRange(read)),
        }],
    }
}

/// The same operations, in nested transactions if there are many.
fn grouped(operations: &[RequestOp]) -> Vec<RequestOp> {
    if operations.len() <= FLAT_OPERATIONS_MAX {
        return operations.to_vec();
    }
    let nested = |group: &[RequestOp]| RequestOp {
        request: Some(Op::RequestTxn(TxnRequest {
            success: group.to_vec(),
            ..TxnRequest::default()
        })),
    };
    let groups = operations.chunks(operations.len().isqrt());
    groups.map(nested).collect()
}

fn judge(
    response: TxnResponse,
    expected: u64,
    write: &Write,
    is_retry: bool,
) -> Result<u64, WriteError> {
    let revision = response.header.map_or(0, |header| header.revision);
    if response.succeeded {
        return Ok(u64::try_from(revision).unwrap_or_default());
    }
    let found = response.responses.into_iter().next();
    let current = match found.and_then(|one| one.response) {
        Some(Done::ResponseRange(range)) => range.kvs.into_iter().next(),
        _ => None,
    };
    let mod_revision = current.as_ref().map_or(0, |pair| pair.mod_revision);
    if u64::try_from(mod_revision).unwrap_or_default() == expected {
        return Err(WriteError::Needs);
    }
    // Keys outside the cache are the servers' own records, for which an identical write is as good as this one.
    if is_retry {
        match (write, &current) {
            (Write::Put(value), Some(pair)) if pair.value == *value => {
                return Ok(u64::try_from(pair.mod_revision).unwrap_or_default());
            }
            (Write::Delete, None) => return Ok(u64::try_from(revision).unwrap_or_default()),
            _ => {}
        }
    }
    Err(WriteError::Changed(current))
}

fn has_revision(key: Bytes, mod_revision: i64) -> Compare {
    Compare {
        key,
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(mod_revision)),
        ..Compare::default()
    }
}

fn is_less(key: Bytes, target: CompareTarget, than: TargetUnion) -> Compare {
    Compare {
        key,
        result: CompareResult::Less.into(),
        target: target.into(),
        target_union: Some(than),
        ..Compare::default()
    }
}

fn put(key: Bytes, value: Bytes, lease: i64) -> RequestOp {
    let request = PutRequest {
        key,
        value,
        lease,
        ..PutRequest::default()
    };
    RequestOp {
        request: Some(Op::RequestPut(request)),
    }
}

fn delete(key: Bytes) -> RequestOp {
    let request = DeleteRangeRequest {
        key,
        ..DeleteRangeRequest::default()
    };
    RequestOp {
        request: Some(Op::RequestDeleteRange(request)),
    }
}
