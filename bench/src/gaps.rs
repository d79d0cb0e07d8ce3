//! Gaps between successes while a leader is away, and the tasks that look for them.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::tasks::{Guard, spawn};

/// Requests unanswered for this long are given up.
pub(crate) const REQUEST_TIME: Duration = Duration::from_secs(5);
const RECONNECT: Duration = Duration::from_millis(20);

/// Successes as they come.
pub(crate) type Successes = Rc<RefCell<Vec<Instant>>>;

type Slot<C> = Rc<RefCell<Option<C>>>;

/// Sends requests at fixed rates, in turn to every server that is connected, until it is dropped.
pub(crate) struct Recorder<C> {
    slots: Vec<Slot<C>>,
    in_flight_max: usize,
    tasks: Vec<Guard>,
}

impl<C: Clone + 'static> Recorder<C> {
    /// `in_flight_max` applies to each call of [`Self::record`].
    pub(crate) fn new(in_flight_max: usize) -> Self {
        Self {
            slots: Vec::new(),
            in_flight_max,
            tasks: Vec::new(),
        }
    }

    /// Keeps a server connected.
    pub(crate) fn connect(&mut self, open: impl AsyncFn() -> Result<C> + 'static) {
        let slot = Slot::default();
        self.slots.push(slot.clone());
        self.tasks.push(spawn(async move {
            loop {
                if slot.borrow().is_none()
                    && let Ok(connection) = open().await
                {
                    *slot.borrow_mut() = Some(connection);
                }
                sleep(RECONNECT).await;
            }
        }));
    }

    /// Starts a numbered request in each period. `send` returns whether it succeeded; an error replaces the connection.
    pub(crate) fn record<F: Future<Output = Result<bool>> + 'static>(
        &mut self,
        period: Duration,
        mut send: impl FnMut(C, u64) -> F + 'static,
    ) -> Successes {
        let successes = Successes::default();
        // Each request in flight holds a reference.
        let shared = Rc::new(successes.clone());
        let slots = self.slots.clone();
        let in_flight_max = self.in_flight_max;
        self.tasks.push(spawn(async move {
            let mut ticks = interval(period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            for number in 0_u64.. {
                ticks.tick().await;
                let up = Vec::from_iter(slots.iter().filter(|slot| slot.borrow().is_some()));
                if up.is_empty() || Rc::strong_count(&shared) > in_flight_max {
                    continue;
                }
                let slot = up[number as usize % up.len()].clone();
                let Some(connection) = slot.borrow().clone() else {
                    continue;
                };
                let request = send(connection, number);
                let successes = shared.clone();
                tokio::task::spawn_local(async move {
                    match timeout(REQUEST_TIME, request).await {
                        Ok(Ok(true)) => successes.borrow_mut().push(Instant::now()),
                        Ok(Err(_)) => drop(slot.take()),
                        Ok(Ok(false)) | Err(_) => {}
                    }
                });
            }
        }));
        successes
    }
}

/// The longest time between two successes that ends after the strike.
pub(crate) fn longest(successes: &[Instant], struck: Instant) -> Duration {
    let gaps = successes.windows(2).filter(|pair| pair[1] > struck);
    gaps.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}
