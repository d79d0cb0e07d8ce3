//! Read-only transactions: they check the preconditions of a write without writing.

use std::sync::Mutex;

use bytes::Bytes;
use raft_store::Error;
use raft_store::pb::etcdserverpb::request_op::Request;
use raft_store::pb::etcdserverpb::response_op::Response;
use raft_store::pb::etcdserverpb::{RangeRequest, RequestOp, TxnRequest, TxnResponse};
use seams::lock;
use tokio::time::{Instant, timeout_at};

use super::{Along, WriteError, Writer, keys};

/// The keys that a decision was based on, with the revisions that the cache had of them.
#[derive(Default)]
pub struct ReadSet(Mutex<Vec<(Bytes, u64)>>);

impl Clone for ReadSet {
    fn clone(&self) -> Self {
        Self(Mutex::new(lock(&self.0).clone()))
    }
}

impl ReadSet {
    /// Adds a key; revision 0 means that it does not exist.
    pub fn add(&self, key: impl Into<Bytes>, revision: u64) {
        lock(&self.0).push((key.into(), revision));
    }

    /// Makes a transaction depend on the keys.
    pub fn guard(&self, along: &mut Along) {
        for (key, revision) in lock(&self.0).iter() {
            along.needs(key.clone(), i64::try_from(*revision).unwrap_or(i64::MAX));
        }
    }
}

impl Writer {
    /// Whether no key of `reads` has changed.
    ///
    /// # Errors
    ///
    /// If the store does not answer.
    pub async fn is_current(&self, reads: &ReadSet, deadline: Instant) -> Result<bool, Error> {
        let mut along = Along::default();
        reads.guard(&mut along);
        if along.compares.is_empty() {
            return Ok(true);
        }
        let response = self.compare(along, keys::POLICIES.into(), deadline).await;
        Ok(response?.succeeded)
    }

    /// Checks that a key has a revision (0: that it does not exist) and that no key of `reads` has
    /// changed.
    ///
    /// # Errors
    ///
    /// As [`Self::put`].
    pub async fn verify(
        &self,
        key: &str,
        expected: u64,
        reads: &ReadSet,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let mut along = Along::default();
        along.needs(key.clone(), i64::try_from(expected).unwrap_or(i64::MAX));
        reads.guard(&mut along);
        let response = self.compare(along, key, deadline).await;
        let response = response.map_err(WriteError::Store)?;
        if response.succeeded {
            return Ok(());
        }
        let mut responses = response.responses.into_iter();
        let current = match responses.next().and_then(|one| one.response) {
            Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        };
        let revision = current.as_ref().map_or(0, |pair| pair.mod_revision);
        match revision.unsigned_abs() == expected {
            true => Err(WriteError::Needs),
            false => Err(WriteError::Changed(current)),
        }
    }

    /// Evaluates the compares, and reads `key` if one fails.
    async fn compare(
        &self,
        along: Along,
        key: Bytes,
        deadline: Instant,
    ) -> Result<TxnResponse, Error> {
        // A transaction without a range would count as serializable, and could read stale state.
        let read = RangeRequest {
            key,
            ..RangeRequest::default()
        };
        let request = TxnRequest {
            compare: along.compares,
            success: Vec::new(),
            failure: vec![RequestOp {
                request: Some(Request::RequestRange(read)),
            }],
        };
        let response = timeout_at(deadline, self.store.txn(request, Bytes::new())).await;
        response.unwrap_or(Err(Error::Timeout))
    }
}
