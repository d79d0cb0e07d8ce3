//! Supervision: limits a panic to one unit of work or one fault domain, and restarts domains.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;

use super::{Inner, Tasks};
use crate::panics::{Panic, Panics};
use crate::{Backoff, Duties, Duty, Evidence};

/// The delay before the first restart, and the longest; it doubles in between.
const RESTART_DELAY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

type Run = Box<dyn FnMut(Tasks, Evidence) -> BoxFuture<'static, ()> + Send>;

/// Tasks that end together when one of them panics.
pub(super) struct Domain {
    name: String,
    has_crashed: AtomicBool,
}

impl Tasks {
    /// Runs a long-lived task, and restarts it with backoff whenever it panics. Its duty is overdue unless it reports
    /// to the [`Evidence`], which all runs share.
    ///
    /// Each run gets a new [fault domain](Tasks::fault_domain), so a panic in a task that it spawns
    /// there restarts it too. A run should end soon after its domain is cancelled. Supervision ends
    /// when a run returns without a panic, or with these tasks.
    pub fn supervise<F>(
        &self,
        duty: Duty,
        mut run: impl FnMut(Tasks, Evidence) -> F + Send + 'static,
    ) -> JoinHandle<()>
    where
        F: Future + Send + 'static,
    {
        let run = move |domain, evidence| run(domain, evidence).map(drop).boxed();
        self.supervise_boxed(duty, Box::new(run))
    }

    /// As [`supervise`](Tasks::supervise), for a run that needs no clean-up: it is dropped when its domain ends.
    pub fn keep<F>(
        &self,
        duty: Duty,
        mut run: impl FnMut(Tasks, Evidence) -> F + Send + 'static,
    ) -> JoinHandle<()>
    where
        F: Future + Send + 'static,
    {
        self.supervise(duty, move |domain, evidence| {
            let ended = domain.token();
            ended.run_until_cancelled_owned(Box::pin(run(domain, evidence)))
        })
    }

    fn supervise_boxed(&self, duty: Duty, mut run: Run) -> JoinHandle<()> {
        let (owner, name) = (self.clone(), duty.code());
        let ended = self.inner.token.child_token();
        let evidence = self.duties().declare(duty, ended.clone());
        self.spawn(name, async move {
            // Clones of the evidence may outlive the task.
            let _ended = ended.drop_guard();
            loop {
                let domain = owner.fault_domain(name);
                match catch_unwind(AssertUnwindSafe(|| run(domain.clone(), evidence.clone()))) {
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

    /// Declares a duty that is a part of another task's work. It lasts as long as its evidence and these tasks.
    pub fn declare(&self, duty: Duty) -> Evidence {
        self.duties().declare(duty, self.token())
    }

    /// A [child](Tasks::child) that is cancelled when any task in it or below it panics. The owners
    /// above go on. Its panics are recorded under `name`, and a series of them is a crash loop.
    pub fn fault_domain(&self, name: &str) -> Tasks {
        let domain = Domain {
            name: name.to_owned(),
            has_crashed: AtomicBool::new(false),
        };
        self.child_in(Some(domain))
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
        &self.inner.records.panics
    }

    /// The duties of the whole tree.
    pub fn duties(&self) -> &Duties {
        &self.inner.records.duties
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
                self.records.panics.record(&domain.name, panic, is_first);
                inner.token.cancel();
            }
            None => self.records.panics.record(task, panic, false),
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
        tasks.supervise(Duty::new("loop", "run"), move |domain, _| {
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
        let duty = Duty::new("once", "run");
        tasks.supervise(duty, |_, _| async {}).await.unwrap();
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
