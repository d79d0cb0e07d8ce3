//! The built-in ingress controller against an API server. The tests drive each reconciliation.

use apiserver_protocol::user::{NODES, User};
use k8s_openapi::api::apps::v1::DaemonSet;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use super::plan::{CLASS_VARIABLE, DEFAULT_ANNOTATION, OWNER_LABEL};
use super::*;
use crate::daemonset::Fit;
use crate::node::{CONTROL_PLANE_LABEL, Node};
use crate::testing::{Cluster, from};

const TRAEFIK: BuiltInIngress = BuiltInIngress::Traefik { image: None };
const CONTAINER: &str = "/spec/template/spec/containers/0";
const ALL_PODS: &str = "/api/v1/namespaces/kube-system/pods";

async fn start() -> Cluster {
    let cluster = Cluster::start().await;
    cluster.server.namespace(NAMESPACE).await;
    let (maps, name) = BUNDLE.rsplit_once('/').unwrap();
    let map = json!({"metadata": {"name": name}, "data": {"ca.crt": "first"}});
    cluster.request("POST", maps, map).await;
    cluster
}

async fn get(cluster: &Cluster, path: &'static str) -> Value {
    read(&cluster.admin, path).await.unwrap()
}

async fn add_node(cluster: &Cluster, name: &str, labels: Value) {
    let node = json!({"metadata": {"name": name, "labels": labels}});
    cluster.request("POST", "/api/v1/nodes", node).await;
    set_taints(cluster, name, Value::Null).await;
}

async fn set_taints(cluster: &Cluster, node: &str, taints: Value) {
    let (path, patch) = (
        format!("/api/v1/nodes/{node}"),
        json!({"spec": {"taints": taints}}),
    );
    cluster.request("PATCH", &path, patch).await;
}

/// Creates the DaemonSet's pod on a node, with that node's name.
async fn add_pod(cluster: &Cluster, node: &str) {
    let set = get(cluster, DAEMON_SET).await;
    let mut pod = set["spec"]["template"].clone();
    pod["metadata"]["name"] = node.into();
    pod["metadata"]["ownerReferences"] = json!([{
        "apiVersion": "apps/v1", "kind": "DaemonSet", "name": "traefik", "uid": set["metadata"]["uid"], "controller": true,
    }]);
    pod["spec"] = json!({"nodeName": node, "containers": [{"name": "c", "image": "i"}]});
    cluster.request("POST", ALL_PODS, pod).await;
}

async fn set_ready(cluster: &Cluster, pod: &str) {
    let status = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    cluster
        .request("PATCH", &format!("{ALL_PODS}/{pod}/status"), status)
        .await;
}

/// Reconciles, and returns `NAME=VALUE` for each node with the label.
async fn reconciled_labels(cluster: &Cluster) -> Vec<String> {
    TRAEFIK.reconcile(&cluster.admin).await.unwrap();
    let api = Api::<Node>::all(cluster.admin.clone());
    let nodes = api.list(&ListParams::default()).await.unwrap().items;
    let describe = |node: &Node| Some(format!("{}={}", node.name(), node.label(NODE_LABEL)?));
    nodes.iter().filter_map(describe).collect()
}

/// The objects as a release leaves them that runs Traefik on every node.
async fn start_unrestricted() -> Cluster {
    let cluster = start().await;
    let objects = Objects::managed_by(&cluster.admin, BuiltInIngress::COMPONENT);
    for mut manifest in plan::manifests(None, &[], "").unwrap() {
        if let Some(Value::Object(spec)) = manifest.object.pointer_mut("/spec/template/spec") {
            spec.remove("affinity");
        }
        if manifest.item.name != FORWARDER {
            objects.apply(&manifest).await.unwrap();
        }
    }
    cluster
}

fn class(name: &str, controller: &str, is_default: bool) -> Value {
    json!({
        "metadata": {"name": name, "annotations": {DEFAULT_ANNOTATION: is_default.to_string()}},
        "spec": {"controller": format!("{controller}.io/ingress-controller")},
    })
}

fn planned(kind: &str, image: Option<&str>, classes: &[IngressClass]) -> Value {
    let mut manifests = plan::manifests(image, classes, "").unwrap().into_iter();
    manifests.find(|one| one.item.kind == kind).unwrap().object
}

/// The objects that have the manifest's names.
async fn existing(cluster: &Cluster) -> Vec<DynamicObject> {
    let (objects, mut found) = (Objects::new(&cluster.admin), Vec::new());
    for manifest in plan::manifests(None, &[], "").unwrap() {
        found.extend(objects.get(&manifest.item).await.unwrap());
    }
    found
}

async fn patch_daemon_set(cluster: &Cluster, patch: Value) -> Value {
    let api = Api::<DaemonSet>::namespaced(cluster.admin.clone(), NAMESPACE);
    let (params, patch) = (PatchParams::default(), Patch::Strategic(patch));
    serde_json::to_value(api.patch("traefik", &params, &patch).await.unwrap()).unwrap()
}

#[test]
fn traefik_leaves_the_default_and_the_ingresses_of_other_controllers_alone() {
    for (existing, is_default, is_restricted) in [
        (class("traefik", "traefik", true), true, false),
        (class("traefik", "traefik", false), false, true),
        (class("other", "other", false), true, false),
        (class("other", "other", true), false, true),
        (class("internal", "traefik", false), true, true),
    ] {
        let classes: [IngressClass; 1] = [from(existing)];
        let has = |kind: &str, text: &str| planned(kind, None, &classes).to_string().contains(text);
        assert_eq!(
            has("IngressClass", DEFAULT_ANNOTATION),
            is_default,
            "{classes:?}"
        );
        assert_eq!(
            has("DaemonSet", CLASS_VARIABLE),
            is_restricted,
            "{classes:?}"
        );
    }
}

#[test]
fn the_image_stays_text() {
    let image = "a\n---\nkind: Secret #";
    let daemon_set = planned("DaemonSet", Some(image), &[]);
    assert_eq!(daemon_set.pointer(CONTAINER).unwrap()["image"], image);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_are_applied_repaired_and_removed_unless_adopted() {
    let cluster = start().await;
    TRAEFIK.reconcile(&cluster.admin).await.unwrap();
    let applied = existing(&cluster).await;
    assert_eq!(applied.len(), 7);
    TRAEFIK.reconcile(&cluster.admin).await.unwrap();
    assert_eq!(existing(&cluster).await, applied);

    let option = json!({"name": "TRAEFIK_ACCESSLOG", "value": "true"});
    let containers = json!([{"name": "traefik", "image": "edited", "env": [option]}]);
    patch_daemon_set(
        &cluster,
        json!({"spec": {"template": {"spec": {"containers": containers}}}}),
    )
    .await;
    TRAEFIK.reconcile(&cluster.admin).await.unwrap();
    let key = OWNER_LABEL.0;
    let adopted = patch_daemon_set(&cluster, json!({"metadata": {"labels": {key: "Helm"}}})).await;
    let container = adopted.pointer(CONTAINER).unwrap();
    assert_ne!(container["image"], "edited");
    assert!(container["env"].as_array().unwrap().contains(&option));

    BuiltInIngress::Removed
        .reconcile(&cluster.admin)
        .await
        .unwrap();
    let left = existing(&cluster).await;
    assert_eq!(left.len(), 1);
    assert_eq!(left[0].labels()[key], "Helm");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_installation_is_neither_changed_nor_deleted() {
    let cluster = start().await;
    let mut own = class("traefik", "traefik", true);
    own["metadata"]["labels"][OWNER_LABEL.0] = OWNER_LABEL.1.into();
    let path = "/apis/networking.k8s.io/v1/ingressclasses";
    cluster.server.create(path, &own.to_string()).await.ok();
    let before = existing(&cluster).await;
    let error = TRAEFIK.reconcile(&cluster.admin).await.unwrap_err();
    assert!(
        matches!(&error, IngressError::Foreign(item) if item.kind == "IngressClass"),
        "{error}"
    );
    assert_eq!(existing(&cluster).await, before);
    BuiltInIngress::Removed
        .reconcile(&cluster.admin)
        .await
        .unwrap();
    assert_eq!(existing(&cluster).await, before);
}

#[test]
fn only_masters_and_labelled_nodes_run_traefik() {
    let placement = placement::of(&plan::daemon_set().unwrap());
    for (labels, fit) in [
        (json!({}), Fit::Leave),
        (json!({CONTROL_PLANE_LABEL: ""}), Fit::Run),
        (
            json!({CONTROL_PLANE_LABEL: "", NODE_LABEL: "false"}),
            Fit::Leave,
        ),
        (json!({NODE_LABEL: "true"}), Fit::Run),
        (json!({NODE_LABEL: "kept"}), Fit::Run),
        (json!({NODE_LABEL: "false"}), Fit::Leave),
        (json!({NODE_LABEL: "False"}), Fit::Leave),
        (json!({NODE_LABEL: "no"}), Fit::Leave),
    ] {
        let node: Node = from(json!({"metadata": {"name": "n", "labels": labels}}));
        assert_eq!(placement.fit(&node), fit, "{labels}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_can_neither_attract_traefik_nor_pose_as_it() {
    let cluster = start().await;
    let user = User::new("system:node:n", &[NODES]);
    let ask = async |method: &str, path: &str, body: &Value| {
        cluster
            .server
            .ask_as(&user, method, path, &body.to_string())
            .await
    };
    let labelled = [NODE_LABEL, CONTROL_PLANE_LABEL]
        .map(|key| json!({"metadata": {"name": "n", "labels": {key: "true"}}}));
    for node in &labelled {
        assert_eq!(ask("POST", "/api/v1/nodes", node).await.code, 403);
    }
    ask("POST", "/api/v1/nodes", &json!({"metadata": {"name": "n"}}))
        .await
        .ok();
    for node in &labelled {
        for path in ["/api/v1/nodes/n", "/api/v1/nodes/n/status"] {
            assert_eq!(ask("PATCH", path, node).await.code, 403, "{path}");
        }
    }

    let uid = get(&cluster, "/api/v1/nodes/n").await["metadata"]["uid"].take();
    let mut mirror = json!({
        "metadata": {
            "name": "mirror",
            "annotations": {"kubernetes.io/config.mirror": "x"},
            "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": "n", "uid": uid, "controller": true}],
        },
        "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]},
    });
    ask("POST", ALL_PODS, &mirror).await.ok();
    mirror["metadata"]["name"] = "impostor".into();
    mirror["metadata"]["labels"] = planned("Service", None, &[])["spec"]["selector"].take();
    let refused = ask("POST", ALL_PODS, &mirror).await;
    assert!(
        refused
            .refusal()
            .1
            .contains("app.kubernetes.io/instance=trireme")
    );
    assert_eq!(
        ask(
            "PATCH",
            &format!("{ALL_PODS}/mirror/status"),
            &json!({"metadata": {"labels": mirror["metadata"]["labels"]}})
        )
        .await
        .code,
        403
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_warning_names_the_label_until_a_node_qualifies() {
    let cluster = start().await;
    assert_eq!(warning(&cluster.admin, false).await, None);
    assert_eq!(warning(&cluster.admin, true).await, Some(no_node_warning()));
    assert!(no_node_warning().contains(NODE_LABEL));
    add_node(&cluster, "worker", json!({})).await;
    add_node(&cluster, "master", json!({CONTROL_PLANE_LABEL: ""})).await;
    assert_eq!(reconciled_labels(&cluster).await, [""; 0]);
    for (taint, expected) in [
        ("dedicated", Some(no_node_warning())),
        ("node.kubernetes.io/not-ready", None),
    ] {
        set_taints(
            &cluster,
            "master",
            json!([{"key": taint, "effect": "NoSchedule"}]),
        )
        .await;
        assert_eq!(warning(&cluster.admin, false).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_keep_traefik_after_an_upgrade_until_a_trusted_node_serves() {
    let cluster = start_unrestricted().await;
    for name in ["idle", "rebooting", "serving"] {
        add_node(&cluster, name, json!({})).await;
    }
    for (name, taint) in [
        ("idle", "dedicated"),
        ("rebooting", "node.kubernetes.io/not-ready"),
    ] {
        let taints = json!([{"key": taint, "effect": "NoSchedule"}]);
        set_taints(&cluster, name, taints).await;
    }
    add_pod(&cluster, "serving").await;
    set_ready(&cluster, "serving").await;
    assert!(
        warning(&cluster.admin, false)
            .await
            .unwrap()
            .contains("every node")
    );
    assert_eq!(
        reconciled_labels(&cluster).await,
        ["idle=false", "serving=kept"]
    );
    assert!(
        warning(&cluster.admin, false)
            .await
            .unwrap()
            .contains("stays on serving ")
    );

    add_node(&cluster, "late", json!({})).await;
    add_node(&cluster, "master", json!({CONTROL_PLANE_LABEL: ""})).await;
    add_pod(&cluster, "master").await;
    assert_eq!(
        reconciled_labels(&cluster).await,
        ["idle=false", "serving=kept"]
    );
    set_ready(&cluster, "master").await;
    assert_eq!(reconciled_labels(&cluster).await, ["idle=false"]);
    assert_eq!(warning(&cluster.admin, false).await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_worker_is_kept_for_a_traefik_that_serves_nowhere() {
    let cluster = start_unrestricted().await;
    for (name, labels) in [
        ("master", json!({CONTROL_PLANE_LABEL: ""})),
        ("worker", json!({})),
    ] {
        add_node(&cluster, name, labels).await;
        add_pod(&cluster, name).await;
    }
    assert_eq!(reconciled_labels(&cluster).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn source_ranges_and_ports_hold_on_forwarding_nodes() {
    let cluster = start().await;
    TRAEFIK.reconcile(&cluster.admin).await.unwrap();
    let mut ports = get(&cluster, SERVICE).await["spec"]["ports"].take();
    ports
        .as_array_mut()
        .unwrap()
        .push(json!({"name": "sql", "port": 5432, "nodePort": 30432}));
    let spec = json!({"loadBalancerSourceRanges": ["192.0.2.0/24"], "ports": ports});
    cluster
        .request("PATCH", SERVICE, json!({"spec": spec}))
        .await;
    TRAEFIK.reconcile(&cluster.admin).await.unwrap();
    let forwarder = get(
        &cluster,
        "/api/v1/namespaces/kube-system/services/traefik-forward",
    )
    .await;
    assert_eq!(
        forwarder["spec"]["loadBalancerSourceRanges"],
        json!(["192.0.2.0/24"])
    );
    assert_eq!(forwarder["spec"]["ports"][2]["port"], 5432);
    assert_eq!(
        forwarder["metadata"]["annotations"][client::announcement::FORWARDS_FOR],
        "traefik"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_ca_bundle_changes_the_pod_template() {
    let cluster = start().await;
    for (bundle, other) in [("first", "second"), ("second", "first")] {
        cluster
            .request("PATCH", BUNDLE, json!({"data": {"ca.crt": bundle}}))
            .await;
        TRAEFIK.reconcile(&cluster.admin).await.unwrap();
        let template = get(&cluster, DAEMON_SET).await["spec"]["template"].take();
        assert!(has_bundle(&template, bundle) && !has_bundle(&template, other));
    }
}
