//! Reads of several prefixes at one revision, for keys that the cache lacks and the objects that belong to them.

use bytes::Bytes;
use raft_store::Error;
use raft_store::pb::etcdserverpb::request_op::Request;
use raft_store::pb::etcdserverpb::response_op::Response;
use raft_store::pb::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use raft_store::pb::mvccpb::KeyValue;
use tokio::time::{Instant, timeout_at};

use super::{Writer, keys};

/// How recent a [`Snapshot`] must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// It has this revision. The nearest member mostly has that, and then needs no quorum.
    AtLeast(u64),
    /// It has every acknowledged write.
    Linearizable,
}

/// A key of a [`Snapshot`].
#[derive(Debug)]
pub struct Entry {
    /// The key without its prefix.
    pub name: String,
    /// The value.
    pub value: Bytes,
    /// The revision of its last write.
    pub revision: u64,
    /// The number of its writes since it was created.
    pub version: u64,
}

/// The keys below `N` prefixes.
pub struct Snapshot<const N: usize> {
    /// The store's revision.
    pub revision: u64,
    /// The keys of each prefix, in order.
    pub entries: [Vec<Entry>; N],
}

impl Writer {
    /// Reads all keys below the prefixes.
    ///
    /// # Errors
    ///
    /// If the store fails, or does not respond until the deadline.
    pub async fn snapshot<const N: usize>(
        &self,
        prefixes: [&str; N],
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<Snapshot<N>, Error> {
        if let Freshness::AtLeast(revision) = freshness {
            let local = self.read_prefixes(prefixes, true, deadline).await?;
            if local.revision >= revision {
                return Ok(local);
            }
        }
        self.read_prefixes(prefixes, false, deadline).await
    }

    async fn read_prefixes<const N: usize>(
        &self,
        prefixes: [&str; N],
        serializable: bool,
        deadline: Instant,
    ) -> Result<Snapshot<N>, Error> {
        let ranges = prefixes.map(|prefix| RequestOp {
            request: Some(Request::RequestRange(RangeRequest {
                key: Bytes::copy_from_slice(prefix.as_bytes()),
                range_end: keys::end(prefix.as_bytes()).into(),
                serializable,
                ..RangeRequest::default()
            })),
        });
        let request = TxnRequest {
            success: ranges.into(),
            ..TxnRequest::default()
        };
        let response = timeout_at(deadline, self.store.txn(request, Bytes::new())).await;
        let response = response.map_err(|_| Error::Timeout)??;
        let revision = response.header.map_or(0, |header| header.revision);
        let mut responses = response.responses.into_iter();
        let entries = prefixes.map(|prefix| {
            let pairs = match responses.next().and_then(|one| one.response) {
                Some(Response::ResponseRange(range)) => range.kvs,
                _ => Vec::new(),
            };
            pairs.into_iter().map(|pair| entry(prefix, pair)).collect()
        });
        Ok(Snapshot {
            revision: revision.unsigned_abs(),
            entries,
        })
    }
}

fn entry(prefix: &str, pair: KeyValue) -> Entry {
    let name = pair.key.get(prefix.len()..).unwrap_or_default();
    Entry {
        name: String::from_utf8_lossy(name).into_owned(),
        value: pair.value,
        revision: pair.mod_revision.unsigned_abs(),
        version: pair.version.unsigned_abs(),
    }
}
