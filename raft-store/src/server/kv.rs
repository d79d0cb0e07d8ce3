//! The KV service.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{Stream, StreamExt};
use seams::Tasks;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::Scope;
use crate::auth::Need;
use crate::error::{Error, Result};
use crate::member::Member;
use crate::mvcc::{Mvcc, check};
use crate::pb::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};
use crate::rpc::status;
use crate::store::Store;

/// What a chunk should weigh: enough to be cheap per key, little enough to keep memory low.
const CHUNK_BYTES: usize = 1 << 20;
/// A client holds up the collection of history for so long at most. Kubernetes compacts what is
/// older than this.
const HOLD_MAX: Duration = Duration::from_secs(300);

pub(super) async fn range(scope: &Scope, request: RangeRequest) -> Result<RangeResponse> {
    if !request.serializable && scope.member.is_restricted_learner() {
        return Err(Error::NotSupportedForLearner);
    }
    scope.member.range(request).await
}

pub(super) async fn put(scope: &Scope, request: PutRequest, audit: Bytes) -> Result<PutResponse> {
    scope.member.put(request, audit).await
}

pub(super) async fn delete_range(
    scope: &Scope,
    request: DeleteRangeRequest,
    audit: Bytes,
) -> Result<DeleteRangeResponse> {
    scope.member.delete_range(request, audit).await
}

pub(super) async fn txn(scope: &Scope, request: TxnRequest, audit: Bytes) -> Result<TxnResponse> {
    scope.member.txn(request, audit).await
}

pub(super) async fn compact(
    scope: &Scope,
    request: CompactionRequest,
) -> Result<CompactionResponse> {
    scope.member.compact(request).await
}

/// A range in chunks, all of one revision; header, count and more come in the last.
pub(super) async fn range_stream(
    member: Member,
    tasks: Tasks,
    request: RangeRequest,
) -> Result<impl Stream<Item = Result<RangeStreamResponse, Status>>, Status> {
    let (key, range_end) = (request.key.clone(), request.range_end.clone());
    let ready = async {
        check::check_range_stream(&request)?;
        member.ready_to_read(request.serializable).await?;
        member
            .check_access(Need::Read(&key, &range_end))
            .map_err(Error::from)
    };
    ready.await.map_err(|error| status::status(&error))?;
    let still_sound = member.still_sound();
    let (sender, chunks) = mpsc::channel(1);
    let reading = read_chunks(member.mvcc().clone(), tasks.clone(), request, sender);
    tasks.spawn("range stream", reading);
    Ok(ReceiverStream::new(chunks).map(move |chunk| {
        let permitted = member.check_access(Need::Read(&key, &range_end));
        let chunk = still_sound().and(permitted.map_err(Error::from)).and(chunk);
        let mut chunk = chunk.map_err(|error| status::status(&error))?;
        if chunk.header.is_some() {
            member.fill(&mut chunk.header);
        }
        Ok(RangeStreamResponse {
            range_response: Some(chunk),
        })
    }))
}

/// Reads chunk after chunk, away from the threads that serve, as the client takes them. One that
/// takes too long is told that its revision is compacted, which it may well be by then.
async fn read_chunks(
    mvcc: Mvcc,
    tasks: Tasks,
    request: RangeRequest,
    client: mpsc::Sender<Result<RangeResponse>>,
) {
    let until = Instant::now() + HOLD_MAX;
    let store = mvcc.clone();
    let mut next = tasks
        .blocking(move || {
            let mut chunks = store.range_chunks(request, CHUNK_BYTES)?;
            Ok((chunks.next()?, chunks))
        })
        .await;
    let error = loop {
        let (chunk, mut chunks) = match next {
            Ok((Some(chunk), chunks)) => (chunk, chunks),
            Ok((None, _)) => return,
            Err(error) => break error,
        };
        match timeout_at(until, client.send(Ok(chunk))).await {
            Ok(Ok(())) => {}
            // The client has left.
            Ok(Err(_)) => return,
            Err(_) => {
                let compact_revision = mvcc.compact_revision();
                break Error::Compacted { compact_revision };
            }
        }
        next = tasks.blocking(move || Ok((chunks.next()?, chunks))).await;
    };
    // For this nothing is held any more.
    let _ = client.send(Err(error)).await;
}

#[cfg(test)]
mod tests {
    use seams::Threads;

    use super::*;
    use crate::mvcc::testing;
    use crate::pb::log::command::Op;

    /// Four keys of half a chunk each.
    fn store() -> Mvcc {
        let store = testing::store();
        let put = |at: usize| PutRequest {
            key: format!("k{at}").into(),
            value: vec![b'v'; CHUNK_BYTES / 2].into(),
            ..PutRequest::default()
        };
        testing::apply(&store, (0..4).map(|at| Op::Put(put(at))));
        store
    }

    fn all() -> RangeRequest {
        RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            ..RangeRequest::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_ends_with_its_header_and_a_client_that_does_not_read_holds_nothing_for_long()
    {
        let tasks = Tasks::new(Threads::Simulated);
        let stream = || {
            let (sender, chunks) = mpsc::channel(1);
            tasks.spawn("test", read_chunks(store(), tasks.clone(), all(), sender));
            chunks
        };
        let mut chunks = stream();
        let first = chunks.recv().await.unwrap().unwrap();
        assert_eq!((first.kvs.len(), first.header), (2, None));
        let last = chunks.recv().await.unwrap().unwrap();
        assert_eq!((last.kvs.len(), last.count), (2, 4));
        assert!(last.header.is_some() && chunks.recv().await.is_none());

        let mut chunks = stream();
        tokio::time::sleep(HOLD_MAX * 2).await;
        assert!(chunks.recv().await.unwrap().is_ok());
        let late = chunks.recv().await.unwrap();
        assert!(matches!(late, Err(Error::Compacted { .. })), "{late:?}");
        assert!(chunks.recv().await.is_none());
    }
}
