//! Polling for a state in tests. A wait panics at its deadline, and names the state that it missed.
//!
//! [`blocking`] has the same functions for tests without a runtime.

pub mod blocking;

use std::fmt::Display;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

/// The timeout of [`until`] and [`eventually`]: enough for servers in the test's own process, on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Short, because some tests check an invariant in each attempt, or time a wait.
const INTERVAL: Duration = Duration::from_millis(10);

/// Waits until a condition holds.
pub async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let attempt = || {
        let holds = holds();
        async move { holds.await.then_some(()).ok_or(what) }
    };
    within(TIMEOUT, attempt).await;
}

/// Waits until there is a value, and returns it.
pub async fn eventually<T, F>(what: &str, mut observe: impl FnMut() -> F) -> T
where
    F: Future<Output = Option<T>>,
{
    let attempt = || {
        let found = observe();
        async move { found.await.ok_or(what) }
    };
    within(TIMEOUT, attempt).await
}

/// Repeats an attempt until it succeeds. Its error completes the sentence "waited 30s until …".
pub async fn within<T, E: Display, F>(limit: Duration, mut attempt: impl FnMut() -> F) -> T
where
    F: Future<Output = Result<T, E>>,
{
    let started = Instant::now();
    let mut missed = "the first attempt ends".to_owned();
    while let Some(left) = limit.checked_sub(started.elapsed()) {
        match timeout(left, attempt()).await {
            Ok(Ok(value)) => return value,
            Ok(Err(state)) => missed = state.to_string(),
            Err(_) => break,
        }
        sleep(INTERVAL).await;
    }
    panic!("waited {limit:?} until {missed}");
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "waited 30s until it rains")]
    async fn a_timeout_names_the_missed_state() {
        until("it rains", || ready(false)).await;
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "until the first attempt ends")]
    async fn an_attempt_that_hangs_times_out() {
        until("it rains", pending).await;
    }

    #[test]
    #[should_panic(expected = "until it rains")]
    fn a_blocking_wait_times_out() {
        blocking::within(Duration::ZERO, || Err::<(), _>("it rains"));
    }
}
