//! Audit events sent to a server, many at once.

use std::sync::Arc;
use std::time::Duration;

use apiserver_protocol::metrics::Metrics;
use seams::{Duty, Tasks};
use tokio::sync::{Mutex, mpsc};

use super::next_batch;
use crate::outbound::Client;

/// Which server.
pub struct Config {
    /// Reaches it.
    pub client: Client,
    /// Where.
    pub url: String,
    /// The most events in one request.
    pub batch_size: usize,
    /// How long the first event of a batch waits for the others.
    pub batch_wait: Duration,
}

/// Sends events until the tasks end.
pub(super) fn start(
    config: Config,
    events: mpsc::Receiver<Arc<str>>,
    metrics: &Arc<Metrics>,
    tasks: &Tasks,
) {
    let shared = Arc::new((config, Mutex::new(events), metrics.clone()));
    let duty = Duty::new("audit-webhook", "send to the audit webhook")
        .timeout(Duration::from_secs(300))
        .remedy("events are dropped until it responds");
    tasks.supervise(duty, move |owner, evidence| {
        let shared = shared.clone();
        evidence.succeeded();
        async move {
            let (config, events, metrics) = &*shared;
            let mut events = events.lock().await;
            while let Some(batch) =
                next_batch(&mut events, config.batch_size, config.batch_wait, &owner).await
            {
                let list = list(&batch);
                let delivery = config.client.deliver(&config.url, list);
                if evidence.attempt(delivery).await.is_err() {
                    let lost = batch.len() as u64;
                    metrics.audit_errors.of(&["webhook"]).inc_by(lost);
                }
            }
        }
    });
}

fn list(batch: &[Arc<str>]) -> String {
    let mut out =
        r#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":["#.to_string();
    out.push_str(&batch.join(","));
    out.push_str("]}");
    out
}
