//! The bounded queue of one stream. Lines are encoded once and shared between queues.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use tokio::sync::mpsc;

pub(super) const BATCHES_MAX: usize = 4096;
/// Bytes that may wait besides the largest batch, which is usually the snapshot.
const BACKLOG_BYTES_MAX: usize = 8 << 20;
/// A batch up to this size is copied into one frame.
const JOINED_BYTES_MAX: usize = 4 << 10;

/// The sending end. Dropping it ends the stream.
pub(super) struct Queue {
    /// The node itself reads the stream.
    pub(super) is_own: bool,
    /// The reader needs no [quiet heartbeats](super::hub::Round::QuietHeartbeat).
    pub(super) is_quiet: bool,
    batches: mpsc::Sender<Vec<Bytes>>,
    backlog_bytes: Arc<AtomicUsize>,
    largest_bytes: usize,
}

pub(super) fn channel(is_own: bool) -> (Queue, impl Stream<Item = Bytes> + Send) {
    let (batches, mut receiver) = mpsc::channel::<Vec<Bytes>>(BATCHES_MAX);
    let backlog = Arc::new(AtomicUsize::new(0));
    let queue = Queue {
        is_own,
        is_quiet: false,
        batches,
        backlog_bytes: backlog.clone(),
        largest_bytes: 0,
    };
    let pieces = stream::poll_fn(move |context| receiver.poll_recv(context))
        .flat_map(stream::iter)
        .map(move |piece: Bytes| {
            backlog.fetch_sub(piece.len(), Ordering::Relaxed);
            piece
        });
    (queue, pieces)
}

impl Queue {
    /// Returns false if the node is gone or too far behind. It then needs a new stream.
    pub(super) fn push(&mut self, mut lines: Vec<Bytes>) -> bool {
        let bytes: usize = lines.iter().map(Bytes::len).sum();
        if lines.len() > 1 && bytes <= JOINED_BYTES_MAX {
            lines = vec![Bytes::from(lines.concat())];
        }
        self.largest_bytes = self.largest_bytes.max(bytes);
        let backlog = self.backlog_bytes.fetch_add(bytes, Ordering::Relaxed);
        backlog <= self.largest_bytes + BACKLOG_BYTES_MAX && self.batches.try_send(lines).is_ok()
    }
}
