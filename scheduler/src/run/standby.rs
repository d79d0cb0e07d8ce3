//! Keeps the cache and the queue of the next term current while another process leads.
//!
//! A term consumes them, so assumed pods and nominations never reach the following one.

use std::collections::HashMap;
use std::sync::Arc;

use client::Informers;
use seams::{Duty, Seams, Tasks};
use tokio::sync::{Mutex, MutexGuard, Notify};
use tokio::time::sleep;

use super::{Inboxes, Preemptions, State, TICK, Watched};
use crate::cache::Cache;
use crate::config::Config;
use crate::metrics::Metrics;
use crate::queue::Queue;

pub(super) struct Standby {
    /// Empty and locked during a term.
    next: Mutex<Option<State>>,
    watched: Watched,
    config: Arc<Config>,
    seams: Seams,
    tasks: Tasks,
}

/// Suspends the standby's work until it is dropped at the end of a term.
pub(super) struct Leading<'a> {
    _next: MutexGuard<'a, Option<State>>,
    metrics: &'a Metrics,
}

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        self.metrics.retire();
    }
}

impl Standby {
    pub(super) fn start(
        informers: &Informers,
        watched: &Watched,
        config: &Arc<Config>,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let standby = Arc::new(Self {
            next: Mutex::default(),
            watched: watched.clone(),
            config: config.clone(),
            seams: seams.clone(),
            tasks: tasks.clone(),
        });
        let parts = (standby.clone(), informers.clone());
        let duty = Duty::new("scheduler-standby", "keep the scheduler ready to lead");
        tasks.keep(duty, move |_, evidence| {
            let (standby, informers) = parts.clone();
            async move {
                informers.synced().await;
                // During a term this waits for the lock.
                let refreshing = async {
                    loop {
                        sleep(standby.seams.clock.until_tick(TICK)).await;
                        drop(standby.refresh().await);
                    }
                };
                evidence.each_poll(refreshing).await
            }
        });
        standby
    }

    /// Applies the changes since the last call. A panic discards the state.
    pub(super) async fn refresh(&self) -> MutexGuard<'_, Option<State>> {
        let mut next = self.next.lock().await;
        let mut state = next.take().unwrap_or_else(|| self.subscribe());
        state.observe();
        state.cache.compact();
        *next = Some(state);
        next
    }

    /// Begins a term.
    pub(super) async fn promote<'a>(
        &'a self,
        tasks: &Tasks,
        metrics: &'a Metrics,
    ) -> (State, Leading<'a>) {
        let mut next = self.next.lock().await;
        let mut state = next.take().unwrap_or_else(|| self.subscribe());
        let waiting = state.queue.sizes();
        metrics.came(
            "active",
            "UnschedulablePodAdd",
            waiting.active + waiting.gated,
        );
        state.tasks = tasks.clone();
        state.metrics = metrics.clone();
        (
            state,
            Leading {
                _next: next,
                metrics,
            },
        )
    }

    /// An empty cache, with all objects in its inboxes.
    pub(super) fn subscribe(&self) -> State {
        let now = self.seams.clock.now();
        let wake = Arc::new(Notify::new());
        State {
            tasks: self.tasks.clone(),
            // Unpublished: the leader counts the same pods.
            metrics: Metrics::default(),
            config: self.config.clone(),
            seams: self.seams.clone(),
            watched: self.watched.clone(),
            inboxes: Inboxes::new(&self.watched, &wake),
            wake,
            cache: Cache::default(),
            queue: Queue::new(now, self.config.backoff_initial, self.config.backoff_max),
            in_flight: HashMap::new(),
            preempting: Preemptions::default(),
            notes: HashMap::new(),
        }
    }
}
