//! Events of real requests.

use std::path::Path;

use apiserver::registry::myself;
use apiserver::testing::webhooks::{Backend, Reply, VALIDATING, configure};
use apiserver::testing::{Server, eventually, until};
use apiserver_protocol::user::User;
use seams::{Disk, RealDisk};
use serde_json::{Value, json};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const SECRET: &str = "/api/v1/namespaces/default/secrets/db";
const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const JSON_PATCH: &str = "application/json-patch+json";

/// Another server, which records the requests for Secrets and Widgets.
async fn audited(first: &Server, level: &str, path: &Path) -> Server {
    let resources = json!([{"resources": ["secrets"]}, {"group": "example.com"}]);
    let rule = json!({"level": level, "resources": resources, "verbs": ["create", "patch", "get"], "omitStages": ["RequestReceived"]});
    first
        .another_with_audit(&level.to_lowercase(), &rule, path)
        .await
}

/// Returns the response's code.
async fn send(
    server: &Server,
    user: User,
    method: &str,
    path: &str,
    media: &str,
    body: &Value,
) -> u16 {
    let request = http::Request::builder().method(method).uri(path);
    let request = request.header("content-type", media).body(body.to_string());
    let response = tower::Service::call(&mut server.service(user), request.unwrap()).await;
    response.unwrap().status().as_u16()
}

async fn read_log(path: &Path, events: usize) -> String {
    eventually("the requests are in the log", || async {
        let log = String::from_utf8(RealDisk.read(path).ok()?).ok()?;
        (log.matches('\n').count() >= events).then_some(log)
    })
    .await
}

#[tokio::test]
async fn errors_quote_no_more_than_the_level_records() {
    let first = Server::start().await;
    let stored = "c3RvcmVkLXBhc3N3b3Jk";
    let secret = json!({"metadata": {"name": "db"}, "data": {"password": stored}});
    first.create(SECRETS, &secret.to_string()).await.ok();
    let mistakes = [
        (
            "PATCH",
            SECRET,
            MERGE,
            json!({"data": {"other": "sent-password"}}),
        ),
        (
            "PATCH",
            SECRET,
            JSON_PATCH,
            json!([{"op": "add", "path": "/type", "value": 1}]),
        ),
        (
            "PATCH",
            SECRET,
            STRATEGIC,
            json!({"stringData": {"a": "sent-password", "b": 1}}),
        ),
        (
            "PATCH",
            SECRET,
            STRATEGIC,
            json!({"data": {"$patch": "x", "a": "sent-password"}}),
        ),
        (
            "POST",
            SECRETS,
            "application/json",
            json!({"metadata": {"name": "b", "labels": {"a": "sent-password!"}}, "stringData": {"a=sent-password": ""}}),
        ),
    ];
    for (level, shows_sent, shows_stored) in [
        ("Metadata", false, false),
        ("Request", true, false),
        ("RequestResponse", true, true),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let server = audited(&first, level, &path).await;
        let stranger = [(User::new("stranger", &[]), &mistakes[0])];
        let requests = mistakes.iter().map(|one| (myself(), one)).chain(stranger);
        for (user, (method, path, media, body)) in requests {
            assert!(
                send(&server, user, method, path, media, body).await >= 400,
                "{body}"
            );
        }
        let log = read_log(&path, mistakes.len() + 1).await;
        assert_eq!(log.contains("sent-password"), shows_sent, "{log}");
        assert_eq!(log.contains(stored), shows_stored, "{log}");
        let statuses = Vec::from_iter(
            log.lines()
                .map(|line| serde_json::from_str::<Value>(line).unwrap()["responseStatus"].take()),
        );
        assert_eq!(statuses[0]["reason"], "Invalid");
        assert_eq!(
            statuses[4]["details"]["causes"][0]["field"],
            "metadata.labels"
        );
        let denial = statuses[5]["message"].as_str().unwrap();
        assert!(denial.contains("cannot patch"), "{denial}");
    }
}

#[tokio::test]
async fn webhooks_quote_no_more_than_the_level_records() {
    let backend = Backend::start(|_, request| {
        let message = request.to_string();
        let denial = json!({"code": 409, "message": message});
        Reply::Response(match request["objects"].is_array() {
            true => json!({"result": {"status": "Failed", "message": message}}),
            false => json!({"allowed": false, "status": denial}),
        })
    });
    let (backend, first) = (backend.await, Server::start().await);
    let webhook = backend.webhook("deny", "secrets", &json!({}));
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let versions = ["v1", "v2"].map(
        |name| json!({"name": name, "served": true, "storage": name == "v1", "schema": schema}),
    );
    let crd = json!({"metadata": {"name": "widgets.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "names": {"plural": "widgets", "kind": "Widget"}, "versions": versions,
        "conversion": {"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": webhook["clientConfig"]}},
    }});
    let crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    first.create(crds, &crd.to_string()).await.ok();
    let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}, "key": "stored-password"});
    let (widgets, widget) = ("/apis/example.com/v1/widgets", widget.to_string());
    let is_created = || async { first.create(widgets, &widget).await.code == 201 };
    until("the Widget is created", is_created).await;
    configure(&first, VALIDATING, &[webhook]).await;

    let secret = json!({"metadata": {"name": "db", "annotations": {"key": "sent-password"}}});
    for (level, shows_objects) in [("Metadata", false), ("RequestResponse", true)] {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("audit.log");
        let server = audited(&first, level, &log).await;
        for (method, path, code) in [
            ("POST", SECRETS, 409),
            ("GET", "/apis/example.com/v2/widgets/w", 500),
        ] {
            assert_eq!(
                send(&server, myself(), method, path, "application/json", &secret).await,
                code
            );
        }
        let log = read_log(&log, 2).await;
        for text in ["sent-password", "stored-password"] {
            assert_eq!(log.contains(text), shows_objects, "{log}");
        }
    }
}
