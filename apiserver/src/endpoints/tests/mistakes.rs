//! Requests that make no sense, and what a stock server (1.34) says to them, word for word.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use http::Request;
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use tower::Service;

use crate::controllers::bootstrap;
use crate::testing::Server;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Method or kind of patch, the rest of the path, the body, code and message.
const MISTAKES: &[(&str, &str, &str, u16, &str)] = &[
    (
        "GET",
        "?limit=x",
        "",
        400,
        r#"strconv.ParseInt: parsing "x": invalid syntax"#,
    ),
    (
        "GET",
        "?timeout=x",
        "",
        400,
        r#"invalid timeout specified in the request URL - time: invalid duration "x""#,
    ),
    (
        "GET",
        "/..",
        "",
        400,
        r#"Name parameter invalid: "..": may not be '..'"#,
    ),
    (
        "GET",
        "?watch=1&timeoutSeconds=1.5",
        "",
        400,
        r#"strconv.ParseInt: parsing "1.5": invalid syntax"#,
    ),
    (
        "GET",
        "?resourceVersion=x",
        "",
        400,
        r#"invalid resource version: resourceVersion: Invalid value: "x": strconv.ParseUint: parsing "x": invalid syntax"#,
    ),
    (
        "GET",
        "?continue=bad",
        "",
        400,
        "invalid continue token: continue key is not valid: invalid character 'm' looking for beginning of value",
    ),
    (
        "GET",
        "?sendInitialEvents=true",
        "",
        422,
        r#"ListOptions.meta.k8s.io "" is invalid: sendInitialEvents: Forbidden: sendInitialEvents is forbidden for list"#,
    ),
    (
        "GET",
        "?resourceVersion=5&resourceVersionMatch=No",
        "",
        422,
        r#"ListOptions.meta.k8s.io "" is invalid: resourceVersionMatch: Unsupported value: "No": supported values: "Exact", "NotOlderThan", """#,
    ),
    (
        "DELETE",
        "/a?gracePeriodSeconds=x",
        "",
        400,
        r#"strconv.ParseInt: parsing "x": invalid syntax"#,
    ),
    (
        "merge",
        "/a?force=true",
        "{}",
        422,
        r#"PatchOptions.meta.k8s.io "" is invalid: force: Forbidden: may not be specified for non-apply patch"#,
    ),
    (
        "merge",
        "/a",
        "[1]",
        400,
        "error decoding patch: json: cannot unmarshal array into Go value of type map[string]interface {}",
    ),
    (
        "merge",
        "/a",
        "x",
        400,
        "error decoding patch: invalid character 'x' looking for beginning of value",
    ),
    ("merge", "/a", "null", 400, "Invalid JSON Patch"),
    (
        "merge",
        "/a",
        r#"{"metadata":{"uid":"b"}}"#,
        422,
        r#"ConfigMap "a" is invalid: metadata.uid: Invalid value: "b": field is immutable"#,
    ),
    (
        "json",
        "/a",
        "{}",
        400,
        "error decoding patch: json: cannot unmarshal object into Go value of type []handlers.jsonPatchOp",
    ),
    (
        "json",
        "/a",
        "[1]",
        400,
        "error decoding patch: json: cannot unmarshal number into Go value of type handlers.jsonPatchOp",
    ),
    (
        "json",
        "/a",
        r#"[{"op":"test","path":"/kind","value":"a"}]"#,
        422,
        "the server rejected our request due to an error in our request",
    ),
    (
        "strategic-merge",
        "/a",
        "[1]",
        400,
        "json: cannot unmarshal array into Go value of type map[string]interface {}",
    ),
    (
        "POST",
        "",
        "",
        400,
        "the object provided is unrecognized (must be of type ConfigMap): couldn't get version/kind; json parse error: unexpected end of JSON input (<empty>)",
    ),
    (
        "POST",
        "",
        "[]",
        400,
        r#"the object provided is unrecognized (must be of type ConfigMap): couldn't get version/kind; json parse error: json: cannot unmarshal array into Go value of type struct { APIVersion string "json:\"apiVersion,omitempty\""; Kind string "json:\"kind,omitempty\"" } (5b5d)"#,
    ),
    (
        "POST",
        "",
        r#"{"kind":"Secret","apiVersion":"v1"}"#,
        400,
        r#"Secret in version "v1" cannot be handled as a ConfigMap: converting (v1.Secret) to (core.ConfigMap): unknown conversion"#,
    ),
    (
        "POST",
        "",
        r#"{"apiVersion":"v2"}"#,
        400,
        r#"ConfigMap in version "v2" cannot be handled as a ConfigMap: no kind "ConfigMap" is registered for version "v2" in scheme "pkg/api/legacyscheme/scheme.go:30""#,
    ),
    (
        "POST",
        "",
        r#"{"kind":"Nothing"}"#,
        400,
        r#"Nothing in version "v1" cannot be handled as a ConfigMap: no kind "Nothing" is registered for version "v1" in scheme "pkg/api/legacyscheme/scheme.go:30""#,
    ),
    ("PUT", "/a", r#"{"data":{"a":"1"}}"#, 400, NAMELESS),
    (
        "merge",
        "/a",
        r#"{"metadata":{"name":null}}"#,
        400,
        NAMELESS,
    ),
    (
        "strategic-merge",
        "/a?fieldValidation=Strict",
        r#"{"data":{"b":"1","b":"2"}}"#,
        422,
        r#" "" is invalid: patch: Invalid value: "map[data:map[b:2]]": strict decoding error: duplicate field "data.b""#,
    ),
    (
        "apply",
        "/a?fieldManager=m",
        "apiVersion: v1",
        400,
        "invalid object type: /v1, Kind=",
    ),
    (
        "apply",
        "/a?fieldManager=m",
        "[1]",
        400,
        "error decoding YAML: error unmarshaling JSON: while decoding JSON: json: cannot unmarshal array into Go value of type map[string]interface {}",
    ),
    (
        "apply",
        "/a?fieldManager=m&fieldValidation=Strict",
        "{apiVersion: v1, kind: ConfigMap, data: {b: x, b: y}}",
        400,
        "error strict decoding YAML: error converting YAML to JSON: yaml: unmarshal errors:\n  line 1: key \"b\" already set in map",
    ),
    (
        "apply",
        "/b?fieldManager=m",
        "{apiVersion: v1, kind: ConfigMap}",
        400,
        "the name of the object (b based on URL) was undeterminable: name must be provided",
    ),
];

const NAMELESS: &str =
    "the name of the object (a based on URL) was undeterminable: name must be provided";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_are_told_in_upstreams_words() {
    let server = Server::start().await;
    server
        .create(MAPS, r#"{"metadata":{"name":"a"}}"#)
        .await
        .ok();
    let mut service = server.service(bootstrap::myself());
    let mut wrong = Vec::new();
    for (method, path, body, code, message) in MISTAKES {
        let (method, content_type) = match *method {
            "GET" | "POST" | "PUT" | "DELETE" => (*method, "application/json".to_string()),
            "apply" => ("PATCH", "application/apply-patch+yaml".to_string()),
            kind => ("PATCH", format!("application/{kind}-patch+json")),
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("{MAPS}{path}"))
            .header("content-type", content_type);
        let body = Full::new(Bytes::from_static(body.as_bytes()));
        let Ok(answer) = service.call(request.body(body).unwrap()).await;
        let said = answer.status().as_u16();
        let bytes = answer.into_body().collect().await.unwrap().to_bytes();
        let doc = api::codec::json::parse(bytes.to_vec()).unwrap();
        let told = doc.root().text(&["message"]);
        if (said, told) != (*code, *message) {
            wrong.push(format!(
                "{method} {path}\nsaid   {said} {told}\nwanted {code} {message}"
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

/// A patch need not say what it changes, and cannot make something else of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn patches_leave_the_kind_alone() {
    let server = Server::start().await;
    let one = format!("{MAPS}/a");
    let body = r#"{"metadata":{"name":"a"}}"#;
    server.create(MAPS, body).await.ok();
    for (kind, patch, code) in [
        ("merge", r#"{"kind":null,"apiVersion":null}"#, 200),
        ("merge", r#"{"kind":"Secret"}"#, 422),
        ("merge", r#"{"apiVersion":"v2"}"#, 422),
        (
            "strategic-merge",
            r#"{"kind":"Secret","apiVersion":"v2"}"#,
            200,
        ),
    ] {
        let content_type = format!("application/{kind}-patch+json");
        let headers = [("content-type", &*content_type)];
        let user = bootstrap::myself();
        let answer = server.send(&user, "PATCH", &one, &headers, patch.as_bytes());
        let (parts, body) = answer.await;
        let doc = api::codec::json::parse(body.to_vec()).unwrap();
        assert_eq!(parts.status, code, "{patch}: {doc}");
        if code == 200 {
            assert_eq!(doc.root().text(&["kind"]), "ConfigMap");
        }
    }
}

/// What somebody last saw of an object that is gone does not keep them from making it anew.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_new_objects_have_no_revision() {
    const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
    let server = Server::start().await;
    let body = r#"{"metadata":{"name":"a","resourceVersion":"5"}}"#;
    let refused = server.create(LEASES, body).await;
    let why = "resourceVersion should not be set on objects to be created";
    assert_eq!(refused.refusal(), (500, why));
    let dry_run = server.create(&format!("{LEASES}?dryRun=All"), body).await;
    assert_eq!(dry_run.code, 201, "{}", dry_run.doc);
    let put = server.ask("PUT", &format!("{LEASES}/a"), body).await;
    assert_eq!(put.code, 201, "{}", put.doc);
}

/// Events are named after what they are about, whatever that is called.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn some_names_are_as_free_as_upstreams() {
    let server = Server::start().await;
    for (path, free) in [
        ("/api/v1/namespaces/default/events", 201),
        (
            "/apis/policy/v1/namespaces/default/poddisruptionbudgets",
            201,
        ),
        (MAPS, 422),
    ] {
        let answer = server.create(path, r#"{"metadata":{"name":"system:A.1"}}"#);
        let answer = answer.await;
        assert_eq!(answer.code, free, "{path}: {}", answer.doc);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owner_that_is_named_twice_is_one() {
    let server = Server::start().await;
    let owner = r#"{"apiVersion":"v1","kind":"Pod","name":"p","uid":"u"}"#;
    let body = format!(r#"{{"metadata":{{"name":"a","ownerReferences":[{owner},{owner}]}}}}"#);
    let headers = [("content-type", "application/json")];
    let user = bootstrap::myself();
    let answer = server.send(&user, "POST", MAPS, &headers, body.as_bytes());
    let (parts, body) = answer.await;
    let warning = parts.headers["warning"].to_str().unwrap();
    assert!(
        warning.contains("duplicate UID(s) observed: u"),
        "{warning}"
    );
    let doc = api::codec::json::parse(body.to_vec()).unwrap();
    let owners = doc.root().path(&["metadata", "ownerReferences"]);
    assert_eq!(owners.unwrap().len(), 1, "{doc}");
}

/// Clients that have not sent all when the answer comes may take the connection for broken.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_too_large_is_taken_all_the_same() {
    const PIECES: usize = 80;
    let server = Server::start().await;
    let taken = Arc::new(AtomicUsize::new(0));
    let counter = taken.clone();
    let pieces = stream::iter(0..PIECES).map(move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        Ok::<_, std::io::Error>(Frame::data(Bytes::from(vec![b' '; 1 << 16])))
    });
    let request = Request::post(MAPS).body(StreamBody::new(pieces)).unwrap();
    let Ok(answer) = server.service(bootstrap::myself()).call(request).await;
    assert_eq!(answer.status(), 413);
    assert_eq!(taken.load(Ordering::Relaxed), PIECES);
}
