//! Reads on async workers, which must not wait for the disk.
//!
//! Only a success is taken from the engine's cache. After any failure the read is repeated where it may block, so a
//! cache miss is never mistaken for a missing or corrupt record.

use super::history::Past;
use super::index::Index;
use super::keys::VersionRecord;
use super::leases::Leases;
use super::span::Span;
use super::state::{Failure, Published, Row, Source};
use super::versions::{Reader, read_values, read_version};
use super::{Mvcc, range, txn};
use crate::blocking;
use crate::engine::Engine;
use crate::error::Error;
use crate::pb::etcdserverpb::{RangeRequest, RangeResponse, TxnRequest, TxnResponse};

impl Mvcc {
    /// As [`range`](Mvcc::range); `None` if that needs the disk or fails.
    pub(crate) fn range_cached(&self, request: &RangeRequest) -> Option<RangeResponse> {
        if request.revision <= 0 {
            // No pin is needed: a version that is collected meanwhile fails the read.
            return range::range(&Cached(&self.load()), request).ok();
        }
        let (state, _pin) = self.pinned(request.revision).ok()?;
        range::range(&Cached(&state), request).ok()
    }

    /// As [`read_txn`](Mvcc::read_txn); `None` if that needs the disk or fails.
    pub(crate) fn read_txn_cached(&self, request: &TxnRequest) -> Option<TxnResponse> {
        let (state, _pin) = self.pinned(self.compact_revision().max(1)).ok()?;
        txn::read(&Cached(&state), request).ok()
    }
}

/// For callers that cannot await: after a cache miss, the worker passes its other tasks to another thread.
pub(super) fn read_in_place<T>(
    engine: &dyn Engine,
    read: impl Fn(Reader<'_>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    read(Reader::Cache(engine)).or_else(|_| blocking::in_place(|| read(Reader::Disk(engine))))
}

/// A published state, as far as it is in memory.
struct Cached<'a>(&'a Published);

impl Cached<'_> {
    fn reader(&self) -> Reader<'_> {
        Reader::Cache(&*self.0.engine)
    }
}

impl Source for Cached<'_> {
    fn revision(&self) -> i64 {
        self.0.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.0.compact_revision()
    }

    fn index(&self) -> &Index {
        &self.0.index
    }

    fn leases(&self) -> &Leases {
        &self.0.leases
    }

    fn version(&self, key: &[u8], revision: i64) -> Result<VersionRecord, Failure> {
        read_version(self.reader(), key, revision)
    }

    fn fill(&self, rows: &mut [Row]) -> Result<(), Failure> {
        read_values(self.reader(), rows)
    }

    fn past(&self, span: &Span<'_>, at: i64) -> Result<Past, Failure> {
        // The index does not tell how much a range held then.
        if !span.is_point() {
            return Err(
                Error::Internal("an old range may be too long for a worker".to_owned()).into(),
            );
        }
        Past::plan(self.reader(), self.index(), span, at, self.revision())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::engine::{RocksConfig, RocksEngine};
    use crate::mvcc::MvccConfig;
    use crate::mvcc::testing::apply;
    use crate::pb::etcdserverpb::PutRequest;
    use crate::pb::log::command::Op;

    #[test]
    fn flushed_data_is_a_miss_until_it_has_been_read() {
        let dir = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(dir.path(), &RocksConfig::default()).unwrap();
        let mvcc = Mvcc::open(Arc::new(engine), MvccConfig::default()).unwrap();
        let put = |at| PutRequest {
            key: format!("k{}", at % 50).into(),
            value: vec![at; 2000].into(),
            ..PutRequest::default()
        };
        apply(&mvcc, (0..100_u8).map(put).map(Op::Put));
        let requests = [("", 0), ("l", 0), ("", 30), ("l", 30)];
        let requests = requests.map(|(end, revision)| RangeRequest {
            key: "k0".into(),
            range_end: end.into(),
            revision,
            ..RangeRequest::default()
        });
        let responses = requests.each_ref().map(|one| mvcc.range(one).unwrap());
        let mut cached = responses.clone().map(Some);
        // An old range may be of any size.
        cached[3] = None;
        assert_eq!(
            requests.each_ref().map(|one| mvcc.range_cached(one)),
            cached
        );
        mvcc.flush().unwrap();
        for (request, response) in requests.iter().zip(&responses) {
            assert!(mvcc.range_cached(request).is_none(), "{request:?}");
            assert_eq!(&mvcc.range(request).unwrap(), response);
        }
        assert_eq!(mvcc.range_cached(&requests[0]).as_ref(), responses.first());
    }
}
