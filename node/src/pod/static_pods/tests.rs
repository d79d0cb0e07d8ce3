//! Manifests, and their mirrors in a real API server.

use std::fs;
use std::path::Path;

use apiserver::testing::eventually;
use client::Selection;
use jiff::Timestamp;
use kube::Api;
use kube::api::DeleteParams;
use node_base::spec::{PodExt, is_static};
use serde_json::{Value, json};

use super::*;
use crate::test_node::TestNode;

pub(super) fn manifest(name: &str, image: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata:\n  name: {name}\nspec:\n  containers:\n  \
         - name: app\n    image: {image}\n    resources:\n      limits:\n        cpu: 1\n"
    )
}

fn decode(text: &str) -> Result<Pod, String> {
    let path = Path::new("/manifests/web.yaml");
    let pod = manifest::decode(text.as_bytes(), path, "node", Timestamp::UNIX_EPOCH);
    pod.map_err(|error| error.to_string())
}

#[test]
fn a_manifest_is_defaulted_and_bound_to_the_node() {
    let pod = decode(&manifest("web", "nginx")).unwrap();
    assert_eq!((pod.namespace(), pod.name()), ("default", "web-node"));
    assert_eq!(pod.annotation(HASH_ANNOTATION), Some(pod.uid()));
    assert!(is_static(&pod) && !is_mirror(&pod));
    let spec = serde_json::to_value(pod.pod_spec()).unwrap();
    assert_eq!(spec["nodeName"], "node");
    assert_eq!(spec["restartPolicy"], "Always");
    assert_eq!(
        spec["tolerations"],
        json!([{ "operator": "Exists", "effect": "NoExecute" }])
    );
    assert_eq!(spec["containers"][0]["imagePullPolicy"], "Always");
    assert_eq!(spec["containers"][0]["resources"]["requests"]["cpu"], "1");
}

#[test]
fn a_timed_toleration_of_all_taints_loses_its_limit() {
    let timed = "  tolerations: [{operator: Exists, effect: NoExecute, tolerationSeconds: 2}]\n";
    let pod = decode(&format!("{}{timed}", manifest("web", "nginx"))).unwrap();
    assert_eq!(
        json!(pod.pod_spec().tolerations),
        json!([{ "operator": "Exists", "effect": "NoExecute" }])
    );
}

#[test]
fn the_uid_depends_on_the_content_not_on_its_notation() {
    let plain = manifest("web", "nginx");
    let uid = |text: &str| decode(text).unwrap().uid().to_string();
    let from_windows = format!("\u{feff}# A comment\n{plain}").replace('\n', "\r\n");
    let container =
        json!({ "image": "nginx", "name": "app", "resources": { "limits": { "cpu": "1" } } });
    let as_json = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "web" },
        "spec": { "containers": [container] },
    });
    // A release that computes another UID restarts every static pod.
    assert_eq!(uid(&plain), "c818d41e0cb66d41f9883e885538f3f1");
    assert_eq!(uid(&from_windows), uid(&plain));
    assert_eq!(uid(&format!("\u{feff}{as_json:#}")), uid(&plain));
    assert_ne!(uid(&manifest("web", "nginx:2")), uid(&plain));
}

#[test]
fn invalid_manifests_are_rejected() {
    let error = |name: &str, mut spec: Value| {
        if spec.get("containers").is_none() {
            spec["containers"] = json!([{ "name": "app", "image": "nginx" }]);
        }
        let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name }, "spec": spec });
        decode(&pod.to_string()).unwrap_err()
    };
    assert!(error("", json!({})).contains("metadata.name"));
    assert!(error("../web", json!({})).contains("metadata.name"));
    assert!(
        decode("apiVersion: v1\nkind: Service")
            .unwrap_err()
            .contains("expected a v1 Pod")
    );

    let container = |field: &str, value: Value| {
        let mut container = json!({ "name": "app", "image": "nginx" });
        container[field] = value;
        json!({ "containers": [container] })
    };
    let token = json!({ "sources": [{ "serviceAccountToken": { "path": "token" } }] });
    for (spec, expected) in [
        (json!({ "containers": [] }), "spec.containers"),
        (json!({ "restartPolicy": "always" }), "restartPolicy"),
        (container("name", json!("../app")), "container name"),
        (container("image", json!("")), "image is required"),
        (
            container("volumeMounts", json!([{ "name": "v", "mountPath": "/v" }])),
            "not found",
        ),
        (
            json!({ "initContainers": [{ "name": "app", "image": "x" }] }),
            "duplicate",
        ),
        (
            json!({ "serviceAccountName": "web" }),
            "may not reference serviceaccounts",
        ),
        (
            container("envFrom", json!([{ "secretRef": { "name": "s" } }])),
            "reference secrets",
        ),
        (
            json!({ "volumes": [{ "name": "v", "configMap": { "name": "c" } }] }),
            "configmaps",
        ),
        (
            json!({ "volumes": [{ "name": "v", "projected": token }] }),
            "serviceaccounts",
        ),
    ] {
        let error = error("web", spec);
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_mirror_follows_its_manifest_and_survives_deletion() {
    let node = TestNode::start().await;
    node.server
        .create("/api/v1/nodes", r#"{"metadata": {"name": "node"}}"#)
        .await;
    let directory = node.ctx.config.static_pod_dir.clone().unwrap();
    fs::create_dir(&directory).unwrap();
    let path = directory.join("web.yaml");
    fs::write(&path, manifest("web", "nginx:1")).unwrap();

    let select = |fields: &str| Selection {
        fields: Some(fields.into()),
        ..Default::default()
    };
    let api_pods = node.ctx.informers.selected(select("spec.nodeName=node"));
    let own_node = node.ctx.informers.selected(select("metadata.name=node"));
    let static_pods = start(&node.ctx, api_pods, own_node);
    let mirrored_except = async |old_mirror_uid: &str| {
        eventually("a new mirror", || async {
            let StaticPod { pod, mirror } = static_pods.borrow().clone()?.pop()?;
            Some((pod, mirror.filter(|mirror| mirror.uid() != old_mirror_uid)?))
        })
        .await
    };
    let (pod, mirror) = mirrored_except("").await;
    assert_eq!(mirror.controller().unwrap().kind, "Node");
    assert!(is_mirror(&mirror) && !is_static(&mirror));

    let api = Api::<Pod>::namespaced(node.admin.clone(), "default");
    api.delete("web-node", &DeleteParams::default())
        .await
        .unwrap();
    let (same_pod, mirror) = mirrored_except(mirror.uid()).await;
    assert_eq!(same_pod, pod);

    fs::write(&path, manifest("web", "nginx:2")).unwrap();
    let (new_pod, mirror) = mirrored_except(mirror.uid()).await;
    assert_ne!(new_pod.uid(), pod.uid());
    assert_eq!(
        mirror.pod_spec().containers[0].image.as_deref(),
        Some("nginx:2")
    );

    fs::remove_file(&path).unwrap();
    eventually("no mirror", || async { api.get("web-node").await.err() }).await;
    eventually("no pod", || async {
        static_pods.borrow().clone().filter(Vec::is_empty)
    })
    .await;
}

#[tokio::test]
async fn the_last_valid_pod_survives_a_restart() {
    let node = TestNode::start().await;
    let directory = node.ctx.config.static_pod_dir.clone().unwrap();
    fs::create_dir(&directory).unwrap();
    let first_read = async |content: &str| {
        fs::write(directory.join("web.yaml"), content).unwrap();
        let (sender, mut pods) = watch::channel(None);
        tokio::select! {
            () = directory::follow(node.ctx.clone(), sender, node.ctx.tasks.declare(directory::DUTY)) => panic!("the task ended"),
            pods = pods.wait_for(Option::is_some) => pods.unwrap().clone().unwrap(),
        }
    };
    let before = first_read(&manifest("web", "nginx")).await;
    assert_eq!(before.len(), 1);
    assert_eq!(first_read("spec: [").await, before);
}
