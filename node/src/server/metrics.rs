//! `/metrics`: the series of the process, and the kubelet's counts of pods and containers.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use node_base::spec::statuses;
use seams::lock;
use seams::metrics::{Labels, labels, write_value, write_values};
use tokio::time::timeout;

use super::Server;
use crate::runtime::cri::{self, ContainerState};

/// Below Prometheus's default scrape timeout.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// Counts by labels. Like `client::metrics`, they belong to the process.
static TERMINATIONS: Mutex<BTreeMap<Labels, f64>> = Mutex::new(BTreeMap::new());

/// Counts the containers that have terminated between two statuses of a pod.
pub(crate) fn count_terminations(old: &Pod, new: &Pod) {
    for labels in new_terminations(old, new) {
        *lock(&TERMINATIONS).entry(labels).or_default() += 1.0;
    }
}

fn new_terminations(old: &Pod, new: &Pod) -> Vec<Labels> {
    let known = terminations(old);
    let terminations = terminations(new).into_iter();
    let added = terminations.filter(|(id, _)| !known.contains_key(id));
    let labels = added.map(|(_, (kind, state))| {
        let (code, reason) = (state.exit_code.to_string(), state.reason.as_deref());
        let names = ["container_type", "exit_code", "reason"];
        labels(&names, &[kind, &code, reason.unwrap_or_default()])
    });
    labels.collect()
}

/// The terminated runs in a status, by container ID.
fn terminations(pod: &Pod) -> BTreeMap<&str, (&str, &ContainerStateTerminated)> {
    let runs = statuses(pod).flat_map(|(kind, status)| {
        let states = status.state.iter().chain(&status.last_state);
        let terminated = states.filter_map(|state| state.terminated.as_ref());
        terminated.filter_map(move |run| Some((run.container_id.as_deref()?, (kind, run))))
    });
    runs.collect()
}

pub(super) async fn render(server: &Server) -> String {
    let mut page = String::new();
    client::metrics::metrics().write(&mut page);
    crate::tunnel::write_metrics(&mut page);
    server.ctx.tasks.write_metrics(&[], &mut page);
    node_base::metrics::write(&mut page, server.ctx.now());
    page += &server.pages.component_metrics().await;

    let node = labels(&["node"], &[&server.ctx.config.name]);
    let help = "The name of the node.";
    write_values(&mut page, "kubelet_node_name", help, [(node, 1.0)]);

    let pods = server.pods.list();
    let running = pods.iter().filter(|entry| entry.sandbox_id.is_some());
    let count = running.count() as f64;
    let help = "Pods with a ready sandbox.";
    write_value(&mut page, "kubelet_running_pods", help, count);

    // Without the runtime the counts are unknown, not zero.
    if let Ok(Ok(containers)) = timeout(LIST_TIMEOUT, server.runtime.list_containers(None)).await {
        let (series, help) = (count_by_state(&containers), "Containers by state.");
        write_values(&mut page, "kubelet_running_containers", help, series);
    }

    let series = lock(&TERMINATIONS).clone();
    let name = "kubelet_terminated_containers_total";
    write_values(&mut page, name, "Containers that terminated.", series);
    page
}

fn count_by_state(containers: &[cri::Container]) -> [(Labels, f64); 4] {
    let states = [
        (ContainerState::ContainerCreated, "created"),
        (ContainerState::ContainerExited, "exited"),
        (ContainerState::ContainerRunning, "running"),
        (ContainerState::ContainerUnknown, "unknown"),
    ];
    states.map(|(state, name)| {
        let count = containers.iter().filter(|one| one.state() == state).count();
        (labels(&["container_state"], &[name]), count as f64)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn each_run_is_counted_once() {
        let pod = |state: &Value, last: &Value| -> Pod {
            let status = json!({ "name": "c", "state": state, "lastState": last });
            let pod = json!({ "status": { "containerStatuses": [status] } });
            client::from_value(pod).unwrap()
        };
        let run = json!({ "containerID": "r://a", "exitCode": 139, "reason": "a\"b" });
        let (exited, running) = (json!({ "terminated": run }), json!({ "running": {} }));
        let (first, ended) = (pod(&running, &json!({})), pod(&exited, &json!({})));
        let restarted = pod(&running, &exited);
        let names = ["container_type", "exit_code", "reason"];
        let labels = [labels(&names, &["container", "139", "a\"b"])];
        assert_eq!(new_terminations(&first, &ended), labels);
        assert_eq!(new_terminations(&first, &restarted), labels);
        assert!(new_terminations(&ended, &restarted).is_empty());
    }
}
