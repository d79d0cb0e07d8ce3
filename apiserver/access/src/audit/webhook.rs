//! Audit events sent to a server, many at once.

use std::sync::Arc;
use std::time::Duration;

use apiserver_protocol::metrics::Metrics;
use seams::Tasks;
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
    tasks.supervise("audit-webhook", move |owner| {
        let shared = shared.clone();
        async move {
            let (config, events, metrics) = &*shared;
            let mut events = events.lock().await;
            while let Some(batch) =
                next_batch(&mut events, config.batch_size, config.batch_wait, &owner).await
            {
                let list = list(&batch);
                let Err(error) = config.client.deliver(&config.url, list).await else {
                    continue;
                };
                tracing::error!(
                    error,
                    lost = batch.len(),
                    "cannot send to the audit webhook; events are dropped"
                );
                metrics
                    .audit_errors
                    .of(&["webhook"])
                    .inc_by(batch.len() as u64);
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
