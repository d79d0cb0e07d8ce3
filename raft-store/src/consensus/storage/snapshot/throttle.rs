//! The rate limit that all snapshots which one member sends share.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::{Stream, StreamExt};
use seams::lock;
use tokio::time::{Instant, sleep_until};

use crate::pb::peer::SnapshotChunk;

const DEFAULT_RATE: u64 = 64 << 20;
/// Below this, a receiver could mistake the pauses between chunks for a stall.
const RATE_MIN: u64 = 1 << 20;

/// Clones share the limit.
#[derive(Debug, Clone)]
pub(crate) struct Throttle {
    bytes_per_second: u64,
    /// When the next chunk may leave.
    next: Arc<Mutex<Option<Instant>>>,
}

impl Throttle {
    /// `None` is the default rate.
    pub(crate) fn new(bytes_per_second: Option<u64>) -> Self {
        Self {
            bytes_per_second: bytes_per_second.unwrap_or(DEFAULT_RATE).max(RATE_MIN),
            next: Arc::default(),
        }
    }

    /// Delays chunks as the limit requires.
    pub(crate) fn limit<S>(self, chunks: S) -> impl Stream<Item = SnapshotChunk> + Send + 'static
    where
        S: Stream<Item = SnapshotChunk> + Send + 'static,
    {
        chunks.then(move |chunk| {
            let due = self.reserve(chunk.data.len());
            async move {
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                chunk
            }
        })
    }

    /// Returns when this many bytes may leave.
    fn reserve(&self, bytes: usize) -> Instant {
        let (mut next, now) = (lock(&self.next), Instant::now());
        let due = next.map_or(now, |next| next.max(now));
        let seconds = bytes as f64 / self.bytes_per_second as f64;
        *next = Some(due + Duration::from_secs_f64(seconds));
        due
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_transfers_share_the_rate() {
        let throttle = Throttle::new(Some(2 << 20));
        let chunk = SnapshotChunk {
            data: vec![0; 1 << 20].into(),
            ..SnapshotChunk::default()
        };
        let transfer = |count| {
            let chunks = stream::repeat(chunk.clone()).take(count);
            throttle.clone().limit(chunks).count()
        };
        let begun = Instant::now();
        assert_eq!(tokio::join!(transfer(4), transfer(5)), (4, 5));
        assert_eq!(begun.elapsed().as_secs(), 4);
    }
}
