//! The async runtime that openraft runs on: tokio, with randomness that a simulation can seed.
//!
//! openraft notices a panic of its core only. A replication or heartbeat task that panicked would leave a leader
//! that never reaches one follower again, so a panic in any of its long-lived tasks fails the member.

use std::cell::Cell;
use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::Duration;

use futures::FutureExt;
use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use seams::suspension::suspendable;
use seams::{RealRng, Rng, Tasks};
use tokio_util::task::TaskTracker;

use super::election::election_timeout::ElectionTimeout;

thread_local! {
    /// Set only by a simulation, which runs all of its members on one thread.
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

tokio::task_local! {
    static OWNER: Owner;
}

/// The member on whose behalf a task of openraft runs.
#[derive(Clone)]
pub(super) struct Owner {
    /// They fail when the task, or one that it spawns, panics.
    pub(super) tasks: Tasks,
    /// Tracks the tasks that openraft spawns.
    pub(super) spawned: TaskTracker,
    /// It extends the deadline that openraft puts around each vote.
    pub(super) election_timeout: ElectionTimeout,
}

/// Runs a future. A panic in a task that openraft spawns from it, directly or not, fails `owner`.
pub(super) async fn owned_by<F: Future>(owner: Owner, future: F) -> F::Output {
    OWNER.scope(owner, Box::pin(future)).await
}

async fn fail_on_panic<F: Future>(owner: Owner, future: F) -> F::Output {
    let run = AssertUnwindSafe(owned_by(owner.clone(), future));
    run.catch_unwind().await.unwrap_or_else(|panic| {
        owner.tasks.fail(
            "Raft panicked, which is a bug: please report it with the log above. Nothing that was \
             acknowledged is lost: start the member again",
        );
        resume_unwind(panic)
    })
}

/// Makes every later random choice of openraft on this thread follow from `seed`.
pub fn seed_thread(seed: u64) {
    SEED.with(|cell| cell.set(Some(seed)));
}

/// tokio with seedable randomness.
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let future = suspendable(Box::pin(future));
        match OWNER.try_with(Owner::clone) {
            Ok(owner) => {
                let spawned = owner.spawned.clone();
                TokioRuntime::spawn(spawned.track_future(fail_on_panic(owner, future)))
            }
            // The task of one connection, which ends with it.
            Err(_) => TokioRuntime::spawn(future),
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        let extended = OWNER.try_with(|owner| owner.election_timeout.outer_deadline(duration));
        TokioRuntime::timeout(extended.unwrap_or(duration), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        let seeded = SEED.with(|cell| {
            let seed = cell.get()?;
            cell.set(Some(
                seed.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1),
            ));
            Some(seed)
        });
        SmallRng::seed_from_u64(seeded.unwrap_or_else(|| RealRng.next_u64()))
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }

    fn spawn_blocking<F, T>(f: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        TokioRuntime::spawn_blocking(f)
    }
}

#[cfg(test)]
mod tests {
    use seams::Threads;

    use super::*;

    #[tokio::test]
    async fn a_panic_in_a_nested_task_fails_the_owner() {
        let owner = Owner {
            tasks: Tasks::new(Threads::Real),
            spawned: TaskTracker::new(),
            election_timeout: ElectionTimeout::new(Default::default(), Default::default()),
        };
        let core = async { Runtime::spawn(async { panic!("in replication") }).await };
        let ended = owned_by(owner.clone(), async { Runtime::spawn(core).await }).await;
        assert!(ended.unwrap().is_err());
        assert!(owner.tasks.failure().unwrap().contains("Raft panicked"));
    }
}
