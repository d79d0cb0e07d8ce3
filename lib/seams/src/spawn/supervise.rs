//! Supervision: limits a panic to one unit of work or one fault domain, and restarts domains.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;

use super::{Inner, Tasks};
use crate::Backoff;
use crate::panics::{Panic, Panics};

/// The delay before the first restart, and the longest; it doubles in between.
const RESTART_DELAY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

/// Tasks that end together when one of them panics.
pub(super) struct Domain {
    name: String,
    has_crashed: AtomicBool,
}

impl Tasks {
    /// Runs a long-lived task, and restarts it with backoff whenever it panics.
    ///
    /// Each run gets a new [fault domain](Tasks::fault_domain), so a panic in a task that it spawns
    /// there restarts it too. A run should end soon after its domain is cancelled. Supervision ends
    /// when a run returns without a panic, or with these tasks.
    pub fn supervise<F>(
        &self,
        name: &'static str,
        mut run: impl FnMut(Tasks) -> F + Send + 'static,
    ) -> JoinHandle<()>
    where
        F: Future + Send + 'static,
    {
        self.supervise_boxed(name, Box::new(move |domain| run(domain).map(drop).boxed()))
    }

    fn supervise_boxed(
        &self,
        name: &'static str,
        mut run: Box<dyn FnMut(Tasks) -> BoxFuture<'static, ()> + Send>,
    ) -> JoinHandle<()> {
        let owner = self.clone();
        self.spawn(name, async move {
            loop {
                let domain = owner.fault_domain(name);
                match catch_unwind(AssertUnwindSafe(|| run(domain.clone()))) {
                    Ok(running) => {
                        let running = domain.spawn_boxed(name, running);
                        domain.token().run_until_cancelled(running).await;
                    }
                    Err(payload) => domain.inner.record_panic(name, &Panic::of(&*payload)),
                }
                domain.shutdown().await;
                let Some(delay) = domain.restart_delay() else {
                    return;
                };
                let (token, waiting) = (owner.token(), tokio::time::sleep(delay));
                if token.run_until_cancelled(waiting).await.is_none() {
                    return;
                }
                tracing::warn!(task = name, "restarting a task after a panic");
            }
        })
    }

    /// A [child](Tasks::child) that is cancelled when any task in it or below it panics. The owners
    /// above go on. Its panics are recorded under `name`, and a series of them is a crash loop.
    pub fn fault_domain(&self, name: &str) -> Tasks {
        let domain = Domain {
            name: name.to_owned(),
            has_crashed: AtomicBool::new(false),
        };
        let token = self.inner.token.child_token();
        let parent = Some(Arc::clone(&self.inner));
        Tasks::build(self.inner.threads, token, parent, Some(domain))
    }

    /// If this is a fault domain that a panic has ended: the backoff before its successor starts.
    pub fn restart_delay(&self) -> Option<Duration> {
        let domain = self.inner.domain.as_ref()?;
        domain.has_crashed.load(Ordering::Acquire).then(|| {
            let crashes = self.panics().crashes_in_loop(&domain.name);
            RESTART_DELAY.nth(crashes.saturating_sub(1))
        })
    }

    /// Awaits one unit of work, such as the sync of one key.
    ///
    /// # Errors
    ///
    /// Its panic, which is recorded under `name` and ends nothing else.
    pub async fn isolate<F: Future>(&self, name: &str, work: F) -> Result<F::Output, Panic> {
        let outcome = AssertUnwindSafe(work).catch_unwind().await;
        outcome.map_err(|payload| self.panics().isolated(name, Panic::of(&*payload)))
    }

    /// As [`isolate`](Tasks::isolate), for a closure.
    ///
    /// # Errors
    ///
    /// Its panic, which is recorded under `name` and ends nothing else.
    pub fn isolate_call<T>(&self, name: &str, work: impl FnOnce() -> T) -> Result<T, Panic> {
        let outcome = catch_unwind(AssertUnwindSafe(work));
        outcome.map_err(|payload| self.panics().isolated(name, Panic::of(&*payload)))
    }

    /// The panics of the whole tree that these tasks belong to.
    pub fn panics(&self) -> &Panics {
        &self.inner.panics
    }
}

impl Panics {
    fn isolated(&self, name: &str, panic: Panic) -> Panic {
        self.record(name, &panic, false);
        panic
    }
}

impl Inner {
    /// Records the panic of a task, and ends the nearest fault domain around it.
    pub(super) fn record_panic(&self, task: &'static str, panic: &Panic) {
        tracing::error!(task, message = panic.message, "a task panicked");
        let mut levels = std::iter::successors(Some(self), |inner| inner.parent.as_deref());
        match levels.find_map(|inner| Some((inner, inner.domain.as_ref()?))) {
            Some((inner, domain)) => {
                let is_first = !domain.has_crashed.swap(true, Ordering::AcqRel);
                self.panics.record(&domain.name, panic, is_first);
                inner.token.cancel();
            }
            None => self.panics.record(task, panic, false),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::Threads;

    #[tokio::test(start_paused = true)]
    async fn a_crash_loop_backs_off_and_fails_the_check_until_it_ends() {
        let tasks = Tasks::new(Threads::Simulated);
        let (started, mut starts) = mpsc::channel(8);
        let mut runs = 0;
        tasks.supervise("loop", move |domain| {
            runs += 1;
            started.try_send(Instant::now()).unwrap();
            assert_ne!(runs, 1, "before the future");
            async move {
                assert_ne!(runs, 2, "in the future");
                if runs == 3 {
                    domain.child().spawn("helper", async { panic!("below") });
                }
                domain.cancelled().await;
            }
        });
        let mut last = starts.recv().await.unwrap();
        for millis in [100, 200, 400] {
            let next = starts.recv().await.unwrap();
            assert_eq!(next - last, Duration::from_millis(millis));
            last = next;
        }
        let failing = tasks.panics().check();
        assert_eq!(failing, Err("`loop` keeps panicking: below".to_owned()));
        let mut page = String::new();
        tasks.panics().write_metrics(&mut page);
        assert!(page.contains("trireme_task_panics_total{task=\"loop\"} 3\n"));
        assert!(page.contains("trireme_task_failing{task=\"loop\"} 1\n"));
        sleep(Duration::from_secs(61)).await;
        assert_eq!(tasks.panics().check(), Ok(()));
        assert!(starts.is_empty() && !tasks.is_cancelled());
        tasks.shutdown().await;
        assert!(tasks.running().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_run_that_returns_is_not_restarted() {
        let tasks = Tasks::new(Threads::Simulated);
        tasks.supervise("once", |_| async {}).await.unwrap();
        assert_eq!(tasks.panics().report(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn isolated_panics_are_counted_and_end_nothing() {
        let tasks = Tasks::new(Threads::Simulated);
        let domain = tasks.fault_domain("controller");
        for _ in 0..3 {
            let outcome = domain.isolate("controller", async { panic!("key") }).await;
            assert_eq!(outcome.map(|()| 0).unwrap_err().message, "key");
        }
        assert_eq!(domain.isolate_call("controller", || 7), Ok(7));
        assert!(!domain.is_cancelled() && domain.restart_delay().is_none());
        assert_eq!(tasks.panics().report()[0].count, 3);
        assert_eq!(tasks.panics().check(), Ok(()));
    }
}
