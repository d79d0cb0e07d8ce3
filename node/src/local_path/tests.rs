//! Directory requests on a temporary root, and the handshake against an API server.

use std::io::Read;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::{Command, Stdio};

use apiserver::testing::until;
use apiserver::user::User;

use super::*;
use crate::test_node::TestNode;

#[test]
fn requests_stay_inside_the_root() {
    let dir = tempfile::tempdir().unwrap();
    let (root, outside) = (dir.path().join("root"), dir.path().join("outside"));
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("file"), "data").unwrap();
    for name in ["", ".", "..", "../outside", "pvc-1/../../outside"] {
        assert!(Request::Delete.execute(&root, name).is_err(), "{name:?}");
    }
    Request::Create.execute(&root, "pvc-1").unwrap();
    symlink(&outside, root.join("pvc-1/link")).unwrap();
    symlink(&outside, root.join("pvc-2")).unwrap();
    for name in ["pvc-1", "pvc-2", "pvc-missing"] {
        Request::Delete.execute(&root, name).unwrap();
    }
    assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
    assert!(outside.join("file").exists());
}

#[test]
fn a_cancellation_never_removes_data() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    fs::create_dir_all(root.join("pvc-used/data")).unwrap();
    fs::create_dir(root.join("pvc-empty")).unwrap();
    for name in ["pvc-used", "pvc-empty", "pvc-missing"] {
        Request::Cancel.execute(root, name).unwrap();
    }
    assert!(root.join("pvc-used/data").exists() && !root.join("pvc-empty").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_announces_itself_retries_failures_and_answers() {
    let node = TestNode::start().await;
    let body = r#"{"metadata":{"name":"node"}}"#;
    node.server.create("/api/v1/nodes", body).await.ok();
    let root = tempfile::tempdir().unwrap();
    start_in(
        &node.ctx,
        &crate::heartbeat::own_node(&node.ctx),
        root.path().into(),
    );

    let nodes = Api::<Node>::all(node.admin.clone());
    let wait_for = async |key: &str, prefix: &str| {
        until(prefix, || async {
            let node = nodes.get("node").await.unwrap();
            node.annotation(key)
                .is_some_and(|value| value.starts_with(prefix))
        })
        .await;
    };
    let key = "local-path.trireme.io/pvc-1";
    let request = async |verb: &str| {
        let patch = Patch::Merge(json!({"metadata": {"annotations": {key: verb}}}));
        nodes
            .patch("node", &PatchParams::default(), &patch)
            .await
            .unwrap();
    };
    wait_for("trireme.io/local-path", "true").await;

    let directory = root.path().join("pvc-1");
    fs::write(&directory, "in the way").unwrap();
    request("create").await;
    wait_for(key, "create: File exists").await;
    fs::remove_file(&directory).unwrap();
    wait_for(key, "created").await;
    assert_eq!(
        directory.metadata().unwrap().permissions().mode() & 0o777,
        0o777
    );

    request("delete").await;
    wait_for(key, "delete: this node cannot read").await;
    let volumes = Api::<PersistentVolume>::all(node.admin.clone());
    let volume = client::from_value(released_volume(&directory)).unwrap();
    volumes.create(&Default::default(), &volume).await.unwrap();
    wait_for(key, "delete: the PersistentVolume is not released").await;
    request("cancel").await;
    wait_for(key, "cancel: the directory has a PersistentVolume").await;

    fs::write(directory.join("file"), "data").unwrap();
    let released = Patch::Merge(json!({"status": {"phase": "Released"}}));
    volumes
        .patch_status("pvc-1", &PatchParams::default(), &released)
        .await
        .unwrap();
    request("delete").await;
    wait_for(key, "deleted").await;
    assert!(!directory.exists());

    let other = User::new("system:node:other", &["system:nodes"]);
    let other = client::transport::transport(node.server.service(other));
    let volumes = Api::<PersistentVolume>::all(kube::Client::new(other, "default"));
    assert!(errors::is_forbidden(
        &volumes.get("pvc-1").await.unwrap_err()
    ));
}

fn released_volume(directory: &Path) -> serde_json::Value {
    json!({
        "metadata": {"name": "pvc-1", "annotations": {
            "pv.kubernetes.io/provisioned-by": "trireme.io/local-path",
            "trireme.io/local-path-node": "node",
        }},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "1Gi"},
            "claimRef": {"namespace": "web", "name": "data", "uid": "1"},
            "hostPath": {"path": directory},
            "persistentVolumeReclaimPolicy": "Delete",
        },
        "status": {"phase": "Released"},
    })
}

#[test]
fn only_a_released_volume_of_this_directory_allows_its_removal() {
    let directory = Path::new("/volumes/pvc-1");
    let node = "/metadata/annotations/trireme.io~1local-path-node";
    for (field, value, expected) in [
        ("/status/phase", "Released", Ok(())),
        ("/status/phase", "Bound", Err(Refusal::NotReleased)),
        ("/spec/claimRef/uid", "", Err(Refusal::NotReleased)),
        (
            "/spec/persistentVolumeReclaimPolicy",
            "Retain",
            Err(Refusal::Retained),
        ),
        ("/spec/hostPath/path", "/data", Err(Refusal::Foreign)),
        (node, "other", Err(Refusal::Foreign)),
    ] {
        let mut volume = released_volume(directory);
        *volume.pointer_mut(field).unwrap() = value.into();
        let volume = client::from_value(volume).unwrap();
        let checked = proof::check_reclaimable(Some(&volume), "node", directory);
        assert_eq!(checked, expected, "{field}");
    }
}

#[test]
fn a_volume_that_a_container_has_mounted_is_kept_needs_root() {
    let root = tempfile::tempdir().unwrap();
    let (root, name) = (root.path(), format!("pvc-mounted-{}", std::process::id()));
    let data = root.join(&name).join("data");
    fs::create_dir_all(&data).unwrap();
    fs::create_dir(root.join("target")).unwrap();
    let script = format!("mount --bind {name}/data target && echo && read line");
    let mut container = Command::new("unshare")
        .args(["--mount", "sh", "-c", &script])
        .current_dir(root)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    container
        .stdout
        .take()
        .unwrap()
        .read_exact(&mut [0])
        .unwrap();
    let while_mounted = Request::Delete.execute(root, &name);
    // Closes its input, which ends it.
    container.wait().unwrap();
    assert!(
        while_mounted
            .unwrap_err()
            .to_string()
            .contains("still mounted")
    );
    assert!(data.exists());
    Request::Delete.execute(root, &name).unwrap();
    assert!(!data.exists());
}
