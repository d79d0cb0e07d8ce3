//! Neither a new release nor the switch to a new minor starts a rollout.

use api::at::At;
use api::minor::Minor;
use kube::Api;
use serde_json::{Value, json};

use super::CONTROLLERS;
use crate::testing::{Cluster, eventually, make_ready, pods_of};

const APPS: &str = "/apis/apps/v1/namespaces/ns";
const WORKLOADS: [&str; 3] = ["deployments", "statefulsets", "daemonsets"];
const ROWS: [&str; 4] = [
    "deployment-controller",
    "replicaset-controller",
    "statefulset-controller",
    "daemonset-controller",
];
/// Uses the types that gained fields in 1.37.
const TEMPLATE: &str = r#"{"metadata": {"labels": {"app": "NAME"}}, "spec": {
    "containers": [{"name": "c", "image": "i:1", "volumeMounts": [{"name": "a", "mountPath": "/a"}],
        "livenessProbe": {"httpGet": {"port": 80}}, "readinessProbe": {"grpc": {"port": 81}}}],
    "resources": {"limits": {"cpu": "1"}},
    "tolerations": [{"operator": "Exists"}],
    "volumes": [
        {"name": "a", "emptyDir": {}},
        {"name": "b", "configMap": {"name": "b", "items": [{"key": "k", "path": "p"}]}},
        {"name": "c", "secret": {"secretName": "c"}},
        {"name": "d", "downwardAPI": {"items": [{"path": "p", "fieldRef": {"fieldPath": "metadata.name"}}]}},
        {"name": "e", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}}]}}"#;
/// The names that a binary without 1.37 gave the revisions of [`TEMPLATE`]. They hash all of its defaulted fields.
const REVISIONS: [&str; 3] = [
    "deployments-9f7f6fc7c",
    "daemonsets-5fd4db6c6b",
    "statefulsets-58b4f45b85",
];

/// The name, UID and generation of each object.
async fn identities(cluster: &Cluster, resources: &[&str]) -> Vec<(String, String, i64)> {
    let mut all = Vec::new();
    for resource in resources {
        let list = cluster
            .server
            .ask("GET", &format!("{APPS}/{resource}"), "")
            .await
            .ok();
        for item in At::root(&list).get("items").items() {
            let field = |name| item.get("metadata").get(name);
            all.push((
                field("name").str().into(),
                field("uid").str().into(),
                field("generation").int(),
            ));
        }
    }
    all
}

/// Patches a workload, waits for its controller, and returns its generation.
async fn patch(cluster: &Cluster, workload: &str, body: &str) -> i64 {
    let path = format!("{APPS}/{workload}/{workload}");
    cluster.server.ask("PATCH", &path, body).await.ok();
    eventually("the controller has synced the workload", || async {
        let object = cluster.server.ask("GET", &path, "").await.ok();
        let generation = At::root(&object).path(&["metadata", "generation"]).int();
        let status = At::root(&object).get("status");
        let ready = status.get("readyReplicas").int() + status.get("numberReady").int();
        (status.get("observedGeneration").int() == generation && ready == 1).then_some(generation)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn finalizing_changes_no_generation_revision_or_pod() {
    let cluster = Cluster::start_at(Minor::V1_36).await;
    let server = &cluster.server;
    server.namespace("ns").await;
    server
        .create("/api/v1/nodes", r#"{"metadata":{"name":"n"}}"#)
        .await
        .ok();
    let rows = CONTROLLERS.iter().filter(|row| ROWS.contains(&row.name));
    let informers = cluster.run_with(&Vec::from_iter(rows.copied()), super::Settings::default());
    for name in WORKLOADS {
        let template: Value = serde_json::from_str(&TEMPLATE.replace("NAME", name)).unwrap();
        let object = json!({"metadata": {"name": name},
            "spec": {"selector": {"matchLabels": {"app": name}}, "template": template}});
        server
            .create(&format!("{APPS}/{name}"), &object.to_string())
            .await
            .ok();
    }
    let api = Api::namespaced(cluster.admin.clone(), "ns");
    make_ready(&api, &pods_of(&api, "app", 3).await).await;
    for name in WORKLOADS {
        assert_eq!(patch(&cluster, name, "{}").await, 1, "{name}");
    }
    // The field is dropped at 1.36, and counts at 1.37.
    let two = r#"{"spec":{"updateStrategy":{"rollingUpdate":{"maxUnavailable":2}}}}"#;
    assert_eq!(patch(&cluster, "statefulsets", two).await, 1);
    let pods = pods_of(&api, "app", 3).await;
    let revisions = || identities(&cluster, &["replicasets", "controllerrevisions"]);
    let before = revisions().await;
    assert_eq!(Vec::from_iter(before.iter().map(|one| &*one.0)), REVISIONS);

    server.finalize().await;
    let minor = informers.minor();
    eventually("the controllers see 1.37", || async {
        (minor.get() == Minor::V1_37).then_some(())
    })
    .await;
    for name in WORKLOADS {
        // A write applies the new defaults.
        let label = r#"{"metadata":{"labels":{"written":"again"}}}"#;
        assert_eq!(patch(&cluster, name, label).await, 1, "{name}");
        // A new generation proves that the controller has synced since.
        let limit = r#"{"spec":{"revisionHistoryLimit":7}}"#;
        assert_eq!(patch(&cluster, name, limit).await, 2, "{name}");
    }
    assert_eq!(patch(&cluster, "statefulsets", two).await, 3);
    assert_eq!(revisions().await, before);
    assert_eq!(pods_of(&api, "app", 3).await, pods);
}
