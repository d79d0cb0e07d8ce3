//! The audit log: who asked for what and what came of it, as far as a policy wants to know.
//!
//! - [`policy`]: what is to be recorded, and how much of it
//! - [`event`]: what is recorded of one request
//! - [`log`]: to files; [`webhook`]: to a server
//!
//! By default, the log blocks and the webhook does not: a request that is to be recorded waits while the log is
//! behind, and what does not fit the webhook's queue is dropped and counted.

pub mod event;
pub mod log;
pub mod policy;
pub mod webhook;

use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use apiserver_protocol::metrics::Metrics;
use seams::{Clock, Seams, Tasks};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};

use log::{Entry, Mode};
use policy::Policy;

/// Events that wait for the webhook.
const QUEUE_MAX: usize = 10_000;
/// Requests wait while the log is behind by this much, and fail after the timeout.
const BACKLOG_MAX_BYTES: usize = 4 << 20;
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(30);
/// Requests that have begun add their events without waiting. There are far fewer of them than this.
const LOG_QUEUE_MAX: usize = 1 << 20;
/// After the end, a backend waits this long for what connections that are closing still have to say.
const SILENCE: Duration = Duration::from_millis(300);
const LAST_WORDS: Duration = Duration::from_secs(6);

/// What is recorded, and where.
pub struct Config {
    /// What is recorded.
    pub policy: Policy,
    /// To files.
    pub log: Option<log::Config>,
    /// To a server.
    pub webhook: Option<webhook::Config>,
}

/// Records requests.
pub struct Auditor {
    policy: Policy,
    log: Option<mpsc::Sender<Entry>>,
    mode: Mode,
    is_legacy: bool,
    /// The bytes of events that the log has yet to write.
    backlog: watch::Sender<usize>,
    webhook: Option<mpsc::Sender<Arc<str>>>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
}

impl Auditor {
    /// Starts the backends, which end with the tasks.
    pub fn start(config: Config, metrics: &Arc<Metrics>, seams: &Seams, tasks: &Tasks) -> Self {
        let backlog = watch::Sender::new(0);
        let mode = config.log.as_ref().map_or(Mode::Batch, |log| log.mode);
        let is_legacy = config.log.as_ref().is_some_and(|log| log.is_legacy);
        let log = config.log.map(|log| {
            let (queue, events) = mpsc::channel(LOG_QUEUE_MAX);
            log::start(log, events, backlog.clone(), metrics, seams, tasks);
            queue
        });
        let webhook = config.webhook.map(|webhook| {
            let (queue, events) = mpsc::channel(QUEUE_MAX);
            webhook::start(webhook, events, metrics, tasks);
            queue
        });
        Self {
            policy: config.policy,
            log,
            mode,
            is_legacy,
            backlog,
            webhook,
            metrics: metrics.clone(),
            clock: seams.clock.clone(),
        }
    }

    /// What is to be recorded.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Hands an event to all backends. The log takes `legacy` if there is one, and signals `written` on success.
    fn record(&self, event: String, legacy: Option<String>, written: Option<oneshot::Sender<()>>) {
        let metrics = &self.metrics;
        metrics.audit_events.of(&[]).inc();
        let event: Arc<str> = event.into();
        if let Some(log) = &self.log {
            let is_dropped =
                self.mode == Mode::Batch && *self.backlog.borrow() >= BACKLOG_MAX_BYTES;
            match log.try_reserve() {
                Ok(place) if !is_dropped => {
                    let line = legacy.map_or_else(|| event.clone(), Arc::from);
                    self.backlog.send_modify(|bytes| *bytes += line.len());
                    place.send(Entry { line, written });
                }
                _ => _ = metrics.audit_errors.of(&["log"]).inc(),
            }
        }
        if self
            .webhook
            .as_ref()
            .is_some_and(|queue| queue.try_send(event).is_err())
        {
            metrics.audit_errors.of(&["webhook"]).inc();
        }
    }

    /// Waits until the log has room for another request's events.
    async fn room(&self) -> Result<(), Status> {
        let mut backlog = self.backlog.subscribe();
        let room = backlog.wait_for(|bytes| *bytes < BACKLOG_MAX_BYTES);
        if self.mode == Mode::Batch || timeout(BACKLOG_TIMEOUT, room).await.is_ok() {
            return Ok(());
        }
        self.metrics.audit_errors.of(&["log"]).inc();
        Err(Status::unavailable(
            "the audit log is not being written; the request was not processed",
        ))
    }
}

/// The next events: up to `most`, gathered for up to `wait` after the first. None at the end, which
/// comes some silence after the tasks were told to end.
async fn next_batch<T>(
    events: &mut mpsc::Receiver<T>,
    most: usize,
    wait: Duration,
    tasks: &Tasks,
) -> Option<Vec<T>> {
    let first = tokio::select! {
        first = events.recv() => first?,
        () = tasks.cancelled() => timeout(SILENCE, events.recv()).await.ok()??,
    };
    let mut batch = vec![first];
    let end = Instant::now() + wait;
    while batch.len() < most {
        if let Ok(event) = events.try_recv() {
            batch.push(event);
            continue;
        }
        if wait.is_zero() {
            break;
        }
        tokio::select! {
            event = events.recv() => match event {
                Some(event) => batch.push(event),
                None => break,
            },
            () = tokio::time::sleep_until(end) => break,
            () = tasks.cancelled() => break,
        }
    }
    Some(batch)
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: &[u8] =
        b"{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}";

    fn start(log: Option<log::Config>, seams: &Seams, tasks: &Tasks) -> Auditor {
        let config = Config {
            policy: Policy::parse(POLICY).unwrap(),
            log,
            webhook: None,
        };
        Auditor::start(config, &Arc::default(), seams, tasks)
    }

    #[tokio::test(start_paused = true)]
    async fn requests_wait_for_a_stuck_log_and_then_fail() {
        let seams = Seams::real();
        let mut auditor = start(None, &seams, &seams.tasks());
        let (queue, _unread) = mpsc::channel(LOG_QUEUE_MAX);
        auditor.log = Some(queue);
        auditor.mode = Mode::Blocking;
        auditor.record("x".repeat(BACKLOG_MAX_BYTES - 1), None, None);
        auditor.room().await.unwrap();
        auditor.record("x".into(), None, None);
        assert_eq!(auditor.room().await.unwrap_err().code, 503);

        auditor.mode = Mode::Batch;
        auditor.room().await.unwrap();
        auditor.record("dropped".into(), None, None);
        assert_eq!(*auditor.backlog.borrow(), BACKLOG_MAX_BYTES);
    }

    #[tokio::test]
    async fn a_burst_reaches_the_log_whole() {
        let (dir, seams) = (tempfile::tempdir().unwrap(), Seams::real());
        let (tasks, path) = (seams.tasks(), dir.path().join("audit.log"));
        let log = log::Config {
            path: path.clone(),
            ..log::Config::default()
        };
        let auditor = start(Some(log), &seams, &tasks);
        for _ in 0..50_000 {
            auditor.room().await.unwrap();
            auditor.record("x".repeat(199), None, None);
        }
        auditor
            .backlog
            .subscribe()
            .wait_for(|bytes| *bytes == 0)
            .await
            .unwrap();
        assert_eq!(seams.disk.read(&path).unwrap().len(), 50_000 * 200);
        tasks.shutdown().await;
    }
}
