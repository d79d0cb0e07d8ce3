//! Gaps between successes while a leader is away, and the tasks that look for them.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::tasks::{Guard, spawn};

/// Requests unanswered for this long are given up.
pub(crate) const REQUEST_TIME: Duration = Duration::from_secs(5);
const RECONNECT: Duration = Duration::from_millis(20);
/// Requests run this long before the leader goes, and after they go on.
pub(crate) const CALM: Duration = Duration::from_secs(1);
/// Steady enough to count as going on.
const STEADY: Duration = Duration::from_millis(400);
/// The round has failed when there is a gap of this length.
pub(crate) const GAP_MAX: Duration = Duration::from_secs(60);
pub(crate) const LOOK: Duration = Duration::from_millis(50);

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
            for number in 0..u64::MAX {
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

/// Waits until everything goes on, after some moment.
pub(crate) async fn wait_steady(all: &[Successes], since: Instant) -> Result<()> {
    loop {
        sleep(LOOK).await;
        let waiting = all
            .iter()
            .filter(|one| !is_steady(&one.borrow(), since))
            .count();
        if waiting == 0 {
            return Ok(());
        }
        let counts: Vec<usize> = all.iter().map(|one| one.borrow().len()).collect();
        ensure!(
            since.elapsed() < GAP_MAX,
            "{waiting} kinds of request do not go on; the successes were {counts:?}"
        );
    }
}

/// Whether there were successes without a gap for a while, all of it after some moment.
fn is_steady(successes: &[Instant], since: Instant) -> bool {
    let now = Instant::now();
    let Some(begin) = now.checked_sub(CALM / 2).filter(|begin| *begin > since) else {
        return false;
    };
    let first = successes.partition_point(|success| *success < begin);
    let mut last = begin;
    for success in successes[first..].iter().chain([&now]) {
        if success.saturating_duration_since(last) > STEADY {
            return false;
        }
        last = *success;
    }
    first < successes.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_that_end_after_the_strike_count() {
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let successes = [at(0), at(300), at(310), at(400), at(410)];
        assert_eq!(longest(&successes, at(305)), Duration::from_millis(90));
        assert!(!is_steady(&successes, begin), "not long enough");
        let now = Instant::now();
        let steady: Vec<_> = (0..10)
            .filter_map(|n| now.checked_sub(Duration::from_millis(1000 - n * 100)))
            .collect();
        assert!(is_steady(&steady, now - Duration::from_secs(2)));
        assert!(
            !is_steady(&steady[..3], now - Duration::from_secs(2)),
            "they ended"
        );
    }
}
