//! K5: the ReplicaSet controller creates no pod beyond the desired number, and reaches that number in the end.
//!
//! The controller may act on any generation from the one that it last reported as observed, so the limit is the highest
//! `replicas` among those. Stock Kubernetes may overshoot after a timeout or a failover.

use std::collections::{BTreeMap, HashSet};

use super::folding::{self, Preceding};
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::fields::{self, number};
use crate::kubernetes::log::{ChangeKind, Log};
use crate::kubernetes::resource::{PODS, REPLICA_SETS};

/// The workload, and the name of its ReplicaSet.
pub(crate) const WORKLOAD: &str = "replicas";
pub(crate) const SCALE: &str = "scale";

/// Checks the pods of the workload `replicas`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K5 replicas");
    evidence.require(&[REPLICA_SETS, PODS], &mut report);
    for log in &evidence.epochs {
        check_creates(evidence, log, &mut report);
    }
    let pods = folding::final_objects(evidence, PODS, WORKLOAD);
    let active = pods.iter().filter(|pod| fields::is_active(&pod.object));
    let active = active.count() as i64;
    for set in folding::final_objects(evidence, REPLICA_SETS, WORKLOAD) {
        let desired = number(&set.object, "/spec/replicas");
        if active != desired {
            let message = format!("the ReplicaSet ended with {active} pods instead of {desired}");
            folding::not_converged(evidence, &mut report, "wrong-replicas", message);
        }
    }
    folding::require_count(&mut report, "creates", "the controller created no pod");
    report
}

fn check_creates(evidence: &Evidence, log: &Log, report: &mut Report) {
    let preceding = Preceding::new(evidence, &[SCALE]);
    let mut desired_by_generation = BTreeMap::new();
    let mut observed = 0;
    let mut active = HashSet::new();
    for change in folding::changes(log, &[REPLICA_SETS, PODS], WORKLOAD) {
        let (object, revision) = (&change.object, change.revision);
        if change.resource == REPLICA_SETS.plural {
            let generation = number(object, "/metadata/generation");
            desired_by_generation.insert(generation, number(object, "/spec/replicas"));
            observed = number(object, "/status/observedGeneration");
            continue;
        }
        // After a restore or a gap, the log may lack the observed generation.
        let is_known = desired_by_generation.contains_key(&observed.max(1));
        if change.kind == ChangeKind::Added && is_known && log.is_exact(revision) {
            report.count("creates", 1);
            let candidates = desired_by_generation.range(observed..);
            let limit = candidates.map(|(_, desired)| *desired).max().unwrap_or(0);
            if active.len() as i64 >= limit {
                let (name, count) = (&change.name, active.len());
                let message = format!(
                    "pod {name} was created at revision {revision}, when its ReplicaSet had {count} pods and wanted at most {limit}"
                );
                let records = preceding.at(change.time_ns);
                folding::invalid_on_trireme(evidence, report, "excess-pod", &records, message);
            }
        }
        match folding::exists(change) && fields::is_active(object) {
            true => active.insert(&change.name),
            false => active.remove(&change.name),
        };
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::folding::testing::{assert_anomalies, object};
    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::{Canned, NAMESPACE};

    fn scale(run: &mut Canned, generation: i64, replicas: i64, observed: i64) {
        let set = json!({
            "metadata": {"generation": generation},
            "spec": {"replicas": replicas},
            "status": {"observedGeneration": observed},
        });
        run.put(REPLICA_SETS, object(WORKLOAD, WORKLOAD, set));
    }

    fn create(run: &mut Canned, name: &str) {
        run.put(PODS, object(WORKLOAD, name, json!({})));
    }

    /// Scales from two to one, and creates a second pod after the controller has reported a generation.
    fn late_create(observed: i64) -> Evidence {
        let mut run = Canned::new();
        scale(&mut run, 1, 2, 0);
        create(&mut run, "a");
        scale(&mut run, 2, 1, observed);
        create(&mut run, "b");
        run.delete(PODS, NAMESPACE, "b");
        run.evidence()
    }

    #[test]
    fn a_create_may_follow_an_old_generation_until_a_newer_one_is_observed() {
        assert_anomalies(&check(&late_create(1)), &[]);
        assert_anomalies(&check(&late_create(2)), &["excess-pod"]);
    }

    #[test]
    fn a_foreign_cluster_may_overshoot() {
        let mut evidence = late_create(2);
        evidence.setup.is_foreign = true;
        let report = check(&evidence);
        assert_anomalies(&report, &[]);
        assert_eq!(report.counts["tolerated_excess_pod"], 1);
    }

    #[test]
    fn a_terminating_pod_may_be_replaced() {
        let mut run = Canned::new();
        scale(&mut run, 1, 1, 1);
        create(&mut run, "a");
        let terminating = json!({"metadata": {"deletionTimestamp": "now"}});
        run.put(PODS, object(WORKLOAD, "a", terminating));
        create(&mut run, "b");
        assert_anomalies(&check(&run.evidence()), &[]);
    }

    #[test]
    fn missing_pods_at_the_end_are_invalid() {
        let mut run = Canned::new();
        scale(&mut run, 1, 2, 1);
        create(&mut run, "a");
        let mut evidence = run.evidence();
        assert_anomalies(&check(&evidence), &["wrong-replicas"]);
        evidence.setup.is_foreign = true;
        assert_eq!(check(&evidence).verdict, Verdict::Unknown);
    }
}
