//! What lists and watches are asked for. Which state they show is told by `storage_suite`.

use api::doc::{Doc, Node};

use crate::testing::Server;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn names(list: &Doc) -> Vec<String> {
    let items = list.root().get("items").unwrap();
    let name = |item: Node<'_>| item.text(&["metadata", "name"]).to_string();
    items.children().map(name).collect()
}

/// The two APIs of events name a field of the same object differently.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn selectors_of_every_version_find_what_is_stored() {
    const CORE: &str = "/api/v1/namespaces/default/events";
    const EVENTS: &str = "/apis/events.k8s.io/v1/namespaces/default/events";
    let server = Server::start().await;
    for (name, asked) in [
        ("a", [(EVENTS, "reportingController"), (CORE, "source")]),
        (
            "b",
            [
                (CORE, "reportingComponent"),
                (EVENTS, "reportingController"),
            ],
        ),
    ] {
        let body = format!(
            r#"{{"metadata":{{"name":"{name}"}},"eventTime":"2026-01-01T00:00:00.000000Z","action":"Do","reason":"R",
            "type":"Normal","reportingController":"by-{name}","reportingInstance":"i","regarding":{{"namespace":"default"}}}}"#
        );
        server.create(EVENTS, &body).await.ok();
        for (path, field) in asked {
            let path = format!("{path}?fieldSelector={field}%3Dby-{name}");
            let found = server.ask("GET", &path, "").await.ok();
            assert_eq!(names(&found), [name], "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parameters_that_make_no_sense_are_refused() {
    let server = Server::start().await;
    for (query, code, want) in [
        (
            "resourceVersion=x",
            400,
            "strconv.ParseUint: parsing \"x\": invalid syntax",
        ),
        (
            "resourceVersionMatch=Exact",
            422,
            "resourceVersionMatch is forbidden unless resourceVersion is provided",
        ),
        (
            "resourceVersion=0&resourceVersionMatch=Exact",
            422,
            "is forbidden for resourceVersion \"0\"",
        ),
        (
            "resourceVersion=1&resourceVersionMatch=No",
            422,
            "supported values: \"Exact\", \"NotOlderThan\"",
        ),
        ("continue=nonsense", 400, "continue key is not valid"),
        ("labelSelector=a+in+(", 400, "unable to parse requirement"),
        (
            "fieldSelector=spec.x%3D1",
            400,
            "is not a known field selector",
        ),
        (
            "watch=1&sendInitialEvents=true",
            422,
            "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
        ),
    ] {
        let answer = server.ask("GET", &format!("{MAPS}?{query}"), "").await;
        let (found, message) = answer.refusal();
        assert_eq!(found, code, "{query}: {message}");
        assert!(message.contains(want), "{query}: {message}");
    }
    let sets = "/apis/apps/v1/replicasets?fieldSelector=status.replicas%3D0";
    let answer = server.ask("GET", sets, "").await;
    let (_, message) = answer.refusal();
    assert!(
        message.contains("is not a known field selector"),
        "{message}"
    );
    let answer = server
        .ask("GET", &format!("{MAPS}?resourceVersion=99999999"), "")
        .await;
    let (code, message) = answer.refusal();
    assert!(
        code == 504 && message.contains("Too large resource version: 99999999"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_of_any_version_has_no_pages() {
    let server = Server::start().await;
    for name in ["a", "b"] {
        let body = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
        server.create(MAPS, &body).await.ok();
    }
    for (query, want) in [("", &["a"][..]), ("0", &["a", "b"])] {
        let path = format!("{MAPS}?limit=1&resourceVersion={query}");
        assert_eq!(names(&server.ask("GET", &path, "").await.ok()), want);
    }
}
