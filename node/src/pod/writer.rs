//! Writes one pod's status to the API, and deletes the pod once it has shut down. The newest status
//! wins, so a worker never waits for the API.

use std::sync::Arc;
use std::time::Duration;

use client::{View, errors};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams};
use node_base::context::Context;
use seams::Backoff;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::record::terminal_phase;
use super::status_patch;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_RETRY: Duration = Duration::from_millis(100);
const MAX_RETRY: Duration = Duration::from_secs(5);

/// The state to bring to the API.
#[derive(Debug, Clone)]
pub(super) struct Report {
    /// The pod, or its mirror, as the informer has it.
    pub(super) stored: Arc<Pod>,
    /// The node's pod, with its status.
    pub(super) own: Arc<Pod>,
    pub(super) may_delete: bool,
    pub(super) span: Option<spans::Context>,
}

/// The last successful write.
struct Written {
    own: Arc<Pod>,
    response: Arc<Pod>,
}

/// Runs until the sender is dropped.
pub(super) async fn run(
    ctx: Context,
    mut reports: watch::Receiver<Option<Report>>,
    is_unreported: watch::Sender<bool>,
) {
    let mut backoff = Backoff::new(MIN_RETRY, MAX_RETRY);
    let (mut written, mut seen) = (None, 0);
    loop {
        let report = reports.borrow_and_update().clone();
        is_unreported.send_replace(report.is_some());
        if let Some(report) = report {
            // Only a restore lowers a version, and it undoes the last write too.
            if report.stored.version() < seen {
                written = None;
            }
            seen = report.stored.version();
            let writing = spans::scoped(report.span, write(&ctx, &report, &mut written));
            let result = timeout(REQUEST_TIMEOUT, writing).await;
            let error = match result {
                Ok(Err(error)) if !errors::is_not_found(&error) => Some(errors::message(&error)),
                Ok(_) => None,
                Err(_) => Some("the request timed out".into()),
            };
            if let Some(error) = error {
                let pod = client::Key::of(&*report.stored);
                let delay = backoff.next(&*ctx.seams.rng);
                // One failure may be a lost connection; after more, a shutdown does not wait.
                is_unreported.send_replace(delay <= 2 * MIN_RETRY);
                if delay >= MAX_RETRY / 2 {
                    tracing::warn!(%pod, error, "cannot update the pod's status; retrying");
                }
                sleep(delay).await;
                if reports.has_changed().is_err() {
                    return;
                }
                continue;
            }
            backoff.reset();
            is_unreported.send_replace(terminal_phase(&report.own).is_none());
        }
        if reports.changed().await.is_err() {
            return;
        }
    }
}

async fn write(ctx: &Context, report: &Report, written: &mut Option<Written>) -> kube::Result<()> {
    let pods: Api<Pod> = Api::namespaced(ctx.client.clone(), report.stored.namespace());
    // The informer may not have seen the last write yet.
    let is_newest = |last: &&Written| {
        last.response.uid() == report.stored.uid()
            && last.response.version() >= report.stored.version()
    };
    let last = written.as_ref().filter(is_newest);
    let stored = last.map_or(&report.stored, |last| &last.response).clone();
    // The server may normalize a status; sending it again would never end.
    let is_written = last.is_some_and(|last| last.own.status == report.own.status);
    let own = report.own.status.as_ref().filter(|_| !is_written);
    if let Some(patch) = own.and_then(|own| status_patch::patch(&stored, own)) {
        *written = None;
        let mut response = pods
            .patch_status(
                stored.name(),
                &PatchParams::default(),
                &Patch::Strategic(patch),
            )
            .await?;
        // Only identity and status are read from it.
        response.metadata.managed_fields = None;
        response.spec = None;
        *written = Some(Written {
            own: report.own.clone(),
            response: Arc::new(response),
        });
    }
    if report.may_delete
        && report
            .stored
            .metadata
            .deletion_grace_period_seconds
            .is_some_and(|grace| grace > 0)
    {
        let params = DeleteParams {
            grace_period_seconds: Some(0),
            preconditions: Some(stored.only_this()),
            ..DeleteParams::default()
        };
        errors::if_unchanged(pods.delete(stored.name(), &params).await)?;
    }
    Ok(())
}
