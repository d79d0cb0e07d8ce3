//! Directory requests on a temporary root, and the handshake against an API server.

use std::os::unix::fs::{PermissionsExt, symlink};

use apiserver::testing::until;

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

    fs::write(directory.join("file"), "data").unwrap();
    request("delete").await;
    wait_for(key, "deleted").await;
    assert!(!directory.exists());
}
