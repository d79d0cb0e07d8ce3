//! K5: a Deployment stays within its surge, a StatefulSet creates its pods in order, and both complete their rollouts.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::folding::{self, Preceding};
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::fields::{self, number};
use crate::kubernetes::log::{ChangeKind, Log};
use crate::kubernetes::resource::{DEPLOYMENTS, PODS, REPLICA_SETS, STATEFUL_SETS};

pub(crate) const WORKLOAD: &str = "rollouts";
pub(crate) const ROLL: &str = "roll-out";
/// The name of the Deployment.
pub(crate) const WEB: &str = "rollouts-web";
/// The name of the StatefulSet.
pub(crate) const DB: &str = "rollouts-db";
pub(crate) const REPLICAS: i64 = 2;
pub(crate) const SURGE: i64 = 1;

/// Checks the objects of the workload `rollouts`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K5 rollouts");
    evidence.require(
        &[DEPLOYMENTS, STATEFUL_SETS, REPLICA_SETS, PODS],
        &mut report,
    );
    let preceding = Preceding::new(evidence, &[ROLL]);
    for log in &evidence.epochs {
        check_surge(log, &preceding, &mut report);
        check_ordinals(log, &preceding, &mut report);
    }
    for resource in [DEPLOYMENTS, STATEFUL_SETS] {
        for set in folding::final_objects(evidence, resource, WORKLOAD) {
            if !is_complete(&set.object) {
                let message = format!(
                    "the rollout of {} did not complete: {}",
                    set.name, set.object["status"]
                );
                folding::not_converged(evidence, &mut report, "stuck-rollout", message);
            }
        }
    }
    folding::require_count(&mut report, "scalings", "no ReplicaSet was scaled");
    folding::require_count(
        &mut report,
        "ordered_creates",
        "the StatefulSet created no pod",
    );
    report
}

/// Whether a Deployment or a StatefulSet has only ready pods of its present template.
pub(crate) fn is_complete(set: &Value) -> bool {
    let counts = ["replicas", "updatedReplicas", "readyReplicas"];
    number(set, "/status/observedGeneration") == number(set, "/metadata/generation")
        && counts.iter().all(|count| set["status"][count] == REPLICAS)
}

fn check_surge(log: &Log, preceding: &Preceding, report: &mut Report) {
    let mut desired = BTreeMap::new();
    for change in folding::changes(log, &[REPLICA_SETS], WORKLOAD) {
        if !folding::exists(change) {
            desired.remove(&change.name);
            continue;
        }
        let replicas = number(&change.object, "/spec/replicas");
        let before = desired.insert(&change.name, replicas).unwrap_or(0);
        if replicas <= before || !log.is_exact(change.revision) {
            continue;
        }
        report.count("scalings", 1);
        let (total, limit) = (desired.values().sum::<i64>(), REPLICAS + SURGE);
        if total > limit {
            let revision = change.revision;
            let message = format!(
                "at revision {revision} the ReplicaSets of {WEB} want {total} pods, more than {limit}"
            );
            report.invalid("surge-exceeded", &preceding.at(change.time_ns), message);
        }
    }
}

/// A predecessor may become unready just before the create, so it only must have been ready once.
fn check_ordinals(log: &Log, preceding: &Preceding, report: &mut Report) {
    let mut were_ready = BTreeSet::new();
    for change in folding::changes(log, &[PODS], WORKLOAD) {
        let suffix = change
            .name
            .strip_prefix(DB)
            .and_then(|rest| rest.strip_prefix('-'));
        let Some(ordinal) = suffix.and_then(|number| number.parse::<u32>().ok()) else {
            continue;
        };
        let is_exact = log.is_exact(change.revision);
        if change.kind == ChangeKind::Added && is_exact {
            report.count("ordered_creates", 1);
            were_ready.remove(&ordinal);
            if let Some(early) = (0..ordinal).find(|before| !were_ready.contains(before)) {
                let (name, revision) = (&change.name, change.revision);
                let message = format!(
                    "pod {name} was created at revision {revision}, before {DB}-{early} was ready"
                );
                report.invalid("out-of-order", &preceding.at(change.time_ns), message);
            }
        }
        if !is_exact || fields::has_condition(&change.object, "Ready") {
            were_ready.insert(ordinal);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::folding::testing::{assert_anomalies, object};
    use super::*;
    use crate::kubernetes::canned::Canned;

    fn checked(new_replicas: i64, first_is_ready: &str, ready_replicas: i64) -> Report {
        let mut run = Canned::new();
        let mut put = |resource, name: &str, rest| run.put(resource, object(WORKLOAD, name, rest));
        put(REPLICA_SETS, "old", json!({"spec": {"replicas": 2}}));
        put(
            REPLICA_SETS,
            "new",
            json!({"spec": {"replicas": new_replicas}}),
        );
        let conditions = json!([{"type": "Ready", "status": first_is_ready}]);
        put(
            PODS,
            "rollouts-db-0",
            json!({"status": {"conditions": conditions}}),
        );
        put(PODS, "rollouts-db-1", json!({}));
        let status = json!({"replicas": 2, "updatedReplicas": 2, "readyReplicas": ready_replicas});
        put(DEPLOYMENTS, WEB, json!({"status": status}));
        check(&run.evidence())
    }

    #[test]
    fn surge_order_and_completion_are_checked() {
        assert_anomalies(&checked(1, "True", 2), &[]);
        assert_anomalies(&checked(2, "True", 2), &["surge-exceeded"]);
        assert_anomalies(&checked(1, "False", 2), &["out-of-order"]);
        assert_anomalies(&checked(1, "True", 1), &["stuck-rollout"]);
    }
}
