//! Scales: another view of an object, with owners of its own.

use api::doc::{Doc, Node};

use crate::testing::Server;

const WEB: &str = "/apis/apps/v1/namespaces/n/deployments/web";
const DEPLOYMENT: &str = r#"{"metadata":{"name":"web"},"spec":{"replicas":2,"selector":{"matchLabels":{"a":"b"}},"template":{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"i"}]}}}}"#;

fn replicas(doc: &Doc) -> Option<i64> {
    doc.root()
        .path(&["spec", "replicas"])
        .and_then(Node::as_i64)
}

/// Managers with the subresources through which they own something.
fn owners(doc: &Doc) -> Vec<String> {
    let entries = doc.root().path(&["metadata", "managedFields"]);
    let entries = entries.into_iter().flat_map(Node::children);
    let mut owners: Vec<String> = entries
        .map(|entry| {
            format!(
                "{} {}",
                entry.text(&["manager"]),
                entry.text(&["subresource"])
            )
        })
        .collect();
    owners.sort();
    owners
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_scales_owns_the_replicas() {
    let server = Server::start().await;
    server.namespace("n").await;
    let all = "/apis/apps/v1/namespaces/n/deployments?fieldManager=maker";
    server.create(all, DEPLOYMENT).await.ok();
    let scale = server.ask("GET", &format!("{WEB}/scale"), "").await.ok();
    assert_eq!(
        (replicas(&scale), scale.root().text(&["status", "selector"])),
        (Some(2), "a=b")
    );
    let path = format!("{WEB}/scale?fieldManager=scaler");
    let scaled = server
        .ask("PATCH", &path, r#"{"spec":{"replicas":5}}"#)
        .await
        .ok();
    // Clients see no owners there, as upstream has it.
    assert_eq!((replicas(&scaled), owners(&scaled)), (Some(5), Vec::new()));
    let object = server.ask("GET", WEB, "").await.ok();
    assert_eq!(replicas(&object), Some(5));
    assert_eq!(owners(&object), ["maker ", "scaler scale"]);
    // A scale that was read before the last change is stale.
    let stale = server.ask("PUT", &path, &scale.to_string()).await;
    assert_eq!(stale.refusal().0, 409);
    let nameless = server.ask("PUT", &path, r#"{"spec":{"replicas":1}}"#).await;
    assert_eq!(nameless.refusal().0, 400);
    let wrong = server
        .ask("PATCH", &path, r#"{"spec":{"replicas":-1}}"#)
        .await;
    let (code, message) = wrong.refusal();
    let want = "Scale.autoscaling \"web\" is invalid: spec.replicas: Invalid value: -1: must be greater \
                than or equal to 0";
    assert_eq!((code, message), (422, want));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_not_stored_is_shown_in_tables_too() {
    let server = Server::start().await;
    server.namespace("n").await;
    let all = "/apis/apps/v1/namespaces/n/deployments";
    server.create(all, DEPLOYMENT).await.ok();
    let user = crate::controllers::bootstrap::myself();
    for (path, rows) in [
        (format!("{WEB}/scale"), vec![r#"["web",2,0,"#]),
        (
            "/api/v1/componentstatuses/etcd-0".to_string(),
            vec![r#"["etcd-0","Healthy","ok",""]"#],
        ),
        (
            "/api/v1/componentstatuses".to_string(),
            vec!["controller-manager", "scheduler", "etcd-0"],
        ),
        (
            "/api/v1/componentstatuses?labelSelector=a".to_string(),
            Vec::new(),
        ),
    ] {
        let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
        let (_, body) = server.send(&user, "GET", &path, &accept, b"").await;
        let table = api::codec::json::parse(body.to_vec()).unwrap();
        assert_eq!(table.root().text(&["kind"]), "Table", "{path}: {table}");
        let found = table.root().get("rows").unwrap();
        assert_eq!(found.len(), rows.len(), "{path}: {table}");
        for (row, want) in found.children().zip(rows) {
            let cells = row.get("cells").unwrap().to_string();
            assert!(cells.contains(want), "{path}: {cells}");
        }
    }
}
