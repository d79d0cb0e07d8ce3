//! K6: a pod is bound once, and a binding that was acknowledged is the one that holds.

use std::collections::HashMap;

use super::folding::{self, Preceding};
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::fields::{self, text};
use crate::kubernetes::resource::{self, PODS};

pub(crate) const WORKLOAD: &str = "bindings";
/// A binding. Its arguments are the pod's `uid` and the `node`.
pub(crate) const BIND: &str = "bind";

/// Checks all pods in the log, and the bindings of the workload `bindings`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K6 bindings");
    evidence.require(&[PODS], &mut report);
    let preceding = Preceding::new(evidence, &[BIND]);
    let mut epochs = Vec::new();
    for log in &evidence.epochs {
        let mut nodes: HashMap<&str, &str> = HashMap::new();
        for change in log.of(&[PODS]) {
            let node = fields::node_name(&change.object);
            let before = nodes.insert(resource::uid(&change.object), node);
            match before.unwrap_or_default() {
                before if before == node => {}
                "" => report.count("bound_pods", 1),
                before => {
                    let (name, revision) = (&change.name, change.revision);
                    let message = format!(
                        "pod {name} moved from node {before:?} to {node:?} at revision {revision}"
                    );
                    report.invalid("rebound-pod", &preceding.at(change.time_ns), message);
                }
            }
        }
        epochs.push(nodes);
    }
    for bind in evidence.calls(BIND) {
        report.count("conflicts", i64::from(bind.code == Some(409)));
        let (uid, node) = (
            text(&bind.call.args, "/uid"),
            text(&bind.call.args, "/node"),
        );
        // The log of an epoch that a restore ended may lack its last changes.
        let is_last = bind.epoch == Some(epochs.len() - 1);
        let last = epochs.last().and_then(|nodes| nodes.get(uid));
        if let Some(last) = last.filter(|last| bind.is_ok() && is_last && **last != node) {
            let name = &bind.call.name;
            let message = format!(
                "the binding of pod {name} to {node:?} succeeded, but it ended on {last:?}"
            );
            report.invalid("lost-binding", &[bind.start], message);
        }
    }
    folding::require_count(&mut report, "bound_pods", "no pod was bound");
    folding::require_count(&mut report, "conflicts", "no binding met a rival");
    report
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::folding::testing::{assert_anomalies, owned};
    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::{Canned, NAMESPACE};
    use crate::kubernetes::request::Request;

    /// A pod that has these nodes in turn, and bindings that succeed or conflict.
    fn checked(nodes: &[&str], bindings: &[(&str, bool)]) -> Report {
        let mut run = Canned::new();
        for node in nodes {
            let mut pod = owned(WORKLOAD, "pod", &[]);
            pod["spec"] = json!({"nodeName": node});
            run.put(PODS, pod);
        }
        for (node, is_ok) in bindings {
            let bind = Request::create(PODS, NAMESPACE, json!({}));
            let bind = bind.args(json!({"uid": "pod", "node": node}));
            match is_ok {
                true => run.ok(BIND, &bind, 0, Value::Null),
                false => run.fail(BIND, &bind, 409),
            }
        }
        check(&run.evidence())
    }

    #[test]
    fn one_winner_is_valid() {
        let bindings = [("a", true), ("b", false)];
        assert_anomalies(&checked(&["", "a", "a"], &bindings), &[]);
    }

    #[test]
    fn a_changed_node_is_invalid() {
        assert_anomalies(&checked(&["", "a", "b"], &[]), &["rebound-pod"]);
        assert_anomalies(&checked(&["", "a", ""], &[]), &["rebound-pod"]);
    }

    #[test]
    fn two_winners_are_invalid() {
        let bindings = [("a", true), ("b", true)];
        assert_anomalies(&checked(&["", "a"], &bindings), &["lost-binding"]);
    }

    #[test]
    fn a_run_without_rivals_is_unknown() {
        assert_eq!(
            checked(&["", "a"], &[("a", true)]).verdict,
            Verdict::Unknown
        );
    }
}
