//! The operations that the CRUD conformance tests of 1.37 require. `every_kind` adds protobuf and apply.

use api::minor::Minor;
use serde_json::{Value, json};

use crate::testing::Server;

async fn supports_crud(collection: &str, spec: Value, deleted_kind: &str) {
    let server = Server::start_at(Minor::V1_36).await;
    assert_eq!(server.ask("GET", collection, "").await.code, 404);
    server.finalize().await;
    let send = async |method: &str, path: &str, body: &Value| -> Value {
        let response = server.ask(method, path, &body.to_string()).await.ok();
        serde_json::from_str(&response.to_string()).unwrap()
    };
    let empty = &json!({});
    let status = json!({"conditions": [{"type": "Tested", "status": "True", "reason": "R", "message": "m",
        "lastTransitionTime": "2024-01-01T00:00:00Z"}]});
    for name in ["a", "b", "c"] {
        let object = json!({"metadata": {"name": name, "labels": {"name": name}}, "spec": spec, "status": status});
        assert_eq!(send("POST", collection, &object).await["status"], *empty);
    }
    let path = format!("{collection}/a");
    let status_path = format!("{path}/status");
    let mut object = send("GET", &path, empty).await;
    let version = object["metadata"]["resourceVersion"].as_str().unwrap();
    let watch = format!("{collection}?watch=1&resourceVersion={version}");

    // Each endpoint changes only its own part.
    for (method, path, label, stored_label, sent, stored) in [
        ("PUT", &path, "1", "1", &status, empty),
        ("PATCH", &path, "2", "2", &status, empty),
        ("PATCH", &status_path, "3", "2", &status, &status),
        ("PUT", &status_path, "4", "2", empty, empty),
    ] {
        object["metadata"]["labels"]["step"] = label.into();
        object["status"] = sent.clone();
        object = send(method, path, &object).await;
        assert_eq!(object["metadata"]["labels"]["step"], stored_label);
        assert_eq!(object["status"], *stored, "{method} {path}");
    }
    assert_eq!(send("DELETE", &path, empty).await["kind"], deleted_kind);
    let events = server.watch_until(&watch, "DELETED").await;
    assert_eq!(events.matches("MODIFIED").count(), 4);
    send(
        "DELETE",
        &format!("{collection}?labelSelector=name%3Db"),
        empty,
    )
    .await;
    let left = send("GET", collection, empty).await;
    assert_eq!(left["items"][0]["metadata"]["name"], "c");
}

#[tokio::test]
async fn storage_version_migrations() {
    let spec = json!({"resource": {"resource": "secrets"}});
    supports_crud(
        "/apis/storagemigration.k8s.io/v1/storageversionmigrations",
        spec,
        "Status",
    )
    .await;
}

#[tokio::test]
async fn device_taint_rules() {
    let spec = json!({"taint": {"key": "k", "effect": "None"}});
    supports_crud(
        "/apis/resource.k8s.io/v1/devicetaintrules",
        spec,
        "DeviceTaintRule",
    )
    .await;
}
