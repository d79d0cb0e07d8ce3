//! The shared side of compact watches: one task for each projection follows the watch cache and encodes every change
//! once. It also runs without watchers, so that those of a failed server can resume here.
//!
//! - `encoder`: projects changes, and batches those that alter the projection
//! - `log`: the encoded snapshot and history, which watchers copy from

mod encoder;
mod log;

use std::pin::pin;
use std::time::Duration;

use apiserver_storage::collection::{History, Pulled};
use apiserver_storage::{Collection, Storage};
use compact_watch::Projection;
use seams::Tasks;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use self::encoder::Encoder;
pub(crate) use self::log::{Batch, Log};

/// With its jitter and the wait for a batch, a change is delayed by two seconds at most.
const PAUSE_MAX: Duration = Duration::from_millis(1200);
/// Watchers pause independently, which spreads their deliveries, so batches must be more frequent than those.
const BATCHES_PER_PAUSE: u32 = 6;
/// Projecting more objects than this may take milliseconds.
const LONG_OBJECTS: usize = 64;

/// The handle of one projection's task.
pub(crate) struct CompactFeed {
    pub(crate) projection: &'static Projection,
    /// The inner channel closes when its history is interrupted, or the task panics.
    current: watch::Sender<Option<watch::Receiver<Log>>>,
}

impl CompactFeed {
    pub(crate) fn new(projection: &'static Projection) -> Self {
        Self {
            projection,
            current: watch::Sender::new(None),
        }
    }

    /// Waits for a live log. Its receiver wakes only for new batches.
    pub(crate) async fn subscribe(&self) -> Option<watch::Receiver<Log>> {
        let mut current = self.current.subscribe();
        let live = current.wait_for(|log| log.as_ref().is_some_and(|it| it.has_changed().is_ok()));
        live.await.ok()?.clone()
    }

    /// Keeps a log whenever the cache is filled and all objects are readable. Never returns.
    pub(crate) async fn run(&self, storage: &Storage, tasks: &Tasks) {
        let Some(collection) = storage.collection(self.projection.group, self.projection.resource)
        else {
            return std::future::pending().await;
        };
        let mut bell = collection.bell();
        // The bell's sender outlives this task.
        loop {
            storage.cache.filled().await;
            match collection.readable_history() {
                Some(history) => self.follow(&collection, history, &mut bell, tasks).await,
                None => _ = bell.changed().await,
            }
        }
    }

    /// Returns at a gap in the cache's history, or at an unreadable object.
    async fn follow(
        &self,
        collection: &Collection,
        history: History,
        bell: &mut watch::Receiver<u64>,
        tasks: &Tasks,
    ) {
        let mut cursor = history.end;
        let is_long = history.tree.len() + history.changes.len() > LONG_OBJECTS;
        let load = pin!(async { self.load(history) });
        let (mut encoder, log) = tasks.computing(is_long, load).await;
        self.current.send_replace(Some(log.subscribe()));
        let mut next_batch = Instant::now();
        loop {
            // Read before the changes, which are then at least as new.
            let version = collection.version();
            match collection.pull(&mut cursor, usize::MAX) {
                Pulled::Changes(changes) if changes.iter().all(|it| it.is_readable()) => {
                    let apply = pin!(async { encoder.apply(&changes) });
                    tasks.computing(changes.len() > LONG_OBJECTS, apply).await;
                }
                _ => return,
            }
            if !encoder.has_pending() {
                log.send_if_modified(|log| {
                    log.version = version;
                    false
                });
            } else if Instant::now() >= next_batch {
                let batches = encoder.take_batches();
                let pause = pause(log.receiver_count());
                next_batch = Instant::now() + self.projection.limit(pause) / BATCHES_PER_PAUSE;
                log.send_modify(|log| {
                    log.append(batches);
                    log.version = version;
                    log.pause = pause;
                });
                refresh_snapshot(&encoder, &log, tasks).await;
            }
            tokio::select! {
                biased;
                _ = bell.changed() => {}
                () = sleep_until(next_batch), if encoder.has_pending() => {}
            }
        }
    }

    fn load(&self, history: History) -> (Encoder, watch::Sender<Log>) {
        let mut encoder = Encoder::new(self.projection, &history.tree, history.revision);
        encoder.apply(&history.changes);
        let mut log = Log::new(history.revision);
        log.append(encoder.take_batches());
        log.set_snapshot(encoder.snapshot());
        (encoder, watch::Sender::new(log))
    }
}

async fn refresh_snapshot(encoder: &Encoder, log: &watch::Sender<Log>, tasks: &Tasks) {
    if !log.borrow().needs_snapshot() {
        return;
    }
    let snapshot = tasks
        .computing(true, pin!(async { encoder.snapshot() }))
        .await;
    log.send_if_modified(|log| {
        log.set_snapshot(snapshot);
        false
    });
}

/// A watcher's pause after a delivery: none up to 31 watchers, 10 ms at 100, and a second at 1000.
fn pause(watchers: usize) -> Duration {
    Duration::from_millis((watchers as u64).saturating_pow(2) / 1000).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use compact_watch::{ENDPOINT_SLICES, NODES, SERVICES};

    use super::*;

    #[test]
    fn pauses_begin_at_32_watchers_and_stay_short_for_services() {
        let millis = |projection: &Projection| {
            [31, 32, 100, 1000, usize::MAX]
                .map(|watchers| projection.limit(pause(watchers)).as_millis())
        };
        assert_eq!(millis(&NODES), [0, 1, 10, 1000, 1200]);
        assert_eq!(millis(&ENDPOINT_SLICES), [0, 1, 10, 1000, 1200]);
        assert_eq!(millis(&SERVICES), [0, 1, 10, 30, 30]);
    }
}
