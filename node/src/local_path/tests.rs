//! Directory requests on a temporary root, and the handshake against an API server.

use std::fs;
use std::io::Read;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use apiserver::testing::until;
use apiserver_protocol::user::User;

use super::*;
use crate::resources::thresholds::{Signal, Threshold};
use crate::test_node::TestNode;

#[test]
fn requests_stay_inside_the_root() {
    let dir = tempfile::tempdir().unwrap();
    let (root, outside) = (dir.path().join("root"), dir.path().join("outside"));
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("file"), "data").unwrap();
    let disk = Directories::open(root.clone());
    for name in ["", ".", "..", "../outside", "pvc-1/../../outside"] {
        assert!(disk.erase(name).is_err(), "{name:?}");
        assert!(disk.keep(name, KeptVolume::default()).is_err(), "{name:?}");
        assert!(directories::forget(&root, name).is_err(), "{name:?}");
    }
    disk.create("pvc-1").unwrap();
    symlink(&outside, root.join("pvc-1/link")).unwrap();
    symlink(&outside, root.join("pvc-2")).unwrap();
    for name in ["pvc-1", "pvc-2", "pvc-missing"] {
        disk.erase(name).unwrap();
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
        Directories::open(root.into()).cancel(name).unwrap();
    }
    assert!(root.join("pvc-used/data").exists() && !root.join("pvc-empty").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_announces_itself_retries_failures_and_answers() {
    let node = TestNode::start().await;
    let body = r#"{"metadata":{"name":"node"}}"#;
    node.server.create("/api/v1/nodes", body).await.ok();
    let root = tempfile::tempdir().unwrap();
    let own_node = crate::heartbeat::own_node(&node.ctx);
    start_in(&node.ctx, own_node, root.path().into(), Floor::default());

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
    let list = nodes.get("node").await.unwrap();
    let list = client::local_path::KeptList::parse(list.annotation(KEPT)).unwrap();
    assert_eq!(list.volumes["pvc-1"].claim, "web/data");
    request("reconnect").await;
    wait_for(key, "reconnect: this node sees no").await;
    let set_phase = async |phase: &str| {
        let patch = Patch::Merge(json!({"status": {"phase": phase}}));
        let params = PatchParams::default();
        volumes
            .patch_status("pvc-1", &params, &patch)
            .await
            .unwrap();
    };
    set_phase("Bound").await;
    wait_for(key, "reconnected").await;
    assert!(directory.join("file").exists() && !root.path().join(".kept/pvc-1").exists());

    set_phase("Released").await;
    let erase = Patch::Merge(json!({"metadata": {"annotations": {ERASE: "true"}}}));
    volumes
        .patch("pvc-1", &PatchParams::default(), &erase)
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

/// A root with these kept directories, which were deleted an hour apart, the last one just now.
fn root_with_kept(names: &[&str]) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    let records = root.path().join(".kept");
    fs::create_dir(&records).unwrap();
    for (hour, name) in names.iter().enumerate() {
        fs::create_dir_all(root.path().join(name).join("data")).unwrap();
        let since_ms = hour * 3_600_000;
        let record = json!({"volume": KeptVolume::default(), "since_ms": since_ms});
        fs::write(records.join(name), record.to_string()).unwrap();
        fs::write(records.join("clock"), since_ms.to_string()).unwrap();
    }
    root
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_directories_of_deleted_volumes_expire_or_make_room() {
    let node = TestNode::start().await;
    let root = root_with_kept(&["pvc-1", "pvc-old", "pvc-young"]);
    let exists = |name: &str| root.path().join(name).exists();
    fs::create_dir(root.path().join("pvc-without-record")).unwrap();
    // It has returned by a restore.
    let volume = released_volume(&root.path().join("pvc-1")).to_string();
    node.server
        .create("/api/v1/persistentvolumes", &volume)
        .await
        .ok();
    let map = r#"{"metadata":{"name":"trireme-kept-volumes"},"data":{"seconds":"1800"}}"#;
    node.server
        .create("/api/v1/namespaces/kube-system/configmaps", map)
        .await
        .ok();
    let volumes = Api::<PersistentVolume>::all(node.ctx.client.clone());
    until("the node may read the volume", || async {
        volumes.get("pvc-1").await.is_ok()
    })
    .await;
    let start = |floor| {
        let own_node = crate::heartbeat::own_node(&node.ctx);
        start_in(&node.ctx, own_node, root.path().into(), floor)
    };

    start(Floor::default());
    node.wait_for_event("KeptVolumeErased: Erased the deleted volume pvc-old")
        .await;
    assert_eq!(
        ["pvc-1", "pvc-old", "pvc-young"].map(exists),
        [true, false, true]
    );

    let full = start(Floor {
        thresholds: vec![(Signal::NodeFsBytes, Threshold::Percent(100.0))],
    });
    full.make_room().await;
    assert_eq!(
        ["pvc-1", "pvc-young", "pvc-without-record"].map(exists),
        [true, false, true]
    );
}

#[test]
fn damage_and_crashes_never_shorten_the_keeping_or_leave_half_a_volume() {
    let root = root_with_kept(&["pvc-a", "pvc-damaged", "pvc-half", "pvc-c"]);
    let path = |name: &str| root.path().join(name);
    fs::write(path(".kept/pvc-damaged"), "{").unwrap();
    fs::rename(path("pvc-half"), path(".erasing-pvc-half")).unwrap();
    let hours = |disk: &Directories| {
        let records = disk.records().unwrap();
        let ages = records
            .iter()
            .map(|one| (one.name.clone(), disk.age(one).as_secs() / 3600));
        json!(BTreeMap::from_iter(ages))
    };
    let disk = Directories::open(root.path().into());
    assert_eq!(
        hours(&disk),
        json!({"pvc-a": 3, "pvc-c": 0, "pvc-damaged": 0})
    );
    disk.empty_trash().unwrap();
    assert!(!path(".erasing-pvc-half").exists());

    // A pod mounts it after the decision.
    let oldest = disk.records().unwrap().remove(0);
    directories::forget(root.path(), "pvc-a").unwrap();
    assert!(!disk.give_up(&oldest).unwrap() && path("pvc-a/data").exists());

    fs::remove_file(path(".kept/clock")).unwrap();
    let disk = Directories::open(root.path().into());
    assert_eq!(hours(&disk), json!({"pvc-c": 0, "pvc-damaged": 0}));
    assert!(
        disk.records()
            .unwrap()
            .iter()
            .all(|one| one.since_ms < 3_600_000)
    );
}

#[test]
fn a_node_lists_its_newest_kept_directories_and_counts_the_rest() {
    let records = Vec::from_iter((0..203).map(|index| Record {
        name: format!("pvc-{index}"),
        ..Record::default()
    }));
    let list = client::local_path::KeptList::parse(Some(&directories::listing(&records))).unwrap();
    assert_eq!((list.volumes.len(), list.unlisted), (200, 3));
    assert!(list.volumes.contains_key("pvc-3") && !list.volumes.contains_key("pvc-2"));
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
    let disk = Directories::open(root.into());
    let while_mounted = disk.erase(&name);
    // Closes its input, which ends it.
    container.wait().unwrap();
    assert!(
        while_mounted
            .unwrap_err()
            .to_string()
            .contains("still mounted")
    );
    assert!(data.exists());
    disk.erase(&name).unwrap();
    assert!(!data.exists());
}
