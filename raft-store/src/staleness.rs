//! Bounded staleness: how far a local copy of the store may be behind, by the local monotonic clock alone.
//!
//! A linearizable read covers every write that was acknowledged before it was *sent*. So the age of a copy is the time
//! since the last such read was sent whose revision the copy has reached. The response's arrival proves nothing: it
//! may have been on its way for any time. A clock that stops, as on a suspended machine, understates the age.

use std::sync::Mutex;
use std::time::Duration;

use seams::lock;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// The interval between refreshes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Refreshes stop when no bounded read has come for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The age of one copy, such as a member's state or a cache that a watch feeds.
#[derive(Debug, Default)]
pub struct Staleness {
    state: Mutex<State>,
    /// Wakes [`Self::refresh`] at the first bounded read after a pause.
    resumed: Notify,
    /// The bug: the age counts from the response's arrival.
    #[cfg(feature = "mutants")]
    age_from_arrival: bool,
}

#[derive(Debug, Default)]
struct State {
    /// When the latest successful read was sent, and its revision.
    confirmed: Option<(Instant, u64)>,
    last_bounded_read: Option<Instant>,
}

impl State {
    fn is_idle(&self) -> bool {
        let last = self.last_bounded_read;
        last.is_none_or(|last| last.elapsed() >= IDLE_TIMEOUT)
    }
}

impl Staleness {
    /// With the planted bug that the age counts from the response's arrival.
    #[cfg(feature = "mutants")]
    pub fn with_age_from_arrival() -> Self {
        Self {
            age_from_arrival: true,
            ..Self::default()
        }
    }

    /// Runs `catch_up`, which makes a linearizable read, waits until the copy has its revision, and returns that.
    /// It must not have been polled before.
    pub async fn catch_up<E>(
        &self,
        catch_up: impl Future<Output = Result<u64, E>>,
    ) -> Result<u64, E> {
        let sent = Instant::now();
        let revision = catch_up.await?;
        #[cfg(feature = "mutants")]
        let sent = match self.age_from_arrival {
            true => Instant::now(),
            false => sent,
        };
        let mut state = lock(&self.state);
        state.confirmed = state.confirmed.max(Some((sent, revision)));
        Ok(revision)
    }

    /// Whether the copy, which is at `revision`, holds every write that was acknowledged `bound` ago or earlier. The
    /// call counts as a bounded read for [`Self::refresh`].
    pub fn is_within(&self, bound: Duration, revision: u64) -> bool {
        let mut state = lock(&self.state);
        if state.is_idle() {
            self.resumed.notify_one();
        }
        state.last_bounded_read = Some(Instant::now());
        // A copy that is being rebuilt has gone back.
        let confirmed = state.confirmed.filter(|(_, needed)| revision >= *needed);
        confirmed.is_some_and(|(sent, _)| sent.elapsed() < bound)
    }

    /// Calls `refresh` every second, `always` or while bounded reads come; it is to call [`Self::catch_up`] and must
    /// have a deadline. Never returns.
    pub async fn refresh<F: Future>(&self, always: bool, refresh: impl Fn() -> F) {
        loop {
            while !always && lock(&self.state).is_idle() {
                self.resumed.notified().await;
            }
            let next = Instant::now() + REFRESH_INTERVAL;
            // A failure leaves the age growing, which is how readers learn of it.
            refresh().await;
            sleep_until(next).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::{sleep, timeout};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    async fn respond(after: Duration, response: Result<u64, ()>) -> Result<u64, ()> {
        sleep(after).await;
        response
    }

    #[tokio::test(start_paused = true)]
    async fn the_age_counts_from_the_latest_request_that_succeeded() {
        let staleness = Staleness::default();
        assert!(!staleness.is_within(Duration::MAX, 9), "never confirmed");
        let slow = staleness.catch_up(respond(SECOND * 5, Ok(7)));
        let overtaking = async {
            sleep(SECOND * 2).await;
            staleness.catch_up(respond(SECOND, Ok(8))).await
        };
        assert_eq!(tokio::join!(slow, overtaking), (Ok(7), Ok(8)));
        assert_eq!(staleness.catch_up(respond(SECOND, Err(()))).await, Err(()));
        assert!(staleness.is_within(SECOND * 5, 8));
        assert!(!staleness.is_within(SECOND * 4, 8));
        assert!(!staleness.is_within(SECOND * 5, 7), "the copy went back");
    }

    #[tokio::test(start_paused = true)]
    async fn refreshes_run_while_bounded_reads_come() {
        let (staleness, count) = (Staleness::default(), Cell::new(0));
        let refreshes = async |always, span| {
            let refresh = staleness.refresh(always, || async { count.set(count.get() + 1) });
            timeout(span + SECOND / 2, refresh).await.unwrap_err();
            count.take()
        };
        assert_eq!(refreshes(false, SECOND * 10).await, 0);
        assert_eq!(refreshes(true, SECOND * 10).await, 11);
        let read = async {
            sleep(SECOND).await;
            staleness.is_within(SECOND, 1)
        };
        let (refreshed, _) = tokio::join!(refreshes(false, IDLE_TIMEOUT * 3), read);
        assert_eq!(refreshed, IDLE_TIMEOUT.as_secs());
    }
}
