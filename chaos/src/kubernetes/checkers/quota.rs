//! K7: usage never exceeds a quota, every create is charged, and `used` equals a recount in the end.
//!
//! Stock Kubernetes charges before it creates, and its controller may undo a charge in between, so it can exceed a quota.

use std::collections::HashSet;

use serde_json::Value;

use super::folding::{self, Preceding};
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::log::{Change, ChangeKind, Log};
use crate::kubernetes::resource::{RESOURCE_QUOTAS, Resource};

/// The workload, and the name of its ResourceQuota.
pub(crate) const WORKLOAD: &str = "quota";
pub(crate) const CREATE: &str = "create-under-quota";
/// The limited resource, which nothing else in the namespace uses.
pub(crate) const POD_TEMPLATES: Resource = Resource::namespaced("v1", "podtemplates");
pub(crate) const COUNT: &str = "count/podtemplates";

/// The `hard` or `used` count in a quota's status.
pub(crate) fn status(quota: &Value, field: &str) -> Option<usize> {
    quota["status"][field][COUNT].as_str()?.parse().ok()
}

/// Checks the objects of the workload `quota`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K7 quota");
    evidence.require(&[RESOURCE_QUOTAS, POD_TEMPLATES], &mut report);
    for log in &evidence.epochs {
        check_log(evidence, log, &mut report);
    }
    let count = folding::final_objects(evidence, POD_TEMPLATES, WORKLOAD).len();
    for quota in folding::final_objects(evidence, RESOURCE_QUOTAS, WORKLOAD) {
        let used = status(&quota.object, "used").unwrap_or_default();
        if used != count {
            let message = format!("the quota ended with {used} used, but {count} objects exist");
            folding::not_converged(evidence, &mut report, "wrong-usage", message);
        }
    }
    let rejections = evidence.calls(CREATE).filter(|one| one.code == Some(403));
    report.count("rejections", rejections.count() as i64);
    folding::require_count(&mut report, "creates", "the quota admitted nothing");
    folding::require_count(&mut report, "rejections", "the quota rejected nothing");
    report
}

fn check_log(evidence: &Evidence, log: &Log, report: &mut Report) {
    let preceding = Preceding::new(evidence, &[CREATE]);
    let resources = [RESOURCE_QUOTAS, POD_TEMPLATES];
    let mut changes: Vec<&Change> = folding::changes(log, &resources, WORKLOAD).collect();
    // Within one transaction, the charge comes first.
    changes.sort_by_key(|change| (change.revision, change.resource != RESOURCE_QUOTAS.plural));
    let (mut hard, mut used, mut charges) = (None, 0, 0);
    let mut objects = HashSet::new();
    // The charge of a concurrent create follows it, in the next change of `used`.
    let mut uncharged: Vec<&Change> = Vec::new();
    let has_gaps = log.coverage.values().any(|one| !one.gaps.is_empty());
    for change in changes {
        let (name, revision) = (&change.name, change.revision);
        if change.resource == RESOURCE_QUOTAS.plural {
            hard = status(&change.object, "hard");
            let before = used;
            used = status(&change.object, "used").unwrap_or_default();
            charges += used.saturating_sub(before);
            if used == before || has_gaps {
                continue;
            }
            let charged = charges.min(uncharged.len());
            charges -= charged;
            for create in std::mem::take(&mut uncharged).split_off(charged) {
                let (name, revision) = (&create.name, create.revision);
                let message = format!("{name} was created at revision {revision} without a charge");
                report.invalid("uncharged-create", &preceding.at(create.time_ns), message);
            }
            continue;
        }
        match folding::exists(change) {
            true => objects.insert(name),
            false => objects.remove(name),
        };
        let is_create = change.kind == ChangeKind::Added && log.is_exact(revision);
        let Some(hard) = hard.filter(|_| is_create) else {
            continue;
        };
        report.count("creates", 1);
        let records = preceding.at(change.time_ns);
        if objects.len() > hard {
            let count = objects.len();
            let message = format!(
                "{name} was created at revision {revision} as object {count} under a quota of {hard}"
            );
            folding::invalid_on_trireme(evidence, report, "quota-exceeded", &records, message);
        }
        if charges == 0 {
            uncharged.push(change);
        }
        charges = charges.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::folding::testing::{assert_anomalies, object};
    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::{Canned, NAMESPACE};
    use crate::kubernetes::request::Request;

    /// A quota of two. A digit sets `used`, `+NAME` creates, `-NAME` deletes and `!` is a rejection.
    fn evidence(steps: &str) -> Evidence {
        let mut run = Canned::new();
        for step in steps.split(' ') {
            match step.split_at(1) {
                ("+", name) => _ = run.put(POD_TEMPLATES, object(WORKLOAD, name, json!({}))),
                ("-", name) => _ = run.delete(POD_TEMPLATES, NAMESPACE, name),
                ("!", _) => {
                    let create = Request::create(POD_TEMPLATES, NAMESPACE, json!({}));
                    run.fail(CREATE, &create, 403);
                }
                (used, _) => {
                    let status = json!({"status": {"hard": {COUNT: "2"}, "used": {COUNT: used}}});
                    run.put(RESOURCE_QUOTAS, object(WORKLOAD, WORKLOAD, status));
                }
            }
        }
        run.evidence()
    }

    #[test]
    fn charged_creates_within_the_quota_are_valid() {
        assert_anomalies(&check(&evidence("0 2 +a +b ! -a 1 2 +c")), &[]);
        assert_anomalies(&check(&evidence("0 +a +b ! 2")), &[]);
    }

    #[test]
    fn only_a_foreign_cluster_may_exceed_the_quota_after_an_early_recount() {
        let mut evidence = evidence("0 1 +a 2 1 +b 2 +c ! -c");
        assert_anomalies(&check(&evidence), &["quota-exceeded"]);
        evidence.setup.is_foreign = true;
        assert_anomalies(&check(&evidence), &[]);
    }

    #[test]
    fn a_lost_charge_is_invalid() {
        let report = check(&evidence("0 +a +b 1"));
        assert_anomalies(&report, &["uncharged-create", "wrong-usage"]);
        assert_anomalies(&check(&evidence("0 1 +a 1 +b")), &["wrong-usage"]);
    }

    #[test]
    fn a_run_that_never_reaches_the_quota_is_unknown() {
        assert_eq!(check(&evidence("0 1 +a")).verdict, Verdict::Unknown);
    }
}
