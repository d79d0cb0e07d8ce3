//! The duties of real nodes, in their metrics and in `trireme status`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use seams::wait::blocking::within;
use serde_json::Value;

use super::cluster::{IDLE, pod, run_pod};
use super::monitoring::{page_with, value};
use crate::support::monitoring::tasks_have_duties;
use crate::support::{Kubectl, trireme};

const DEGRADED: &str = r#"{.status.conditions[?(@.type=="AgentDegraded")].status}"#;
/// The loop that it measures starts last, so all duties are at least this old.
const AGE: &str = "kubelet_pleg_relist_interval_seconds_sum";
/// A duty that reports nothing becomes a finding after a minute.
const PROVEN_AGE_SECONDS: f64 = 70.0;
const DEADLINE: Duration = Duration::from_secs(120);
/// The tasks that last as long as a connection, a pod, a volume or a plugin, or that report to a duty of another name.
const OTHER_TASKS: &[&str] = &[
    "CSI volume",
    "connection",
    "device plugin",
    "health check node port",
    "kubelet-api-connection",
    "kubelet-api-request",
    "kubelet-api-stream",
    "local device",
    "network policy stream",
    "object watch",
    "plugin connection",
    "plugin registration",
    "pod action",
    "pod certificate",
    "pod status",
    "pod worker",
    "stream",
    "volume refresh",
];

pub(super) fn only_a_real_failure_is_a_finding(kubectl: &Kubectl) {
    let cluster = kubectl.kubeconfig().parent().unwrap();
    run_pod(kubectl, &pod("logger", IDLE));
    let of_pod = |path| kubectl.path(&["pod", "logger"], path);
    let (node, uid) = (of_pod("{.spec.nodeName}"), of_pod("{.metadata.uid}"));
    let logs = cluster.join(format!("{node}/var/log/pods/duties_logger_{uid}/main"));
    let moved = logs.with_extension("moved");

    fs::rename(&logs, &moved).unwrap();
    fs::write(&logs, "not a directory").unwrap();
    let finding = within(DEADLINE, || {
        node_finding(cluster).ok_or_else(|| "log rotation is a finding".to_owned())
    });
    assert_eq!(finding["subject"], format!("node {node}"));
    assert_eq!(finding["weight"], "warning");
    let message = finding["message"].as_str().unwrap();
    assert!(
        message.starts_with("cannot rotate container logs: "),
        "{message}"
    );
    assert_eq!(failing(&page_with(kubectl, &node, AGE)), ["log-rotation"]);

    fs::remove_file(&logs).unwrap();
    fs::rename(&moved, &logs).unwrap();
    kubectl.shows(&["node", &node], DEGRADED, "False");

    for node in ["node-1", "node-2"] {
        let page = within(DEADLINE, || {
            let page = page_with(kubectl, node, AGE);
            let is_old = value(&page, AGE) > Some(PROVEN_AGE_SECONDS);
            is_old
                .then_some(page)
                .ok_or_else(|| format!("{node} is old enough"))
        });
        assert_eq!(failing(&page), [""; 0], "{node}");
        tasks_have_duties(|| page_with(kubectl, node, AGE), OTHER_TASKS);
    }
    assert_eq!(node_finding(cluster), None);
}

/// The finding of `trireme status` about the duties of a node.
fn node_finding(cluster: &Path) -> Option<Value> {
    let arguments = ["status", "-o", "json", "--data", cluster.to_str().unwrap()];
    let output = trireme(&arguments).output().unwrap();
    let status: Value = serde_json::from_slice(&output.stdout).unwrap();
    let mut findings = status["findings"].as_array().unwrap().iter();
    findings.find(|one| one["code"] == "node-duty").cloned()
}

/// The codes of the findings on a page of metrics, notes included.
fn failing(page: &str) -> Vec<&str> {
    let samples = page
        .lines()
        .filter(|line| line.starts_with("trireme_finding{") && line.ends_with(" 1"));
    samples.filter_map(|line| line.split('"').nth(1)).collect()
}
