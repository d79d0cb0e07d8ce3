//! DeviceTaintRules on a real API server.

use api::minor::Minor;
use serde_json::{Value, json};

use super::*;
use crate::controller::Row;
use crate::testing::{Cluster, eventually};

const NAME: &str = "device-taint-eviction-controller";
const RULES: &str = "/apis/resource.k8s.io/v1/devicetaintrules";
const PODS: &str = "/api/v1/namespaces/a/pods";
const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/a/resourceclaims";

async fn pod_with_device(cluster: &Cluster, name: &str, pool: &str, tolerations: Value) {
    let pod = json!({"metadata": {"name": name}, "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}],
        "resourceClaims": [{"name": "x", "resourceClaimName": name}]}});
    let pod = cluster.request("POST", PODS, pod).await;
    let claim = json!({"metadata": {"name": name},
        "spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "c"}}]}}});
    cluster.request("POST", CLAIMS, claim).await;
    let device = json!({"request": "r", "driver": "d.io", "pool": pool, "device": name, "tolerations": tolerations});
    let status = json!({"status": {"allocation": {"devices": {"results": [device]}},
        "reservedFor": [{"resource": "pods", "name": name, "uid": pod["metadata"]["uid"]}]}});
    cluster
        .request("PATCH", &format!("{CLAIMS}/{name}/status"), status)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_previews_evicts_and_cancels() {
    let cluster = &Cluster::start_at(Minor::V1_36).await;
    cluster.server.namespace("a").await;
    let for_an_hour =
        json!([{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 3600}]);
    pod_with_device(cluster, "evicted", "p", json!([])).await;
    pod_with_device(cluster, "tolerant", "p", for_an_hour).await;
    pod_with_device(cluster, "elsewhere", "q", json!([])).await;
    cluster.run(&[Row::of::<Taints>(NAME, NAME)]);
    cluster.server.finalize().await;
    let path = &format!("{RULES}/r");
    let reports = async |reason: &str, message: &str| {
        eventually(reason, || async {
            let rule = cluster.request("GET", path, json!({})).await;
            let condition = &rule["status"]["conditions"][0];
            (condition["reason"] == reason && condition["message"] == message).then_some(())
        })
        .await;
    };
    let deleted = async || -> Vec<Value> {
        let pods = cluster.request("GET", PODS, json!({})).await;
        let pods = client::dynamic::items(&pods["items"]).iter();
        pods.filter(|pod| client::dynamic::is_terminating(pod))
            .map(|pod| pod["metadata"]["name"].clone())
            .collect()
    };

    let without_selector =
        json!({"metadata": {"name": "r"}, "spec": {"taint": {"key": "k", "effect": "NoExecute"}}});
    cluster.request("POST", RULES, without_selector).await;
    reports("NotStarted", "").await;
    let preview = json!({"spec": {"deviceSelector": {"pool": "p"}, "taint": {"effect": "None"}}});
    cluster.request("PATCH", path, preview).await;
    let message = "0 published devices and 2 allocated devices selected. NoExecute would evict 2 pods in 1 namespace.";
    reports("NoEffect", message).await;
    assert!(deleted().await.is_empty());

    cluster
        .request(
            "PATCH",
            path,
            json!({"spec": {"taint": {"effect": "NoExecute"}}}),
        )
        .await;
    let message =
        "1 pod in 1 namespace will be evicted. 1 pod evicted since starting the controller.";
    reports("PodsPendingEviction", message).await;

    cluster.request("DELETE", path, json!({})).await;
    eventually("the pending eviction is cancelled", || async {
        let events = cluster
            .request("GET", "/api/v1/namespaces/a/events", json!({}))
            .await;
        events
            .to_string()
            .contains("Cancelling deletion")
            .then_some(())
    })
    .await;
    assert_eq!(deleted().await, ["evicted"]);
}
