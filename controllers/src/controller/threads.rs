//! Chooses the thread for each poll of a sync, so that one controller never holds all threads of the shared runtime.
//!
//! A poll cannot be interrupted, and its length is known only afterwards. So a long one marks its namespace, whose polls
//! then leave the shared threads and run one at a time. In a simulation polls take no time, and all stay in place.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use futures::{pending, poll};
use seams::{Tasks, lock};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// A poll of this length marks its namespace.
const LONG_POLL: Duration = Duration::from_millis(50);
/// Longer than the period of autoscalers.
const MARK_DURATION: Duration = Duration::from_secs(60);
/// A poll that has waited this long for a shared thread is behind a long one, and takes another thread.
const SHARED_WAIT_MAX: Duration = Duration::from_millis(10);

/// The threads of one controller.
pub(super) struct Threads {
    tasks: Tasks,
    /// One permit less than the runtime has threads, but at least one.
    shared: Arc<Semaphore>,
    marks: Mutex<BTreeMap<String, Mark>>,
}

struct Mark {
    until: Instant,
    /// Has one permit.
    turn: Arc<Semaphore>,
}

/// Where a poll runs, with the permit that it holds meanwhile.
struct Place {
    is_shared: bool,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Threads {
    pub(super) fn new(tasks: &Tasks) -> Self {
        let threads = Handle::current().metrics().num_workers();
        Self {
            tasks: tasks.clone(),
            shared: Arc::new(Semaphore::new(threads.saturating_sub(1).max(1))),
            marks: Mutex::default(),
        }
    }

    /// Awaits a sync, and adds the time of its polls to `cost`. An urgent one does not wait for its namespace's turn.
    pub(super) async fn run<F: Future + Unpin>(
        &self,
        namespace: &str,
        is_urgent: bool,
        cost: &mut Duration,
        mut sync: F,
    ) -> F::Output {
        loop {
            let place = self.place(namespace, is_urgent).await;
            let start = Instant::now();
            let polled = poll!(self.tasks.computing(!place.is_shared, &mut sync));
            let elapsed = start.elapsed();
            *cost += elapsed;
            if elapsed >= LONG_POLL {
                self.mark(namespace);
            }
            drop(place);
            match polled {
                Poll::Ready(output) => return output,
                Poll::Pending => pending!(),
            }
        }
    }

    async fn place(&self, namespace: &str, is_urgent: bool) -> Place {
        if self.turn(namespace).is_none() {
            let permit = self.shared_permit().await;
            // The poll that held the permit may have marked this namespace.
            if self.turn(namespace).is_none() {
                return Place {
                    is_shared: permit.is_some(),
                    _permit: permit,
                };
            }
        }
        let permit = match self.turn(namespace) {
            Some(turn) if !is_urgent => turn.acquire_owned().await.ok(),
            _ => None,
        };
        Place {
            is_shared: false,
            _permit: permit,
        }
    }

    async fn shared_permit(&self) -> Option<OwnedSemaphorePermit> {
        // Most polls find one free, and need no timer.
        if let Ok(permit) = self.shared.clone().try_acquire_owned() {
            return Some(permit);
        }
        let waiting = timeout(SHARED_WAIT_MAX, self.shared.clone().acquire_owned());
        waiting.await.ok()?.ok()
    }

    /// The semaphore that serializes the polls of a marked namespace.
    fn turn(&self, namespace: &str) -> Option<Arc<Semaphore>> {
        let marks = lock(&self.marks);
        let mark = marks.get(namespace)?;
        (mark.until > Instant::now()).then(|| mark.turn.clone())
    }

    fn mark(&self, namespace: &str) {
        let (now, mut marks) = (Instant::now(), lock(&self.marks));
        let turn = marks.remove(namespace).map(|mark| mark.turn);
        let turn = turn.unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        marks.retain(|_, mark| mark.until > now);
        let until = now + MARK_DURATION;
        marks.insert(namespace.to_owned(), Mark { until, turn });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;

    use apiserver::testing::PATIENCE;
    use futures::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn syncs_that_block_leave_a_thread_to_other_tasks() {
        let tasks = seams::Seams::real().tasks();
        let threads = Arc::new(Threads::new(&tasks));
        let (mut releases, mut syncs) = (Vec::new(), Vec::new());
        for _ in 0..4 {
            let (release, released) = mpsc::channel::<()>();
            let (begin, begun) = oneshot::channel();
            let threads = threads.clone();
            syncs.push(tasks.spawn("sync", async move {
                let blocking = pin!(async move {
                    begin.send(()).unwrap();
                    released.recv_timeout(PATIENCE)
                });
                let mut cost = Duration::ZERO;
                threads.run("a", true, &mut cost, blocking).await
            }));
            begun.await.unwrap();
            releases.push(release);
        }
        tasks.spawn("other", async move { drop(releases) });
        for sync in syncs {
            assert_eq!(
                sync.await.unwrap(),
                Err(mpsc::RecvTimeoutError::Disconnected)
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_marked_namespace_leaves_the_shared_threads_and_waits_only_for_itself() {
        let threads = Threads::new(&seams::Seams::real().tasks());
        let is_shared = |namespace, is_urgent| {
            let place = threads.place(namespace, is_urgent).now_or_never();
            place.map(|place| place.is_shared)
        };
        threads.mark("long");
        let running = threads.place("long", false).await;
        assert!(!running.is_shared);
        assert_eq!(is_shared("long", false), None);
        assert_eq!(is_shared("long", true), Some(false));
        assert_eq!(is_shared("short", false), Some(true));
        tokio::time::advance(MARK_DURATION).await;
        assert_eq!(is_shared("long", false), Some(true));
    }
}
