//! The record of one duty's attempts.

use std::fmt::Display;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use super::Duty;
use crate::{Finding, Weight, lock};

/// A quiet duty logs failures of this age. Another error of a failing duty is logged no sooner after the last.
const LOG_AFTER: Duration = Duration::from_secs(10);
/// The same error is logged again at this interval.
const LOG_INTERVAL: Duration = Duration::from_secs(300);
/// An error may quote a whole object or response.
const ERROR_BYTES_MAX: usize = 500;

type Probe = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// Where a task reports on its duty. It logs failures too. Clones share one record.
#[derive(Clone)]
pub struct Evidence(pub(super) Arc<Record>);

pub(super) struct Record {
    pub(super) duty: Duty,
    state: Mutex<State>,
}

struct State {
    last_success: Option<Instant>,
    failure: Option<Failure>,
    /// When the attempt began, or is to begin, whose result is awaited.
    awaited: Option<Instant>,
    probe: Option<Probe>,
}

/// The failures since the last success.
struct Failure {
    since: Instant,
    error: String,
    logged: Option<(Instant, String)>,
}

impl Evidence {
    /// Evidence that is only logged: no [`Duties`](super::Duties) know it.
    pub fn detached(duty: Duty) -> Self {
        let state = State {
            last_success: None,
            failure: None,
            awaited: Some(Instant::now()),
            probe: None,
        };
        Self(Arc::new(Record {
            duty,
            state: Mutex::new(state),
        }))
    }

    /// Records that the goal holds, or that nothing is to be done.
    pub fn succeeded(&self) {
        #[cfg(feature = "mutants")]
        if super::planted::fails(self.0.duty.code) {
            return self.failed(crate::mutants::PLANTED_FAILURE);
        }
        let (duty, now) = (&self.0.duty, Instant::now());
        let mut state = lock(&self.0.state);
        state.last_success = Some(now);
        state.awaited = duty.period.map(|period| now + period);
        let failure = state.failure.take();
        drop(state);
        if failure.is_some_and(|failure| failure.logged.is_some()) {
            tracing::info!(duty = duty.code, "can {} again", duty.description());
        }
    }

    /// Records a failed attempt.
    pub fn failed(&self, error: impl Display) {
        let (duty, now) = (&self.0.duty, Instant::now());
        // The alternate form of an `anyhow` error has its causes.
        let mut error = format!("{error:#}").replace(char::is_control, " ");
        // kube's errors end with a dump of the Status whose message they have just quoted.
        error.truncate(error.find(" (Status {").unwrap_or(error.len()));
        error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
        let mut state = lock(&self.0.state);
        state.awaited = duty.period.map(|period| now + period);
        let failure = state.failure.get_or_insert(Failure {
            since: now,
            error: String::new(),
            logged: None,
        });
        failure.error.clone_from(&error);
        let is_logged = failure.take_turn_to_log(duty, now);
        drop(state);
        if !is_logged {
            tracing::debug!(duty = duty.code, error, "cannot {}", duty.description());
        } else if duty.weight == Weight::Note {
            tracing::info!(duty = duty.code, error, "cannot {}", duty.description());
        } else {
            tracing::warn!(duty = duty.code, error, "cannot {}", duty.description());
        }
    }

    /// Records the result of an attempt.
    pub fn record<T, E: Display>(&self, result: &Result<T, E>) {
        match result {
            Ok(_) => self.succeeded(),
            Err(error) => self.failed(error),
        }
    }

    /// Records that an attempt begins. The duty is overdue unless a result follows within its timeout.
    pub fn begin(&self) {
        let (mut state, now) = (lock(&self.0.state), Instant::now());
        state.awaited = Some(state.awaited.map_or(now, |earlier| earlier.min(now)));
    }

    /// Awaits an attempt, and records its result.
    pub async fn attempt<T, E: Display>(
        &self,
        attempt: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.begin();
        let result = attempt.await;
        self.record(&result);
        result
    }

    /// Runs a loop that has no errors to report, and takes each of its polls as an attempt. That proves only that it
    /// neither blocks nor computes without end.
    pub async fn each_poll<F: Future>(self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|context| {
            self.begin();
            let polled = work.as_mut().poll(context);
            self.succeeded();
            polled
        })
        .await
    }

    /// Sets a check that runs whenever the duties are read, and so also while the task hangs. It must not block.
    pub fn set_probe(&self, probe: impl Fn() -> Result<(), String> + Send + Sync + 'static) {
        lock(&self.0.state).probe = Some(Arc::new(probe));
    }

    /// Whether the last attempt failed.
    pub fn is_failing(&self) -> bool {
        lock(&self.0.state).failure.is_some()
    }
}

impl Failure {
    fn take_turn_to_log(&mut self, duty: &Duty, now: Instant) -> bool {
        let is_due = match &self.logged {
            None => !duty.is_quiet || now - self.since >= LOG_AFTER,
            Some((at, error)) if *error == self.error => now - *at >= LOG_INTERVAL,
            Some((at, _)) => now - *at >= LOG_AFTER,
        };
        if is_due {
            self.logged = Some((now, self.error.clone()));
        }
        is_due
    }
}

impl Record {
    pub(super) fn last_success(&self) -> Option<Instant> {
        lock(&self.state).last_success
    }

    pub(super) fn finding(&self) -> Option<Finding> {
        let (duty, state) = (&self.duty, lock(&self.state));
        if let Some(failure) = &state.failure
            && failure.since.elapsed() >= duty.tolerance
        {
            return Some(duty.finding(&failure.error));
        }
        if let Some(waited) = state.awaited.map(|since| since.elapsed())
            && waited >= duty.timeout
        {
            return Some(duty.finding(&format!("no result for {} s", waited.as_secs())));
        }
        let probe = state.probe.clone()?;
        // The probe takes locks of its own.
        drop(state);
        probe().err().map(|cause| duty.finding(&cause))
    }
}
