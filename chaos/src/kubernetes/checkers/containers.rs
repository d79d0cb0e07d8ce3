//! K11: in the end, the containers on each node are those of the pods that are bound to it.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

use super::folding;
use super::identities::WORKLOAD;
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::fields;
use crate::kubernetes::resource::{self, PODS};

/// Deletes a pod without waiting for its node.
pub(crate) const FORCE_DELETE: &str = "force-delete-pod";
/// The note with the [`Placements`] of the containers that still write to their journals.
pub(crate) const RUNNING: &str = "running-containers";

/// Pairs of a pod's UID and a node.
pub(crate) type Placements = BTreeSet<(String, String)>;

/// The placements that the API demands. An unscheduled pod has an empty node.
pub(crate) fn placements<'a>(pods: impl Iterator<Item = &'a Value>) -> Placements {
    pods.filter(|pod| !fields::is_terminal(pod))
        .map(|pod| (resource::uid(pod).into(), fields::node_name(pod).into()))
        .collect()
}

/// Compares the running containers with the pods of the workload `containers`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K11 containers");
    evidence.require(&[PODS], &mut report);
    let note = evidence.notes(RUNNING).last();
    let running = note.and_then(|note| Placements::deserialize(&note.value).ok());
    let (Some(note), Some(running)) = (note, running) else {
        report.unknown("the running containers were not recorded");
        return report;
    };
    let pods = folding::final_objects(evidence, PODS, WORKLOAD);
    let bound = placements(pods.iter().map(|pod| &pod.object));
    for (uid, node) in running.difference(&bound) {
        let message = format!("node {node} still runs pod {uid}, which is not bound to it");
        report.invalid("orphaned-container", &[note.index], message);
    }
    for (uid, node) in bound.difference(&running) {
        let message = format!("pod {uid} is bound to node {node:?}, which does not run it");
        report.invalid("missing-container", &[note.index], message);
    }
    let deletions = evidence.calls(FORCE_DELETE).filter(|one| one.is_ok());
    report.count("forced_deletions", deletions.count() as i64);
    report.count("running", running.len() as i64);
    folding::require_count(&mut report, "running", "no container ran at the end");
    report
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::folding::testing::{assert_anomalies, owned};
    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::Canned;

    /// A pod `p` that is bound to node `a`, and the running containers.
    fn checked(running: Value) -> Report {
        let mut run = Canned::new();
        let mut pod = owned(WORKLOAD, "p", &[]);
        pod["spec"] = json!({"nodeName": "a"});
        run.put(PODS, pod);
        run.note(RUNNING, running);
        check(&run.evidence())
    }

    #[test]
    fn containers_must_match_the_bound_pods() {
        assert_anomalies(&checked(json!([["p", "a"]])), &[]);
        let extra = checked(json!([["p", "a"], ["q", "a"]]));
        assert_anomalies(&extra, &["orphaned-container"]);
        let elsewhere = checked(json!([["p", "b"]]));
        assert_anomalies(&elsewhere, &["orphaned-container", "missing-container"]);
    }

    #[test]
    fn a_malformed_note_is_unknown() {
        assert_eq!(checked(json!("text")).verdict, Verdict::Unknown);
    }
}
