//! The encoded snapshot and history of one projection. A new watcher gets the snapshot and the batches after it.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

/// The history before the snapshot may have this size, or that of the snapshot: beyond that, a relist is cheaper.
const HISTORY_BYTES_MIN: usize = 256 << 10;
/// The newest batches stay regardless, or two large changes would expire every watcher that pauses between deliveries.
const RECENT: Duration = Duration::from_secs(15);
/// Their bound. Watchers that pause through more than this list again.
const RECENT_BYTES_MAX: usize = 64 << 20;
/// The snapshot is rebuilt once the batches after it have this size and half of its own, which amortizes the cost.
const TAIL_BYTES_MIN: usize = 8 << 10;

/// Encoded blocks that bring a watcher to a revision.
#[derive(Clone, Default)]
pub(crate) struct Batch {
    pub(crate) revision: u64,
    pub(crate) events: usize,
    pub(crate) bytes: Bytes,
}

#[derive(Default)]
pub(crate) struct Log {
    /// It has all changes up to this version of the collection.
    pub(crate) version: u64,
    /// How long a watcher waits after a delivery, before the projection's limit.
    pub(crate) pause: Duration,
    snapshot: Batch,
    /// Each with the time at which it was appended.
    batches: VecDeque<(Instant, Batch)>,
    complete_above: u64,
    /// The size of the batches after the snapshot.
    tail_bytes: usize,
}

impl Log {
    pub(super) fn new(complete_above: u64) -> Self {
        Self {
            complete_above,
            ..Self::default()
        }
    }

    pub(crate) fn snapshot(&self) -> Batch {
        self.snapshot.clone()
    }

    /// The batches with changes above a revision; `None` if some were dropped.
    pub(crate) fn after(&self, revision: u64) -> Option<impl Iterator<Item = &Batch>> {
        let first = self
            .batches
            .partition_point(|(_, it)| it.revision <= revision);
        (revision >= self.complete_above).then(|| self.batches.range(first..).map(|(_, it)| it))
    }

    pub(super) fn append(&mut self, batches: Vec<Batch>) {
        self.tail_bytes += batches.iter().map(|it| it.bytes.len()).sum::<usize>();
        let now = Instant::now();
        self.batches.extend(batches.into_iter().map(|it| (now, it)));
    }

    pub(super) fn needs_snapshot(&self) -> bool {
        self.tail_bytes > TAIL_BYTES_MIN.max(self.snapshot.bytes.len() / 2)
    }

    /// Takes a snapshot that covers all batches, and trims the history.
    pub(super) fn set_snapshot(&mut self, snapshot: Batch) {
        let limit = HISTORY_BYTES_MIN.max(snapshot.bytes.len());
        let mut bytes: usize = self.batches.iter().map(|(_, it)| it.bytes.len()).sum();
        while bytes > limit
            && let Some((appended, oldest)) = self.batches.front()
            && (appended.elapsed() > RECENT || bytes > RECENT_BYTES_MAX)
        {
            bytes -= oldest.bytes.len();
            self.complete_above = oldest.revision;
            self.batches.pop_front();
        }
        self.snapshot = snapshot;
        self.tail_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn large_changes_stay_while_they_are_recent() {
        let batch = |revision| Batch {
            revision,
            events: 1,
            bytes: vec![0; 200_000].into(),
        };
        let mut log = Log::new(0);
        log.append((1..=100).map(batch).collect());
        tokio::time::sleep(crate::compact_feed::PAUSE_MAX * 2).await;
        log.set_snapshot(batch(100));
        assert_eq!(log.after(0).unwrap().count(), 100);
        tokio::time::sleep(RECENT).await;
        log.set_snapshot(batch(100));
        assert!(log.after(0).is_none());
    }

    #[test]
    fn the_history_is_bounded_and_has_no_gap() {
        let batch = |revision| Batch {
            revision,
            events: 1,
            bytes: vec![0; RECENT_BYTES_MAX / 2].into(),
        };
        let after =
            |log: &Log, revision| Some(Vec::from_iter(log.after(revision)?.map(|it| it.revision)));
        let mut log = Log::new(5);
        log.append(vec![batch(10), batch(20), batch(30)]);
        assert_eq!(after(&log, 4), None);
        assert_eq!(after(&log, 5), Some(vec![10, 20, 30]));
        assert!(log.needs_snapshot());
        log.set_snapshot(batch(30));
        assert!(!log.needs_snapshot());
        assert_eq!(after(&log, 9), None);
        assert_eq!(after(&log, 10), Some(vec![20, 30]));
        assert_eq!(after(&log, 29), Some(vec![30]));
        assert_eq!(after(&log, 31), Some(vec![]));
    }
}
