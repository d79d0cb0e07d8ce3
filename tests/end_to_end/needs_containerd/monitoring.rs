//! The metrics that kube-prometheus reads, on real nodes.

use serde_json::json;

use super::cluster::{IDLE, pod, run_pod};
use super::stories::mount;
use crate::support::{Kubectl, eventually, until};

/// The starts of the samples that are positive on a node with a pod behind a Service.
const WHILE_RUNNING: &str = r#"go_goroutines
kubelet_certificate_manager_server_ttl_seconds
kubelet_cgroup_manager_duration_seconds_count{operation_type="create"}
kubelet_pleg_relist_duration_seconds_bucket{le="10"}
kubelet_pleg_relist_interval_seconds_count
kubelet_pod_start_duration_seconds_bucket{le="3600"}
kubelet_pod_worker_duration_seconds_count{operation_type="create"}
kubelet_runtime_operations_duration_seconds_count{operation_type="start_container"}
kubelet_runtime_operations_total{operation_type="run_podsandbox"}
kubelet_volume_stats_available_bytes{namespace="monitoring",persistentvolumeclaim="db-data"}
kubeproxy_network_programming_duration_seconds_count{ip_family="IPv4"}
kubeproxy_sync_proxy_rules_duration_seconds_count{ip_family="IPv4"}
kubernetes_build_info{
process_cpu_seconds_total
process_resident_memory_bytes
rest_client_request_duration_seconds_count{host=
rest_client_requests_total{code="200",host=
storage_operation_duration_seconds_count{migrated="false",operation_name="volume_mount",status="success",volume_plugin="kubernetes.io/local-volume"}
volume_manager_total_volumes{plugin_name="kubernetes.io/local-volume",state="actual_state_of_world"}
volume_manager_total_volumes{plugin_name="kubernetes.io/projected",state="desired_state_of_world"}"#;
const AFTER_DELETION: &str = r#"kubelet_cgroup_manager_duration_seconds_count{operation_type="destroy"}
storage_operation_duration_seconds_count{migrated="false",operation_name="volume_unmount",status="success""#;
const CLAIM: &str = r#"{namespace="monitoring",persistentvolumeclaim="db-data"}"#;

pub(super) fn a_pod_shows_in_the_standard_metrics(kubectl: &Kubectl) {
    let mut db = pod("db", IDLE);
    db["metadata"]["labels"] = json!({ "app": "db" });
    let spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Mi" } } });
    mount(
        &mut db,
        "data",
        json!({ "ephemeral": { "volumeClaimTemplate": { "spec": spec } } }),
    );
    run_pod(kubectl, &db);
    kubectl.must(&["expose", "pod", "db", "--port=80"]);
    let node = kubectl.path(&["pod", "db"], "{.spec.nodeName}");
    let page = page_with(kubectl, &node, WHILE_RUNNING);
    let figure = |name| value(&page, &format!("kubelet_volume_stats_{name}{CLAIM}")).unwrap();
    assert!(figure("available_bytes") + figure("used_bytes") <= figure("capacity_bytes"));
    assert_eq!(
        figure("inodes_free") + figure("inodes_used"),
        figure("inodes")
    );
    let left = value(&page, "kubelet_certificate_manager_server_ttl_seconds").unwrap();
    assert_eq!((left / 86_400.0).round(), 365.0);
    // Alerts on their rates need them before the first event.
    for counter in [
        r#"kubelet_evictions{eviction_signal="memory.available"}"#,
        r#"kubelet_runtime_operations_errors_total{operation_type="run_podsandbox"}"#,
        "kubelet_server_expiration_renew_errors",
    ] {
        assert!(value(&page, counter).is_some(), "{counter}");
    }
    let of_master = r#"rest_client_requests_total{code="201",host="in-process",method="POST"}"#;
    kubectl.prints(&["get", "--raw=/metrics"], of_master);

    kubectl.must(&["delete", "pod", "db", "--timeout=60s"]);
    until("the claim's series have ended", || {
        !page_with(kubectl, &node, AFTER_DELETION).contains(CLAIM)
    });
}

/// For a node of a master that signs certificates for a minute.
pub(super) fn the_client_certificate_expires_soon(kubectl: &Kubectl, node: &str) {
    let name = "kubelet_certificate_manager_client_ttl_seconds";
    let seconds = value(&page_with(kubectl, node, name), name).unwrap();
    assert!(seconds <= 60.0, "{seconds}");
}

/// Waits for a node's page on which each line of `samples` starts a sample that is positive and finite.
pub(super) fn page_with(kubectl: &Kubectl, node: &str, samples: &str) -> String {
    let path = format!("--raw=/api/v1/nodes/{node}/proxy/metrics");
    eventually("the node serves the metrics", || {
        let page = kubectl.prints(&["get", &path], "kubelet_node_name");
        let is_set = |start| value(&page, start).is_some_and(|one| one > 0.0 && one.is_finite());
        let missing = samples.lines().find(|start| !is_set(*start));
        missing
            .inspect(|start| println!("waiting for {start}"))
            .is_none()
            .then_some(page)
    })
}

pub(super) fn value(page: &str, start: &str) -> Option<f64> {
    let line = page.lines().find(|line| line.starts_with(start))?;
    Some(line.rsplit_once(' ')?.1.parse().unwrap())
}
