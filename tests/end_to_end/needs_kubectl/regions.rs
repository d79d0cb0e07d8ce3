//! Partitions of whole masters, nodes that prefer near masters, and `trireme region`.

use std::time::Duration;

use local::control;

use crate::support::{Dev, Kubectl, must, port_base, refused, until};

const TAINTS: &str = r#"{.spec.taints[?(@.key=="node.kubernetes.io/out-of-service")].effect}"#;
const READY: &str = r#"{.status.conditions[?(@.type=="Ready")].status}"#;

fn ask(dev: &Dev, request: &[&str]) -> String {
    must(&[&["dev", "--data", dev.data()], request].concat())
}

fn region(dev: &Dev, arguments: &[&str]) -> Vec<String> {
    let kubeconfig = format!("--kubeconfig={}/kubeconfig", dev.data());
    let all = [&["region", &kubeconfig], arguments].concat();
    all.into_iter().map(String::from).collect()
}

fn at_master(dev: &Dev, number: u16) -> Kubectl {
    dev.kubectl().with(&[&format!("--context=master-{number}")])
}

#[test]
fn a_master_of_a_plain_cluster_is_partitioned_and_a_region_is_fenced() {
    let dir = tempfile::tempdir().unwrap();
    let base = port_base().to_string();
    let dev = Dev::run(
        dir.path(),
        &["--port-base", &base, "--hollow=1", "--node-set=region=x"],
    );
    let (kubectl, cut) = (dev.kubectl(), at_master(&dev, 1));
    ask(&dev, &["partition", "master-1"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let processes = runtime.block_on(control::processes(dir.path())).unwrap();
    let partitioned: Vec<bool> = processes.iter().map(|one| one.partitioned).collect();
    assert_eq!(partitioned, [true, false, false, false]);
    let map = "/api/v1/namespaces/default/configmaps/during";
    until("the majority writes", || {
        kubectl.succeeds(&["create", "configmap", "during"])
            || kubectl.succeeds(&["get", "--raw", map])
    });
    assert!(!cut.succeeds(&["get", "--raw", map, "--request-timeout=1s"]));
    ask(&dev, &["heal", "master-1"]);
    until("master-1 has caught up", || {
        cut.succeeds(&["get", "--raw", map])
    });

    assert!(refused(&region(&dev, &["fence", "y"])).contains("no node has the label"));
    assert!(refused(&region(&dev, &["fence", "x"])).contains("1 of 1 nodes in region x are Ready"));
    assert_eq!(kubectl.path(&["node", "node-1"], TAINTS), "");
    must(&region(&dev, &["fence", "x", "--force"]));
    assert_eq!(kubectl.path(&["node", "node-1"], TAINTS), "NoExecute");
    let findings = || kubectl.must(&["get", "--raw=/debug/findings"]);
    until("the fence is a finding", || {
        findings().contains("region x is fenced, so its ready nodes run no pods (1: node-1)")
    });
    must(&region(&dev, &["unfence", "x"]));
    assert_eq!(kubectl.path(&["node", "node-1"], TAINTS), "");
    until("the finding is gone", || !findings().contains("is fenced"));
    dev.stop();
}

const STATEFUL_SET: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: db, image: db}]
      tolerations: [{key: node.kubernetes.io/unreachable, effect: NoExecute, tolerationSeconds: 0}]
";

#[test]
#[ignore = "waits for the node's grace period"]
fn soak_a_stateful_pod_leaves_a_lost_region_of_the_cluster_only_after_the_fence() {
    let dir = tempfile::tempdir().unwrap();
    let base = port_base().to_string();
    let dev = Dev::run(
        dir.path(),
        &["--port-base", &base, "--hollow=3", "--regions=a,b,c"],
    );
    let (kubectl, long) = (dev.kubectl(), Duration::from_secs(180));
    let pod = ["pod", "db-0"];
    kubectl.apply(STATEFUL_SET);
    kubectl.shows(&pod, READY, "True");
    let node = kubectl.path(&pod, "{.spec.nodeName}");
    let label = r"{.metadata.labels.topology\.kubernetes\.io/region}";
    let lost = kubectl.path(&["node", &node], label);
    ask(&dev, &["partition", &lost]);
    // It is evicted, and stays: nobody confirms that it has stopped.
    kubectl.shows_within(long, &pod, "{.metadata.deletionGracePeriodSeconds}", "30");
    assert_eq!(kubectl.path(&pod, "{.spec.nodeName}"), node);
    must(&region(&dev, &["fence", &lost]));
    let command = ["get", "pod", "db-0", "-ojsonpath={.spec.nodeName}"];
    let has_moved = |at: &str| !at.is_empty() && at != node;
    kubectl.prints_within(long, &command, has_moved, "another node");
    ask(&dev, &["heal"]);
    kubectl.shows_within(long, &["node", &node], READY, "True");
    dev.stop();
}

#[test]
#[ignore = "a node returns after up to 90 s"]
fn soak_a_node_uses_the_nearest_master_of_the_cluster_that_is_ready() {
    let dir = tempfile::tempdir().unwrap();
    let base = port_base().to_string();
    let cluster = [
        "--port-base",
        &base,
        "--hollow=1",
        "--regions=a,b,c",
        "--rtt=40ms,15ms,45ms",
    ];
    // Then only the node watches pods.
    let quiet = [
        "--set=enable-controllers=false",
        "--set=enable-scheduler=false",
    ];
    let dev = Dev::run(dir.path(), &[&cluster[..], &quiet].concat());
    let is_watched = |metrics: &str| {
        let mut lines = metrics.lines();
        lines.any(|line| {
            line.starts_with("apiserver_longrunning_requests{")
                && line.contains(r#"resource="pods""#)
                && !line.ends_with(" 0")
        })
    };
    let node_is_at = |number: u16, others: &[u16]| {
        let (long, metrics) = (Duration::from_secs(180), ["get", "--raw", "/metrics"]);
        at_master(&dev, number).prints_within(long, &metrics, is_watched, "a watch");
        for other in others {
            at_master(&dev, *other).prints_within(
                long,
                &metrics,
                |page| !is_watched(page),
                "no watch",
            );
        }
    };
    node_is_at(1, &[2, 3]);
    ask(&dev, &["partition", "master-1"]);
    node_is_at(3, &[2]);
    let moves = || {
        let log = std::fs::read_to_string(dir.path().join("node-1/log")).unwrap();
        log.matches("moved to a nearer API server").count()
    };
    let before = moves();
    ask(&dev, &["heal"]);
    node_is_at(1, &[2, 3]);
    assert_eq!(moves(), before + 1);
    dev.stop();
}
