//! Stops and continues the process of a simulated host, as SIGSTOP does: none of its tasks runs, while its clocks and
//! its sockets' buffers go on. Without the feature `sim`, [`suspendable`] is the identity.

#[cfg(feature = "sim")]
pub use simulated::{resume, suspend, suspendable};

/// Makes a task wait while its runtime is suspended.
#[cfg(not(feature = "sim"))]
pub fn suspendable<F: Future + Unpin>(task: F) -> impl Future<Output = F::Output> {
    task
}

#[cfg(feature = "sim")]
mod simulated {
    use std::cell::RefCell;
    use std::future::poll_fn;
    use std::task::{Poll, Waker};

    use futures::FutureExt;
    use tokio::runtime::{Handle, Id};

    thread_local! {
        /// Each host has a runtime of its own, and all run on one thread. With the tasks that were due meanwhile.
        static SUSPENDED: RefCell<Vec<(Id, Vec<Waker>)>> = const { RefCell::new(Vec::new()) };
    }

    /// Suspends the tasks of a runtime on this thread.
    pub fn suspend(runtime: Id) {
        SUSPENDED.with_borrow_mut(|all| all.push((runtime, Vec::new())));
    }

    /// Ends [`suspend`].
    pub fn resume(runtime: Id) {
        let ended = SUSPENDED
            .with_borrow_mut(|all| Vec::from_iter(all.extract_if(.., |(id, _)| *id == runtime)));
        ended
            .into_iter()
            .flat_map(|(_, due)| due)
            .for_each(Waker::wake);
    }

    /// Makes a task wait while its runtime is suspended.
    pub fn suspendable<F: Future + Unpin>(mut task: F) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            let is_suspended = SUSPENDED.with_borrow_mut(|all| {
                let own = all.iter_mut().find(|(id, _)| *id == Handle::current().id());
                own.map(|(_, due)| due.push(context.waker().clone()))
                    .is_some()
            });
            if is_suspended {
                return Poll::Pending;
            }
            task.poll_unpin(context)
        })
    }

    #[tokio::test]
    async fn a_suspended_task_runs_only_after_the_resumption() {
        let runtime = Handle::current().id();
        suspend(runtime);
        let task = crate::Tasks::new(crate::Threads::Simulated).spawn("task", async {});
        tokio::task::yield_now().await;
        assert!(!task.is_finished());
        resume(runtime);
        task.await.unwrap();
    }
}
