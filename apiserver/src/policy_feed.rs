//! The NetworkPolicy streams of nodes, computed from the watch cache by one task that runs while a stream is open.
//!
//! - `sources`: changes in the cache
//! - `index`: the policies of each namespace, with `pods` and the peer `sets`; it exists only while policies do
//! - `backlog`: the namespaces that are behind; in a `turn`, one may `compile` its policies or replay the `change_log`
//! - `budget`: the limits on the sets of a namespace
//! - `delta`: the messages of a round; `view`: the part of the index that one node has
//! - `hub`: all streams, each with a bounded `queue`

mod backlog;
mod budget;
mod change_log;
mod compile;
mod delta;
mod hub;
mod index;
mod pods;
mod queue;
mod sets;
mod sources;
#[cfg(test)]
mod tests;
mod turn;
mod view;

use std::pin::pin;
use std::time::Duration;

use apiserver_storage::cache::Behind;
use apiserver_storage::{Cache, Storage};
use bytes::Bytes;
use futures::Stream;
use network_policy::{HEARTBEAT, Mode, Policy, QUIET_HEARTBEAT};
use seams::{Clock, Tasks};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout_at};

use self::hub::{Hub, Round};
use self::queue::Queue;
use self::sources::Sources;

/// Requests that may wait for the task.
const WAITING_MAX: usize = 256;
/// After a round the task pauses for as long as that took, within these bounds, so that a busy server batches.
/// While nodes may be waiting for a backlog, it takes the shortest pause.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Heartbeats from one sweep to the next. Sweeps are the heartbeats of quiet streams.
const SWEEP_HEARTBEATS: u64 = QUIET_HEARTBEAT.as_secs() / HEARTBEAT.as_secs();
/// A cache that needs longer to catch up with the store is stale.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

enum Request {
    /// A node's name, and the queue of its new stream.
    Stream(String, Queue),
    Unusable(oneshot::Sender<Vec<Policy>>),
}

/// The handle of the task.
pub(crate) struct PolicyFeed {
    pub(crate) mode: Mode,
    requests: mpsc::Sender<Request>,
    /// Locked by the task, and kept here for its restart.
    waiting: Mutex<mpsc::Receiver<Request>>,
}

impl PolicyFeed {
    pub(crate) fn new(mode: Mode) -> Self {
        let (requests, waiting) = mpsc::channel(WAITING_MAX);
        Self {
            mode,
            requests,
            waiting: Mutex::new(waiting),
        }
    }

    /// Opens a stream whose snapshot has every write from before the call; `None` if that takes too long.
    pub(crate) async fn open(
        &self,
        node: &str,
        is_own: bool,
        is_quiet: bool,
        cache: &Cache,
        deadline: Instant,
    ) -> Option<impl Stream<Item = Bytes> + Send + use<>> {
        cache.catch_up(deadline).await.ok()?;
        let (mut queue, stream) = queue::channel(is_own);
        queue.is_quiet = is_quiet;
        let sent = timeout_at(
            deadline,
            self.requests.send(Request::Stream(node.into(), queue)),
        )
        .await;
        sent.ok()?.ok().map(|()| stream)
    }

    /// The substitutes that nodes get for unusable policies; `None` while they are unknown.
    pub(crate) async fn unusable(&self, deadline: Instant) -> Option<Vec<Policy>> {
        let (reply, response) = oneshot::channel();
        let exchange = async {
            self.requests.send(Request::Unusable(reply)).await.ok()?;
            response.await.ok()
        };
        timeout_at(deadline, exchange).await.ok()?
    }

    /// Serves the streams. Never returns.
    pub(crate) async fn run(&self, storage: &Storage, clock: &dyn Clock, tasks: &Tasks) {
        let mut waiting = self.waiting.lock().await;
        while let Some(first) = waiting.recv().await {
            tokio::select! {
                biased;
                () = until_stale(&storage.cache, clock) => {
                    tracing::warn!("the watch cache is stale; closing the network policy streams");
                }
                () = self.serve(first, &mut waiting, storage, clock, tasks) => {}
            }
        }
    }

    /// Returns when the last stream has ended, or the store's data was replaced.
    async fn serve(
        &self,
        first: Request,
        waiting: &mut mpsc::Receiver<Request>,
        storage: &Storage,
        clock: &dyn Clock,
        tasks: &Tasks,
    ) {
        let Some(mut sources) = Sources::new(storage, self.mode) else {
            return;
        };
        let mut hub = Hub::new(self.mode);
        let mut progress = storage.cache.progress();
        let mut heartbeat = pin!(sleep(clock.until_tick(HEARTBEAT)));
        let (mut new, mut round, mut heartbeats) = (vec![first], Round::Changes, 0);
        loop {
            // Read before the objects, which are then at least as new.
            let revision = *progress.borrow_and_update();
            if revision < hub.revision().max(1) {
                return;
            }
            let (started, input) = (Instant::now(), sources.poll());
            let is_long = !new.is_empty()
                || round == Round::Sweep
                || hub.has_backlog()
                || input.has_policies != hub.index().is_some()
                || input.may_take_long();
            let work = pin!(async {
                hub.advance(revision, input, round, &|| started.elapsed());
                for request in new.drain(..) {
                    match request {
                        Request::Stream(node, queue) => hub.subscribe(node, queue),
                        Request::Unusable(reply) => hub.report_unusable(reply),
                    }
                }
            });
            tasks.computing(is_long, work).await;
            if hub.is_idle() {
                return;
            }
            let has_backlog = hub.has_backlog();
            let pause_max = if has_backlog { PAUSE_MIN } else { PAUSE_MAX };
            sleep(started.elapsed().clamp(PAUSE_MIN, pause_max)).await;
            round = tokio::select! {
                biased;
                () = &mut heartbeat => {
                    heartbeat.set(sleep(clock.until_tick(HEARTBEAT)));
                    heartbeats = (heartbeats + 1) % SWEEP_HEARTBEATS;
                    match heartbeats {
                        0 => Round::Sweep,
                        _ if storage.slack() == api::slack::MAX => Round::QuietHeartbeat,
                        _ => Round::Heartbeat,
                    }
                }
                _ = waiting.recv_many(&mut new, WAITING_MAX) => Round::Changes,
                _ = progress.changed() => Round::Changes,
                () = std::future::ready(()), if has_backlog => Round::Changes,
            };
        }
    }
}

/// Heartbeats would hide from nodes that the cache no longer follows the store.
async fn until_stale(cache: &Cache, clock: &dyn Clock) {
    loop {
        sleep(clock.until_tick(HEARTBEAT)).await;
        if let Err(Behind::Late(_)) = cache.catch_up(Instant::now() + CATCH_UP_TIMEOUT).await {
            return;
        }
    }
}
