//! Events of real requests.

use seams::{Disk, RealDisk};
use serde_json::{Value, json};

use crate::audit;
use crate::registry::myself;
use crate::testing::{Server, eventually};
use crate::user::User;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const SECRET: &str = "/api/v1/namespaces/default/secrets/db";
const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const JSON_PATCH: &str = "application/json-patch+json";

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
            json!({"metadata": {"name": "b", "labels": {"a": "sent-password!"}}}),
        ),
    ];
    for (level, shows_sent, shows_stored) in [
        ("Metadata", false, false),
        ("Request", true, false),
        ("RequestResponse", true, true),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let rule = json!({"level": level, "resources": [{"resources": ["secrets"]}], "verbs": ["create", "patch"], "omitStages": ["RequestReceived"]});
        let policy = json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [rule]});
        let config = audit::Config {
            policy: audit::policy::Policy::parse(policy.to_string().as_bytes()).unwrap(),
            log: Some(audit::log::Config {
                path: path.clone(),
                ..audit::log::Config::default()
            }),
            webhook: None,
        };
        let server = first
            .another_with(&level.to_lowercase(), |parts| parts.audit = Some(config))
            .await;
        let stranger = [(User::new("stranger", &[]), &mistakes[0])];
        let requests = mistakes.iter().map(|one| (myself(), one)).chain(stranger);
        for (user, (method, path, media, body)) in requests {
            let request = http::Request::builder()
                .method(*method)
                .uri(*path)
                .header("content-type", *media);
            let request = request.body(body.to_string()).unwrap();
            let response = tower::Service::call(&mut server.service(user), request).await;
            assert!(response.unwrap().status().as_u16() >= 400, "{body}");
        }
        let log = eventually("the requests are in the log", || async {
            let log = String::from_utf8(RealDisk.read(&path).ok()?).ok()?;
            (log.matches('\n').count() > mistakes.len()).then_some(log)
        })
        .await;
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
