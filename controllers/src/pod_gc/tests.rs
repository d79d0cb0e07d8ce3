//! Pods that are removed on a real API server.

use apiserver::testing::until;
use k8s_openapi::api::core::v1 as core;
use kube::api::PostParams;

use super::*;
use crate::controller::Row;
use crate::testing::{Cluster, ManualCluster, gone};

const ROW: Row = Row::of::<PodGc>("pod-garbage-collector-controller", "pod-garbage-collector");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_of_nodes_that_are_off_are_removed() {
    let cluster = Cluster::start().await;
    cluster.server.namespace("a").await;
    let nodes = Api::<core::Node>::all(cluster.admin.clone());
    let node = json!({"metadata": {"name": "off"}, "spec": {"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]}});
    nodes
        .create(&PostParams::default(), &client::from_value(node).unwrap())
        .await
        .unwrap();
    let pods = Api::<core::Pod>::namespaced(cluster.admin.clone(), "a");
    for (name, node) in [("off", json!("off")), ("on", json!("off"))] {
        let pod = json!({"metadata": {"name": name}, "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]}});
        pods.create(&PostParams::default(), &client::from_value(pod).unwrap())
            .await
            .unwrap();
    }
    // Nobody ends it: its node is off.
    pods.delete("off", &DeleteParams::default()).await.unwrap();
    assert!(
        pods.get("off")
            .await
            .unwrap()
            .metadata
            .deletion_timestamp
            .is_some()
    );
    cluster.run(&[ROW]);
    gone(&pods, "off").await;
    assert!(pods.get_opt("on").await.unwrap().is_some());
}

#[tokio::test]
async fn a_new_leader_continues_the_quarantine_that_it_observed_without_interruption() {
    let world = ManualCluster::start::<PodGc>("pod-garbage-collector").await;
    world.cluster.server.namespace("a").await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"nodeName": "gone", "containers": [{"name": "c", "image": "i"}]}});
    world.create("/api/v1/namespaces/a/pods", pod).await;
    let (waits, node) = (
        world.controller::<PodGc>().await.missing,
        "gone".to_string(),
    );
    until("the wait begins", || async {
        !waits.elapsed(&node).is_empty()
    })
    .await;
    let interruption = Duration::from_secs(60);
    world.advance(interruption, interruption);
    for (seconds, exists) in [(0, true), (40, true), (10, false)] {
        world.observe_for(seconds).await;
        world.controller::<PodGc>().await.sync(&()).await.unwrap();
        assert_eq!(world.exists("/api/v1/namespaces/a/pods/p").await, exists);
    }
    until("the wait ends", || async {
        waits.elapsed(&node).is_empty()
    })
    .await;
}
