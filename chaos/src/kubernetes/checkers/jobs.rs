//! K5: each index of a Job succeeds once, and the Job's status counts only successes that happened.
//!
//! Stock Kubernetes documents that it may start a second pod for an index.

use std::collections::{BTreeMap, HashMap};

use serde_json::Value;

use super::folding::{self, Preceding};
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::fields::{self, number, text};
use crate::kubernetes::log::{ChangeKind, Log};
use crate::kubernetes::resource::{self, JOBS, PODS};

pub(crate) const WORKLOAD: &str = "jobs";
/// Marks a pod as succeeded, in the place of a node.
pub(crate) const SUCCEED: &str = "succeed-pod";
const INDEX: &str = "/metadata/annotations/batch.kubernetes.io~1job-completion-index";

/// Checks the Jobs of the workload `jobs`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K5 jobs");
    evidence.require(&[JOBS, PODS], &mut report);
    for log in &evidence.epochs {
        check_log(evidence, log, &mut report);
    }
    for job in folding::final_objects(evidence, JOBS, WORKLOAD) {
        if !fields::has_condition(&job.object, "Complete") {
            let message = format!("Job {} did not complete", job.name);
            folding::not_converged(evidence, &mut report, "incomplete-job", message);
        }
    }
    folding::require_count(&mut report, "successes", "no pod of a Job succeeded");
    report
}

fn check_log(evidence: &Evidence, log: &Log, report: &mut Report) {
    let preceding = Preceding::new(evidence, &[SUCCEED]);
    // For each Job that the log has from its creation, by UID: the pod that succeeded for each index.
    let mut jobs: HashMap<&str, BTreeMap<&str, &str>> = HashMap::new();
    for change in folding::changes(log, &[JOBS, PODS], WORKLOAD) {
        let (object, name, revision) = (&change.object, &*change.name, change.revision);
        let records = || preceding.at(change.time_ns);
        if !log.is_exact(revision) {
            jobs.clear();
        } else if change.resource == JOBS.plural {
            if change.kind == ChangeKind::Added {
                jobs.insert(resource::uid(object), BTreeMap::new());
            }
            let succeeded = jobs.get(resource::uid(object)).map(|all| all.len() as i64);
            let claimed = claimed_successes(object);
            if let Some(succeeded) = succeeded.filter(|succeeded| *succeeded < claimed) {
                let message = format!(
                    "Job {name} claims {claimed} successes at revision {revision}, but {succeeded} indexes had succeeded"
                );
                report.invalid("phantom-success", &records(), message);
            }
        } else if let Some(succeeded) = jobs.get_mut(fields::owner_uid(object)) {
            let (index, is_success) = (text(object, INDEX), fields::phase(object) == "Succeeded");
            let (kind, verb) = match succeeded.get(index) {
                None if is_success => {
                    succeeded.insert(index, name);
                    report.count("successes", 1);
                    continue;
                }
                Some(_) if change.kind == ChangeKind::Added => ("index-restarted", "was created"),
                Some(first) if is_success && *first != name => {
                    ("index-succeeded-twice", "succeeded")
                }
                _ => continue,
            };
            let message = format!(
                "pod {name} {verb} at revision {revision}, after another pod had succeeded for index {index}"
            );
            folding::invalid_on_trireme(evidence, report, kind, &records(), message);
        }
    }
}

fn claimed_successes(job: &Value) -> i64 {
    let counted = number(job, "/status/succeeded");
    match fields::has_condition(job, "Complete") {
        true => counted.max(number(job, "/spec/completions")),
        false => counted,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::folding::testing::{assert_anomalies, owned};
    use super::*;
    use crate::kubernetes::canned::Canned;

    fn job(run: &mut Canned, complete: &str) {
        let mut job = owned(WORKLOAD, "job", &[]);
        job["spec"] = json!({"completions": 2});
        job["status"] = json!({"conditions": [{"type": "Complete", "status": complete}]});
        run.put(JOBS, job);
    }

    /// A Job of two indexes whose pods go through these phases. The first letter of a pod's name is its index.
    fn checked(pods: &[(&str, &str)], complete: &str) -> Report {
        let mut run = Canned::new();
        job(&mut run, "False");
        for (name, phase) in pods {
            let mut pod = owned(WORKLOAD, name, &["job"]);
            pod["metadata"]["annotations"] =
                json!({"batch.kubernetes.io/job-completion-index": name[..1]});
            pod["status"] = json!({"phase": phase});
            run.put(PODS, pod);
        }
        job(&mut run, complete);
        check(&run.evidence())
    }

    const DONE: &str = "Succeeded";

    #[test]
    fn a_failed_index_may_be_retried() {
        let pods = [("0a", "Failed"), ("0b", DONE), ("1a", DONE), ("1a", DONE)];
        assert_anomalies(&checked(&pods, "True"), &[]);
    }

    #[test]
    fn a_second_pod_for_a_succeeded_index_is_invalid() {
        let pods = [("0a", DONE), ("1a", DONE), ("0b", "Pending"), ("0b", DONE)];
        let kinds = ["index-restarted", "index-succeeded-twice"];
        assert_anomalies(&checked(&pods, "True"), &kinds);
    }

    #[test]
    fn a_job_completes_exactly_when_all_indexes_succeeded() {
        assert_anomalies(&checked(&[("0a", DONE)], "True"), &["phantom-success"]);
        let pods = [("0a", DONE), ("1a", DONE)];
        assert_anomalies(&checked(&pods, "False"), &["incomplete-job"]);
    }
}
