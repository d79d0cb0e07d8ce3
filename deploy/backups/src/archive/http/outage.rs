//! The retries of a command, which would lose all its work by failing. Masters have their own backoff instead.
//!
//! Until the service has responded once, a failure to reach it more likely means a wrong endpoint than an outage.

use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use object_store::client::{HttpError, HttpErrorKind};
use seams::{Backoff, RealRng, error_chain, lock};
use tokio::time::{Instant, sleep};

/// A retry repeats the request's signature, which S3 accepts for 15 minutes.
const OUTAGE_MAX: Duration = Duration::from_secs(600);
/// For an endpoint that has only ever dropped connections.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Shorter outages are not reported.
const NOTICE_DELAY: Duration = Duration::from_secs(1);
const NOTICE_INTERVAL: Duration = Duration::from_secs(30);
/// The statuses that Amazon's SDKs retry.
const TRANSIENT_STATUSES: [u16; 6] = [408, 429, 500, 502, 503, 504];

type Attempt = Result<Response<Bytes>, HttpError>;

/// The availability of one service, shared by all requests to it.
#[derive(Debug)]
pub(super) struct Outage {
    pub(super) on_wait: fn(&str),
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    has_responded: bool,
    /// Since when all requests have failed. A caller that goes on after an error does not wait anew.
    failing_since: Option<Instant>,
    last_notice: Option<Instant>,
}

impl Outage {
    pub(super) fn new(on_wait: fn(&str)) -> Self {
        Self {
            on_wait,
            state: Mutex::default(),
        }
    }

    /// Repeats a request until its outcome is final, or the outage has lasted too long.
    pub(super) async fn outlast<F>(&self, send: impl Fn() -> F) -> Attempt
    where
        F: Future<Output = Attempt>,
    {
        let mut backoff = RETRY_DELAY;
        let mut failing_since = None;
        loop {
            let attempt = send().await;
            if !self.should_retry(&attempt, &mut failing_since) {
                return attempt;
            }
            sleep(backoff.next(&RealRng)).await;
        }
    }

    /// `failing_since` is that of one request, whose wait the successes of others do not extend.
    fn should_retry(&self, attempt: &Attempt, failing_since: &mut Option<Instant>) -> bool {
        let mut state = lock(&self.state);
        state.has_responded |= attempt.is_ok();
        let Some(limit) = wait_limit(attempt, state.has_responded) else {
            state.failing_since = None;
            return false;
        };
        let all_failing_since = *state.failing_since.get_or_insert_with(Instant::now);
        let waited = failing_since.get_or_insert(all_failing_since).elapsed();
        let Some(left) = limit.checked_sub(waited) else {
            return false;
        };
        let last_notice = state.last_notice;
        if waited >= NOTICE_DELAY && last_notice.is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL) {
            state.last_notice = Some(Instant::now());
            (self.on_wait)(&format!(
                "waiting up to {} s for the S3 service: {}",
                left.as_secs(),
                cause(attempt)
            ));
        }
        true
    }
}

/// How long such a failure is retried; `None` if the outcome is final.
fn wait_limit(attempt: &Attempt, has_responded: bool) -> Option<Duration> {
    use HttpErrorKind::{Connect, Interrupted, Request, Timeout};
    match attempt {
        Ok(response) => {
            let is_transient = TRANSIENT_STATUSES.contains(&response.status().as_u16());
            is_transient.then_some(OUTAGE_MAX)
        }
        Err(error) => match error.kind() {
            Connect | Timeout | Request | Interrupted if has_responded => Some(OUTAGE_MAX),
            Request | Interrupted => Some(FIRST_RESPONSE_TIMEOUT),
            _ => None,
        },
    }
}

fn cause(attempt: &Attempt) -> String {
    match attempt {
        Ok(response) if response.body().is_empty() => response.status().to_string(),
        Ok(response) => {
            let summary = String::from_utf8_lossy(response.body());
            format!("{} ({summary})", response.status())
        }
        Err(error) => error_chain(error),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    thread_local!(static NOTICES: RefCell<Vec<String>> = RefCell::default());

    fn outage() -> Outage {
        Outage::new(|notice| NOTICES.with_borrow_mut(|all| all.push(notice.into())))
    }

    fn status(code: u16) -> Attempt {
        Ok(Response::builder().status(code).body(Bytes::new()).unwrap())
    }

    fn error(kind: HttpErrorKind) -> Attempt {
        Err(HttpError::new_boxed(kind, "failed".into()))
    }

    /// Sends a request to a service that fails for a time. Returns whether it succeeded, and the wait.
    async fn request(
        outage: &Outage,
        lasts: Duration,
        failure: impl Fn() -> Attempt,
    ) -> (bool, Duration) {
        let start = Instant::now();
        let send = || async {
            if start.elapsed() < lasts {
                failure()
            } else {
                status(200)
            }
        };
        let attempt = outage.outlast(send).await;
        (attempt.is_ok_and(|it| it.status() == 200), start.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn minutes_of_failures_are_outlasted_and_reported() {
        let outage = outage();
        assert!(request(&outage, 9 * MINUTE, || status(503)).await.0);
        let notices = NOTICES.take();
        assert!((15..=18).contains(&notices.len()), "{notices:?}");
        assert!(notices[0].ends_with("503 Service Unavailable"));
        for kind in [
            HttpErrorKind::Interrupted,
            HttpErrorKind::Connect,
            HttpErrorKind::Timeout,
        ] {
            assert!(request(&outage, 9 * MINUTE, || error(kind)).await.0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_outage_is_waited_for_once() {
        let outage = outage();
        let (succeeded, waited) = request(&outage, 60 * MINUTE, || status(503)).await;
        assert!(!succeeded && (10 * MINUTE..11 * MINUTE).contains(&waited));
        let again = request(&outage, 60 * MINUTE, || status(503)).await;
        assert_eq!(again, (false, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn wrong_settings_fail_promptly() {
        let at_once = (false, Duration::ZERO);
        for code in [301, 400, 403, 404, 501] {
            assert_eq!(request(&outage(), MINUTE, || status(code)).await, at_once);
        }
        for kind in [HttpErrorKind::Connect, HttpErrorKind::Decode] {
            assert_eq!(request(&outage(), MINUTE, || error(kind)).await, at_once);
        }
        assert_eq!(NOTICES.take(), [""; 0]);
        let dropped = || error(HttpErrorKind::Interrupted);
        assert!(!request(&outage(), MINUTE, dropped).await.0);
        assert!(request(&outage(), MINUTE / 4, dropped).await.0);
    }
}
