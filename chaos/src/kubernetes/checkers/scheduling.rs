//! K6: the scheduler never binds more CPU requests to a node than it can allocate.

use std::collections::HashMap;

use serde_json::Value;

use super::folding::{self, Preceding};
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::fields::{self, millicores, text};
use crate::kubernetes::log::Log;
use crate::kubernetes::resource::{NODES, PODS};

pub(crate) const WORKLOAD: &str = "scheduling";
pub(crate) const CREATE: &str = "create-pod";
pub(crate) const DELETE: &str = "delete-pod";
pub(crate) const ALLOCATABLE: &str = "/status/allocatable/cpu";

/// Checks the bindings of the pods of the workload `scheduling`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K6 scheduling");
    evidence.require(&[NODES, PODS], &mut report);
    let preceding = Preceding::new(evidence, &[CREATE, DELETE]);
    for log in &evidence.epochs {
        check_log(log, &preceding, &mut report);
    }
    folding::require_count(&mut report, "filled_nodes", "no binding filled a node");
    report
}

fn check_log(log: &Log, preceding: &Preceding, report: &mut Report) {
    let mut allocatable = HashMap::new();
    // The requests on each node, by pod.
    let mut nodes: HashMap<&str, HashMap<&str, i64>> = HashMap::new();
    for change in log.of(&[NODES, PODS]) {
        let (object, name, revision) = (&change.object, &*change.name, change.revision);
        if change.resource == NODES.plural {
            allocatable.insert(name, millicores(text(object, ALLOCATABLE)));
            continue;
        }
        let node = fields::node_name(object);
        if node.is_empty() || !fields::belongs_to(object, WORKLOAD) {
            continue;
        }
        let pods = nodes.entry(node).or_default();
        if !folding::exists(change) || fields::is_terminal(object) {
            pods.remove(name);
            continue;
        }
        let is_binding = pods.insert(name, request(object)).is_none() && log.is_exact(revision);
        let limit = allocatable.get(node).copied().flatten();
        let Some(limit) = limit.filter(|_| is_binding) else {
            continue;
        };
        let sum: i64 = pods.values().sum();
        report.count("bindings", 1);
        report.count("filled_nodes", i64::from(sum + request(object) > limit));
        if sum > limit {
            let message = format!(
                "binding pod {name} at revision {revision} put requests of {sum}m CPU on node {node}, which has {limit}m"
            );
            report.invalid("overcommitted-node", &preceding.at(change.time_ns), message);
        }
    }
}

fn request(pod: &Value) -> i64 {
    millicores(text(pod, "/spec/containers/0/resources/requests/cpu")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::folding::testing::{assert_anomalies, object};
    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::{Canned, NAMESPACE};

    fn bind(run: &mut Canned, name: &str, phase: &str) {
        let containers = json!([{"resources": {"requests": {"cpu": "490m"}}}]);
        let spec = json!({"nodeName": "node", "containers": containers});
        let pod = json!({"spec": spec, "status": {"phase": phase}});
        run.put(PODS, object(WORKLOAD, name, pod));
    }

    /// A node with room for two pods.
    fn node_with(pods: &[&str]) -> Canned {
        let mut run = Canned::new();
        let status = json!({"allocatable": {"cpu": "1"}});
        run.put(
            NODES,
            json!({"metadata": {"name": "node"}, "status": status}),
        );
        pods.iter().for_each(|name| bind(&mut run, name, "Pending"));
        run
    }

    #[test]
    fn deleted_and_terminal_pods_free_their_requests() {
        let mut run = node_with(&["a", "b"]);
        run.delete(PODS, NAMESPACE, "a");
        bind(&mut run, "b", "Failed");
        bind(&mut run, "c", "Pending");
        bind(&mut run, "d", "Pending");
        bind(&mut run, "d", "Running");
        assert_anomalies(&check(&run.evidence()), &[]);
    }

    #[test]
    fn a_binding_to_a_full_node_is_invalid() {
        let report = check(&node_with(&["a", "b", "c"]).evidence());
        assert_anomalies(&report, &["overcommitted-node"]);
    }

    #[test]
    fn a_run_without_a_full_node_is_unknown() {
        let report = check(&node_with(&["a"]).evidence());
        assert_eq!(report.verdict, Verdict::Unknown);
    }
}
