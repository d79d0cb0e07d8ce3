//! Runs one controller: its workers, its retries and its sweeps.
//!
//! A panic in a sync fails that key. Any other ends the context's tasks; restarting them is left to
//! [`crate::manager`].

use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::{Queue, errors};
use seams::{Duty, Evidence, lock};
use tokio::time::{Instant, sleep, timeout};

use super::admission_wait::AdmissionWait;
use super::costly::CostlyKeys;
use super::threads::Threads;
use super::{Again, Controller, Error, WorkKey};
use crate::context::Context;

/// A controller is stalled if a key that is ready has waited this long for a worker.
const WAIT_MAX: Duration = Duration::from_secs(60);
const CHEAP_SYNCS: Duty = Duty::new("costly-object", "sync every object cheaply")
    .optional()
    .remedy("make the object smaller or split it; meanwhile it may be synced late");

/// Generic over the key alone, so that most controllers share one instance.
struct Runner<K> {
    context: Context,
    controller: Box<dyn Controller<Key = K>>,
    creates_in: fn(&K) -> Option<&str>,
    queue: Queue<K>,
    admission: AdmissionWait<K>,
    threads: Threads,
    costly: Arc<Mutex<CostlyKeys<K>>>,
}

/// Runs a controller until the context's tasks end.
pub async fn run<C: Controller>(context: Context) {
    let queue = Queue::with_wait(context.name, context.seams.rng.clone(), C::failure_wait());
    let runner = Runner::start::<C>(context, queue.with_deferred_replay());
    Arc::new(runner).run().await;
}

/// Syncs each key that a new controller has, once.
#[cfg(test)]
pub(super) async fn sync_once<C: Controller>(context: Context) {
    let queue = Queue::new(context.name, context.seams.rng.clone());
    let runner = Runner::start::<C>(context, queue);
    let (context, queue) = (&runner.context, &runner.queue);
    context.informers.caught_up(context.since).await;
    let syncing = async {
        for key in runner.controller.resync_keys() {
            queue.add(key);
        }
        for _ in 0..queue.len() {
            runner.work(queue.next().await.unwrap()).await;
        }
    };
    tokio::select! {
        biased;
        _ = async { tokio::join!(runner.controller.background(queue), std::future::pending::<()>()) } => {}
        () = syncing => {}
    }
}

impl<K: WorkKey> Runner<K> {
    fn start<C: Controller<Key = K>>(context: Context, queue: Queue<K>) -> Self {
        let queue = queue.shared_by(K::namespace);
        Self {
            controller: Box::new(C::start(&context, &queue)),
            creates_in: C::creates_in,
            admission: AdmissionWait::new(&context.informers, &queue),
            threads: Threads::new(&context.tasks),
            costly: Arc::new(Mutex::new(CostlyKeys::new())),
            context,
            queue,
        }
    }

    async fn run(self: Arc<Self>) {
        let (context, queue) = (&self.context, &self.queue);
        let running = async {
            context.informers.caught_up(context.since).await;
            self.report_stalls();
            let _costs = self.report_costs();
            let workers = context.settings.workers.get(context.name).copied();
            let workers = workers.unwrap_or(self.controller.workers()).max(1);
            queue.reserve_workers_beyond(workers);
            // A controller with one worker may rely on its syncs not overlapping.
            let spare = usize::from(workers > 1);
            for _ in 0..workers + spare {
                let runner = self.clone();
                let working = async move {
                    while let Some(key) = runner.queue.next().await {
                        runner.work(key).await;
                        // A sync without writes never waits, so a backlog would starve other tasks.
                        tokio::task::yield_now().await;
                    }
                };
                let working = context
                    .tasks
                    .token()
                    .run_until_cancelled_owned(Box::pin(working));
                context.tasks.spawn(context.name, working);
            }
            tokio::join!(self.controller.background(queue), self.sweep());
        };
        context.tasks.token().run_until_cancelled(running).await;
        queue.close();
    }

    /// A key that fails is its object's problem, so only the waits count.
    fn report_stalls(&self) {
        let (evidence, queue) = (&self.context.evidence, self.queue.clone());
        evidence.succeeded();
        evidence.set_probe(move || {
            let (wait, ready) = (queue.longest_wait(), queue.len());
            if wait < WAIT_MAX {
                return Ok(());
            }
            let seconds = wait.as_secs();
            Err(format!(
                "a key has waited for {seconds} s; {ready} are ready"
            ))
        });
    }

    /// The duty lasts as long as the returned evidence.
    fn report_costs(&self) -> Evidence {
        let evidence = self
            .context
            .tasks
            .declare(CHEAP_SYNCS.of(self.context.name));
        let costly = self.costly.clone();
        evidence.succeeded();
        evidence.set_probe(move || lock(&costly).note(Instant::now()).map_or(Ok(()), Err));
        evidence
    }

    /// Visits every object once, and then resyncs periodically and after each relist.
    async fn sweep(&self) {
        let budget = &self.context.sweep_budget;
        // Lets the workers start on the changes that are waiting.
        tokio::task::yield_now().await;
        self.queue
            .replay(self.controller.urgent_keys(), budget)
            .await;
        loop {
            let period = self.context.settings.resync_period;
            tokio::select! {
                biased;
                // An object that a sync created may be gone without any event. That sync may still be running.
                () = self.context.informers.relisted() => self.queue.repeat_running(),
                () = sleep(self.context.seams.rng.jitter(period)) => {}
            }
            self.queue
                .sweep(self.controller.resync_keys(), budget)
                .await;
        }
    }

    /// Syncs one key, and says when it is synced again.
    async fn work(&self, key: K) {
        let (name, queue) = (self.context.name, &self.queue);
        let is_urgent = queue.is_expedited(&key);
        let pause = lock(&self.costly).pause(&key, Instant::now());
        if let Some(pause) = pause.filter(|_| !is_urgent) {
            queue.add_after(key.clone(), pause);
            return queue.done(&key);
        }
        if let Some(namespace) = (self.creates_in)(&key) {
            self.admission.remove(namespace, &key);
        }
        let mut span = queue.span(&key, format_args!("sync {name}"));
        span.set("key", format_args!("{key:?}"));
        let syncing = span.around(queue.metered(&key, self.controller.sync(&key)));
        let syncing = Box::pin(self.context.tasks.isolate(name, syncing));
        let mut cost = Duration::ZERO;
        let syncing = self
            .threads
            .run(key.namespace(), is_urgent, &mut cost, syncing);
        let synced = match timeout(self.controller.deadline(), syncing).await {
            Ok(Ok(synced)) => synced,
            Ok(Err(panic)) => Err(Error::other(format!("the sync {panic}"))),
            Err(_) => Err(Error::other("the sync timed out")),
        };
        lock(&self.costly).record(&key, cost, Instant::now());
        spans::within(span.context(), || self.requeue(key, synced, span));
    }

    fn requeue(&self, key: K, synced: Result<Again, Error>, mut span: spans::Span) {
        let name = self.context.name;
        let queue = &self.queue;
        match synced {
            Ok(Again::Deferred(delay)) => queue.add_after(key.clone(), delay),
            Ok(again) => {
                queue.forget(&key);
                if let Again::After(delay) = again {
                    // Periodic work would keep its trace going for ever.
                    spans::within(None, || queue.add_after(key.clone(), delay));
                }
            }
            Err(error) if error.is_stale_fence() => {
                tracing::debug!(
                    controller = name,
                    ?key,
                    "sync stopped: no longer the leader"
                );
            }
            Err(error) => {
                let message = error.message();
                // Conflicts are how two writers of one object learn of each other.
                if error.api().is_some_and(errors::is_conflict) {
                    tracing::debug!(controller = name, ?key, error = message, "requeued");
                } else {
                    span.fail();
                    tracing::warn!(controller = name, ?key, error = message, "sync failed");
                    if let Some(namespace) = (self.creates_in)(&key) {
                        self.admission.insert(namespace, key.clone());
                    }
                }
                queue.retry(key.clone());
            }
        }
        queue.done(&key);
    }
}
