//! Labels the namespaces whose workloads the built-in Pod Security level would reject, before it is enforced.

use std::sync::Arc;

use api::status::Status;
use apiserver_access::admission::PodSecurityReport;
use apiserver_protocol::error::Outcome;
use futures::FutureExt;
use tokio::time::Instant;

use super::{PATIENCE, concurrently, write};
use crate::instance::Api;

/// A write that loses a conflict is repeated in the next round, and the last one only checks.
const ROUNDS: usize = 5;

/// Returns how many namespaces have such a label, once no other needs one. It labels nothing unless `finalize` will
/// begin the enforcement: a tenant could otherwise get the label by creating a pod template.
///
/// # Errors
///
/// If an object is unreadable, or a write fails.
pub async fn label_namespaces(api: &Arc<Api>) -> Outcome<usize> {
    for _ in 0..ROUNDS {
        let deadline = Instant::now() + PATIENCE;
        let report = api.admission.pod_security_report(deadline).await?;
        if !report.awaits_finalize || report.violating.is_empty() {
            return Ok(report.labelled.len());
        }
        let mut writes = Vec::new();
        for name in report.violating {
            writes.push(label(api, name).boxed());
        }
        concurrently(writes).await?;
    }
    Err(Status::internal("the namespaces keep changing, or a webhook removes the label").into())
}

async fn label(api: &Arc<Api>, name: String) -> Outcome<()> {
    let Some(object) = api.objects().get("", "namespaces", "", &name) else {
        return Ok(());
    };
    let mut doc = object.doc();
    // An administrator may have chosen a level since the report.
    if !PodSecurityReport::label(&mut doc) {
        return Ok(());
    }
    match write(api, "", "v1", "namespaces", doc, false).await {
        Err(status) if status.reason == "NotFound" => Ok(()),
        done => done,
    }
}
