//! The `job_controller_*` metrics.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::{Informer, Key, Queue, Subscription};
use k8s_openapi::api::batch::v1::JobStatus;
use seams::lock;
use seams::metrics::{Counter, Family, Histogram};

use super::Wake;
use super::indexes::Indexes;
use super::plan::{self, Action};
use super::view::Job;
use crate::metrics::{Page, doubling};
use crate::pod::Pod;

const SYNC_LABELS: &[&str] = &["action", "completion_mode", "result"];
const SYNC_BOUNDS: &[f64] = &doubling::<15>(0.004);
/// The controller's own reasons. Whoever writes a Job's status can end it with any other.
const REASONS: [&str; 7] = [
    "BackoffLimitExceeded",
    "CompletionsReached",
    "DeadlineExceeded",
    "FailedIndexes",
    "MaxFailedIndexesExceeded",
    "PodFailurePolicy",
    "SuccessPolicy",
];

pub(super) struct Metrics {
    syncs: Family<Counter>,
    sync_seconds: Family<Histogram>,
    jobs: Family<Counter>,
    pods: Family<Counter>,
    policy_actions: Family<Counter>,
    finalizers: Family<Counter>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            syncs: Family::new(
                "job_controller_job_syncs_total",
                "Syncs of Jobs.",
                SYNC_LABELS,
                (),
            ),
            sync_seconds: Family::new(
                "job_controller_job_sync_duration_seconds",
                "How long syncs of Jobs took.",
                SYNC_LABELS,
                SYNC_BOUNDS,
            ),
            jobs: Family::new(
                "job_controller_jobs_finished_total",
                "Jobs that completed or failed.",
                &["completion_mode", "reason", "result"],
                (),
            ),
            pods: Family::new(
                "job_controller_job_pods_finished_total",
                "Finished pods that were counted in a Job's status.",
                &["completion_mode", "result"],
                (),
            ),
            policy_actions: Family::new(
                "job_controller_pod_failures_handled_by_failure_policy_total",
                "Failed pods that matched a rule of a pod failure policy.",
                &["action"],
                (),
            ),
            finalizers: Family::new(
                "job_controller_terminated_pods_tracking_finalizer_total",
                "Finished pods that began (add) or ceased (delete) to wait for their finalizer's removal.",
                &["event"],
                (),
            ),
        }
    }
}

impl Page for Metrics {
    fn write(&self, out: &mut String) {
        self.syncs.write(out);
        self.sync_seconds.write(out);
        self.jobs.write(out);
        self.pods.write(out);
        self.policy_actions.write(out);
        self.finalizers.write(out);
    }
}

impl Metrics {
    pub(super) fn synced(&self, job: &Job, action: Action, is_ok: bool, took: Duration) {
        let action = match action {
            Action::Reconciling => "reconciling",
            Action::Tracking => "tracking",
            Action::Creating => "pods_created",
            Action::Deleting => "pods_deleted",
        };
        let labels = [action, mode(job), if is_ok { "success" } else { "error" }];
        self.syncs.of(&labels).inc();
        self.sync_seconds.of(&labels).observe(took.as_secs_f64());
    }

    /// Counts what a successful write added to the status of an unfinished Job.
    pub(super) fn wrote(&self, job: &Job, old: &JobStatus, new: &JobStatus) {
        let failed = |status: &JobStatus| i64::from(status.failed.unwrap_or(0));
        for (result, added) in [
            ("succeeded", succeeded(job, new) - succeeded(job, old)),
            ("failed", failed(new) - failed(old)),
        ] {
            let added = u64::try_from(added).unwrap_or(0);
            self.pods.of(&[mode(job), result]).inc_by(added);
        }
        for condition in new.conditions.iter().flatten() {
            let result = match (&*condition.type_, &*condition.status) {
                ("Complete", "True") => "succeeded",
                ("Failed", "True") => "failed",
                _ => continue,
            };
            let reason = condition.reason.as_deref();
            let reason = reason.filter(|reason| REASONS.contains(reason));
            self.jobs
                .of(&[mode(job), reason.unwrap_or("Other"), result])
                .inc();
        }
    }

    pub(super) fn applied_policy(&self, actions: &[&str]) {
        for &action in actions {
            self.policy_actions.of(&[action]).inc();
        }
    }

    /// Follows the finished pods that have the finalizer, for one term.
    pub(super) fn watch(&self, pods: &Informer<Pod>, queue: &Queue<Wake>) -> Subscription {
        let backlog = Backlog {
            added: self.finalizers.of(&["add"]),
            deleted: self.finalizers.of(&["delete"]),
            pods: Mutex::default(),
        };
        pods.enqueue(queue, move |_, old, new| backlog.update(old, new))
    }
}

struct Backlog {
    added: Counter,
    deleted: Counter,
    pods: Mutex<HashSet<Key>>,
}

impl Backlog {
    fn update(&self, old: Option<&Arc<Pod>>, new: Option<&Arc<Pod>>) {
        let waits = |pod: &&Arc<Pod>| pod.is_terminal() && plan::has_finalizer(pod);
        if let Some(pod) = new.filter(waits) {
            if lock(&self.pods).insert(Key::of(&**pod)) {
                self.added.inc();
            }
        } else if let Some(pod) = old.filter(waits)
            && lock(&self.pods).remove(&Key::of(&**pod))
        {
            self.deleted.inc();
        }
    }
}

impl Drop for Backlog {
    /// The next leader adds these pods again, and `add - delete` must stay the backlog.
    fn drop(&mut self) {
        self.deleted.inc_by(lock(&self.pods).len() as u64);
    }
}

fn mode(job: &Job) -> &'static str {
    match job.is_indexed() {
        true => "Indexed",
        false => "NonIndexed",
    }
}

/// Leaves out the indexes that a scale-down removed, which would hide new successes.
fn succeeded(job: &Job, status: &JobStatus) -> i64 {
    let completed = status.completed_indexes.as_deref().unwrap_or_default();
    match job.is_indexed() {
        true => Indexes::parse(completed, job.indexes()).count().into(),
        false => status.succeeded.unwrap_or(0).into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::from;

    #[test]
    fn a_scale_down_hides_no_success_and_a_foreign_reason_is_no_label() {
        let job = from(json!({"spec": {"completionMode": "Indexed", "completions": 2}}));
        let old = from(json!({"succeeded": 3, "completedIndexes": "1-3"}));
        let new = from(json!({"succeeded": 2, "completedIndexes": "0,1",
            "conditions": [{"type": "Complete", "status": "True", "reason": "Mine"}]}));
        let metrics = Metrics::default();
        metrics.wrote(&job, &old, &new);
        for series in [
            r#"job_controller_job_pods_finished_total{completion_mode="Indexed",result="succeeded"}"#,
            r#"job_controller_jobs_finished_total{completion_mode="Indexed",reason="Other",result="succeeded"}"#,
        ] {
            assert_eq!(metrics.value(series), Some(1.0), "{series}");
        }
    }
}
