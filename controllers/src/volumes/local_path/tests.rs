//! The plan, and the controller with the binder against an API server.

use std::sync::Arc;

use k8s_openapi::api::storage::v1::StorageClass;

use super::*;
use crate::manager::CONTROLLERS;
use crate::testing::{Cluster, eventually, from, gone};

const NAME: &str = "pvc-1";

/// A node of our agent with this annotation for the volume.
fn agent(state: Option<&str>) -> Node {
    let mut node = kubelet();
    let annotations = node.metadata.annotations.get_or_insert_default();
    annotations.insert(PROVISIONER.into(), "true".into());
    annotations.extend(state.map(|state| (request::key(NAME), state.into())));
    node
}

fn kubelet() -> Node {
    from(json!({"metadata": {"name": "n", "labels": {"kubernetes.io/hostname": "host"}}}))
}

fn claim() -> Claim {
    from(json!({
        "metadata": {"name": "c", "uid": "1", "annotations": {SELECTED_NODE: "n"}},
        "spec": {"accessModes": ["ReadWriteOnce"]},
    }))
}

fn volume(phase: &str, policy: &str) -> Volume {
    let annotations =
        json!({crate::volumes::PROVISIONED_BY: PROVISIONER, "trireme.io/local-path-node": "n"});
    from(json!({
        "metadata": {"name": NAME, "annotations": annotations, "finalizers": [PROVISIONER]},
        "spec": {"persistentVolumeReclaimPolicy": policy, "local": {"path": "/var/lib/trireme-volumes/pvc-1"}},
        "status": {"phase": phase},
    }))
}

/// The planned steps, a word each.
fn steps(claim: Option<&Claim>, volume: Option<&Volume>, node: Option<Node>) -> String {
    let class: Class = from(json!({"volumeBindingMode": "WaitForFirstConsumer"}));
    let requested = node
        .iter()
        .filter(|node| request::all(node).next().is_some());
    let requested: Vec<_> = requested.cloned().map(Arc::new).collect();
    let observed = Observed {
        name: NAME,
        claim,
        class: Some(&class),
        volume,
        node: plan::node_name(claim, volume).and(node.as_ref()),
        requested: &requested,
    };
    let words = plan::plan(&observed).into_iter().map(|step| match step {
        Step::Request(_, value) => format!("request={}", value.unwrap_or_default()),
        Step::Reschedule(_) => "reschedule".into(),
        Step::Create(volume) if volume.spec.as_ref().unwrap().local.is_some() => "local".into(),
        Step::Create(_) => "hostPath".into(),
        Step::Delete(_) => "delete".into(),
        Step::RemoveFinalizer(_) => "finalize".into(),
        Step::NoteClaim(_, note) | Step::NoteVolume(_, note) => note.reason.into(),
        Step::Recheck => "recheck".into(),
    });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_volume_is_created_after_its_directory() {
    let mut busy = agent(None);
    let others = (0..128).map(|index| (request::key(&format!("pvc-x{index}")), "delete".into()));
    busy.metadata
        .annotations
        .get_or_insert_default()
        .extend(others);
    for (node, expected) in [
        (Some(agent(None)), "request=create recheck"),
        (Some(agent(Some("create"))), "recheck"),
        (
            Some(agent(Some("create: disk full"))),
            "recheck ProvisioningFailed",
        ),
        (Some(agent(Some("created"))), "local ProvisioningSucceeded"),
        (Some(kubelet()), "hostPath ProvisionedAsHostPath"),
        (None, "ProvisioningFailed reschedule"),
    ] {
        assert_eq!(steps(Some(&claim()), None, node), expected);
    }
    assert_eq!(steps(Some(&claim()), None, Some(busy)), "recheck");
}

#[test]
fn unsupported_claims_get_an_event() {
    for spec in [
        json!({"accessModes": ["ReadWriteMany"]}),
        json!({"volumeMode": "Block"}),
        json!({"selector": {}}),
        json!({"dataSourceRef": {"kind": "PersistentVolumeClaim", "name": "a"}}),
    ] {
        let claim = Claim {
            spec: from(spec),
            ..claim()
        };
        assert_eq!(
            steps(Some(&claim), None, Some(agent(None))),
            "ProvisioningFailed"
        );
    }
}

#[test]
fn a_released_volume_is_deleted_after_its_nodes_answer() {
    let mut released = volume("Released", "Delete");
    for (node, expected) in [
        (Some(agent(None)), "request=delete recheck WaitingForNode"),
        (
            Some(agent(Some("delete: busy"))),
            "recheck VolumeFailedDelete",
        ),
        (Some(agent(Some("deleted"))), "delete"),
        (Some(kubelet()), "DirectoryNotRemoved delete"),
        (None, "DirectoryNotRemoved delete"),
    ] {
        assert_eq!(steps(None, Some(&released), node), expected);
    }
    let mut deleted = released.clone();
    deleted.metadata.deletion_timestamp = Some(from(json!("2026-01-01T00:00:00Z")));
    let answered = Some(agent(Some("deleted")));
    assert_eq!(steps(None, Some(&deleted), answered), "finalize");
    released.spec.local = Some(from(json!({"path": "/data"})));
    let foreign = steps(None, Some(&released), Some(agent(None)));
    assert_eq!(foreign, "DirectoryNotRemoved delete");
}

#[test]
fn data_is_never_deleted_without_a_released_volume_that_says_so() {
    for (phase, policy) in [("Bound", "Delete"), ("Released", "Retain")] {
        let mut kept = volume(phase, policy);
        assert_eq!(steps(None, Some(&kept), Some(agent(None))), "");
        assert_eq!(
            steps(None, Some(&kept), Some(agent(Some("delete")))),
            "request="
        );
        kept.metadata.deletion_timestamp = Some(from(json!("2026-01-01T00:00:00Z")));
        let expected = if phase == "Bound" { "" } else { "finalize" };
        assert_eq!(steps(None, Some(&kept), Some(agent(None))), expected);
    }
    assert_eq!(
        steps(None, None, Some(agent(Some("created")))),
        "request=cancel"
    );
    assert_eq!(steps(None, None, Some(agent(Some("deleted")))), "request=");
    assert_eq!(steps(None, None, Some(agent(Some("delete")))), "request=");
}

#[test]
fn a_node_is_told_that_a_kept_volume_has_returned() {
    let mut node = agent(None);
    let list = json!({"volumes": {NAME: {"claim": "a/c", "deleted": ""}}, "unlisted": 0});
    let annotations = node.metadata.annotations.get_or_insert_default();
    annotations.insert(client::local_path::KEPT.into(), list.to_string());
    assert_eq!(request::changed(Some(&agent(None)), Some(&node)), [NAME]);
    assert_eq!(steps(None, None, Some(node.clone())), "");
    let returned = volume("Bound", "Delete");
    assert_eq!(
        steps(None, Some(&returned), Some(node)),
        "request=reconnect recheck"
    );
    assert_eq!(
        steps(None, Some(&returned), Some(agent(Some("reconnected")))),
        "request="
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_prolongs_the_retention_at_once_and_shortens_it_later() {
    let cluster = Cluster::start().await;
    let maps = Api::<ConfigMap>::namespaced(cluster.admin.clone(), RETENTION_NAMESPACE);
    for (wanted, term, expected) in [(60, 0, "60"), (90, 0, "90"), (0, 19, "90"), (0, 20, "0")] {
        let current = maps.get_opt(RETENTION_MAP).await.unwrap();
        let [wanted, term] = [wanted, term].map(Duration::from_secs);
        let published = retention::publish(&cluster.admin, current.as_ref(), wanted, term);
        published.await.unwrap();
        let map = maps.get(RETENTION_MAP).await.unwrap();
        assert_eq!(map.data.unwrap()["seconds"], expected);
    }
}

#[test]
fn the_class_does_not_become_the_default_where_that_changes_claims() {
    let mark = json!({"storageclass.kubernetes.io/is-default-class": "true"});
    let default = Arc::new(from(json!({"metadata": {"annotations": mark}})));
    assert!(class::becomes_default(&[Arc::default()], &[], false));
    assert!(!class::becomes_default(&[default], &[], true));
    assert!(!class::becomes_default(&[], &[Arc::default()], false));
    assert!(class::becomes_default(&[], &[Arc::default()], true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_class_stays_deleted() {
    let cluster = Cluster::start().await;
    let path = "/apis/storage.k8s.io/v1/storageclasses/local-path";
    class::create_once(&cluster.admin, true).await.unwrap();
    cluster.server.ask("DELETE", path, "").await.ok();
    class::create_once(&cluster.admin, true).await.unwrap();
    assert_eq!(cluster.server.ask("GET", path, "").await.code, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_is_bound_and_reclaimed_through_its_node() {
    let cluster = Cluster::start().await;
    let mut settings = crate::Settings::default();
    let wanted = "local-path-provisioner persistentvolume-binder pv-protection pvc-protection";
    settings.controllers = wanted.split(' ').map(String::from).collect();
    cluster.run_with(CONTROLLERS, settings);
    let server = &cluster.server;
    let node = json!({"metadata": agent(None).metadata});
    server.create("/api/v1/nodes", &node.to_string()).await.ok();
    let claim = json!({
        "metadata": {"name": "c", "annotations": {SELECTED_NODE: "n"}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    });
    let path = "/api/v1/namespaces/default/persistentvolumeclaims";
    let created = server.create(path, &claim.to_string()).await.ok();
    let name = format!("pvc-{}", created.root().text(&["metadata", "uid"]));

    let nodes = Api::<Node>::all(cluster.admin.clone());
    let wait_for = async |state: &str| {
        eventually(&format!("the request is {state:?}"), async || {
            let node = nodes.get("n").await.unwrap();
            (request::state(&node, &name).0 == state).then_some(())
        })
        .await;
    };
    let answer = async |value| {
        let patch = annotation_patch(&request::key(&name), Some(value));
        nodes
            .patch("n", &PatchParams::default(), &patch)
            .await
            .unwrap();
    };
    wait_for("create").await;
    answer("created").await;
    let claims = Api::<Claim>::namespaced(cluster.admin.clone(), "default");
    eventually("the claim is bound", async || {
        (claims.get("c").await.unwrap().status.phase == "Bound").then_some(())
    })
    .await;
    wait_for("").await;

    let volumes = Api::<PersistentVolume>::all(cluster.admin.clone());
    claims.delete("c", &DeleteParams::default()).await.unwrap();
    wait_for("delete").await;
    let spec = volumes.get(&name).await.unwrap().spec.unwrap();
    assert_eq!(
        spec.local.unwrap().path,
        format!("/var/lib/trireme-volumes/{name}")
    );
    assert!(
        json!(spec.node_affinity)
            .to_string()
            .contains(r#"["host"]"#)
    );
    answer("deleted").await;
    gone(&volumes, &name).await;
    wait_for("").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ranchers_class_replaces_the_built_in_one_until_it_is_deleted() {
    let cluster = Cluster::start().await;
    let controllers = vec!["local-path-provisioner".into()];
    cluster.run_with(
        CONTROLLERS,
        crate::Settings {
            controllers,
            ..Default::default()
        },
    );
    let classes = Api::<StorageClass>::all(cluster.admin.clone());
    let is_default = |class: &StorageClass| {
        class.annotation("storageclass.kubernetes.io/is-default-class") == Some("true")
    };
    let wait_for_built_in = async || {
        let class = eventually("the built-in class exists", async || {
            let class = classes.get_opt(class::NAME).await.unwrap();
            class.filter(|class| class.annotation("trireme.io/replaceable").is_some())
        })
        .await;
        assert!(class.provisioner == PROVISIONER && is_default(&class));
    };
    let mut rancher = json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": class::NAME},
        "provisioner": "rancher.io/local-path",
        "reclaimPolicy": "Retain",
    });
    let patch = async |patch| {
        classes
            .patch(class::NAME, &PatchParams::apply("test"), &patch)
            .await
    };
    let assert_immutable = async || {
        let changed = patch(Patch::Merge(json!({"provisioner": "disk.example"}))).await;
        assert!(errors::is_invalid(&changed.unwrap_err()));
    };
    for verb in ["patch", "apply", "create"] {
        wait_for_built_in().await;
        assert_immutable().await;
        let replaced = match verb {
            "patch" => patch(Patch::Merge(rancher.clone())).await,
            "apply" => patch(Patch::Apply(rancher.clone())).await,
            _ => {
                classes
                    .create(&PostParams::default(), &from(rancher.clone()))
                    .await
            }
        };
        let replaced = replaced.unwrap();
        assert!(
            replaced.provisioner == "rancher.io/local-path" && is_default(&replaced),
            "{verb}"
        );
        assert_immutable().await;
        classes
            .delete(class::NAME, &DeleteParams::default())
            .await
            .unwrap();
    }
    wait_for_built_in().await;
    rancher["reclaimPolicy"] = "Invalid".into();
    classes
        .create(&PostParams::default(), &from(rancher))
        .await
        .unwrap_err();
    wait_for_built_in().await;
}
