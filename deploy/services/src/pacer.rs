//! The loop of the agents that follow records in the store: a turn, then a pause that an event ends early.

use std::time::Duration;

use anyhow::Result;
use futures::future::{BoxFuture, FutureExt, select_all};
use raft_store::WatchStream;
use seams::{Backoff, Evidence, Seams, Tasks};
use tokio::time::{Instant, sleep};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// Decides when an agent's next turn begins. It backs off after failures, and reports each turn as evidence.
pub(crate) struct Pacer {
    evidence: Evidence,
    seams: Seams,
    backoff: Backoff,
    /// Whether the last turn or pause has failed.
    pub(crate) is_failing: bool,
    events: Vec<BoxFuture<'static, Result<()>>>,
    /// The record's revision, and when it was first seen.
    seen: Option<(i64, Instant)>,
}

impl Pacer {
    pub(crate) fn new(evidence: Evidence, seams: &Seams) -> Pacer {
        Pacer {
            evidence,
            seams: seams.clone(),
            backoff: BACKOFF,
            is_failing: false,
            events: Vec::new(),
            seen: None,
        }
    }

    /// Takes turns until the tasks end. A turn returns the longest pause before the next one.
    pub(crate) async fn run(
        mut self,
        tasks: Tasks,
        mut turn: impl AsyncFnMut(&mut Pacer) -> Result<Duration>,
    ) {
        let turns = Box::pin(async move {
            loop {
                let result = turn(&mut self).await;
                self.pause(result).await;
            }
        });
        tasks.token().run_until_cancelled(turns).await;
    }

    /// Waits for the next turn, given the result of the last one.
    pub(crate) async fn pause(&mut self, turn: Result<Duration>) {
        let (mut events, evidence) = (std::mem::take(&mut self.events), &self.evidence);
        let paused = async move {
            events.push(sleep(turn?).map(Ok).boxed());
            evidence.succeeded();
            select_all(events).await.0
        };
        let paused = paused.await;
        self.is_failing = paused.is_err();
        if let Err(error) = paused {
            // Nobody makes progress without a quorum, so that time is no stall.
            self.seen = None;
            self.evidence.failed(error);
            sleep(self.backoff.next(&*self.seams.rng)).await;
        } else {
            self.backoff = BACKOFF;
        }
        self.evidence.begin();
    }

    /// Ends the next pause when `event` completes. Its error counts as a failure of the turn.
    pub(crate) fn wake_on(&mut self, event: impl Future<Output = Result<()>> + Send + 'static) {
        self.events.push(event.boxed());
    }

    /// Ends the next pause at the first change. Open the watch before the read, so that no change is missed.
    pub(crate) fn wake_on_change(&mut self, mut changes: Box<dyn WatchStream>) {
        self.wake_on(async move { Ok(changes.next().await.map(drop)?) });
    }

    /// For how long turns have seen the record at this revision, without a failure.
    pub(crate) fn unchanged_for(&mut self, revision: i64) -> Duration {
        self.seen.take_if(|(seen, _)| *seen != revision);
        let (_, since) = self.seen.get_or_insert((revision, Instant::now()));
        since.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_event_ends_the_pause_and_a_failure_is_no_stall() {
        let (seams, mut seen) = (Seams::real(), Vec::new());
        let tasks = seams.tasks();
        let turn = async |pacer: &mut Pacer| {
            let revision = if seen.len() < 5 { 1 } else { 2 };
            seen.push(pacer.unchanged_for(revision).as_secs());
            assert_eq!(pacer.is_failing, seen.len() == 4);
            match seen.len() {
                2 => pacer.wake_on(sleep(Duration::from_secs(1)).map(Ok)),
                3 => pacer.wake_on(async { anyhow::bail!("the watch has ended") }),
                6 => tasks.token().cancel(),
                _ => {}
            }
            Ok(Duration::from_secs(60))
        };
        let evidence = tasks.declare(seams::Duty::new("agent", "follow"));
        Pacer::new(evidence, &seams).run(tasks.clone(), turn).await;
        assert_eq!(seen, [0, 60, 61, 0, 60, 0]);
    }
}
