//! Objects that cannot be decoded are errors, never absent, and affect only the requests that cover them.

use std::sync::Arc;

use apiserver_access::authorization::Wanted;
use apiserver_protocol::user::{NODES, User};
use apiserver_storage::Object;
use apiserver_storage::collection::Update;
use bytes::Bytes;
use http::Request;
use raft_store::pb::etcdserverpb::DeleteRangeRequest;
use tokio::time::Instant;
use tower::Service;

use super::{call, whole};
use crate::controllers::service_repair;
use crate::testing::{PATIENCE, Server};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const BAD: &str = "/registry/configmaps/default/bad";
const POD: &str =
    r#"{"metadata":{"name":"p"},"spec":{"nodeName":"n","containers":[{"name":"c","image":"i"}]}}"#;

/// Overwrites a key of the store with a value that is no object.
async fn damage(server: &Server, key: &str) {
    put(server, key, "garbage").await;
}

async fn put(server: &Server, key: &str, value: &'static str) {
    server.put_raw(key, value).await;
    catch_up(server).await;
}

async fn remove(server: &Server, key: &str) {
    let delete = DeleteRangeRequest {
        key: key.to_string().into(),
        ..DeleteRangeRequest::default()
    };
    let store = server.store();
    store.delete_range(delete, Bytes::new()).await.unwrap();
    catch_up(server).await;
}

async fn catch_up(server: &Server) {
    let cache = &server.api.storage.cache;
    cache.catch_up(Instant::now() + PATIENCE).await.unwrap();
}

/// Creates a ConfigMap and returns its resourceVersion.
async fn create(server: &Server, name: &str) -> String {
    let body = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
    let created = server.create(MAPS, &body).await.ok();
    api::metadata::text(&created, "resourceVersion").to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_cover_the_object_fail_and_others_do_not() {
    let first = Server::start().await;
    for name in ["a", "b", "bad"] {
        create(&first, name).await;
    }
    damage(&first, BAD).await;
    // One server sees the damage as a change, the other finds it at start.
    let second = first.another("two").await;
    let bad = format!("{MAPS}/bad");
    for server in [&first, &second] {
        for (method, path, body) in [
            ("GET", bad.clone(), ""),
            ("GET", format!("{bad}?resourceVersion=0"), ""),
            ("GET", MAPS.to_string(), ""),
            ("GET", "/api/v1/configmaps".to_string(), ""),
            ("GET", format!("{MAPS}?labelSelector=a"), ""),
            ("GET", format!("{MAPS}?fieldSelector=metadata.name=bad"), ""),
            ("GET", format!("{MAPS}?watch=1"), ""),
            ("PUT", bad.clone(), r#"{"metadata":{"name":"bad"}}"#),
            ("PATCH", bad.clone(), "{}"),
            ("DELETE", bad.clone(), ""),
        ] {
            let answer = server.ask(method, &path, body).await;
            let (code, message) = answer.refusal();
            assert_eq!(code, 500, "{method} {path}: {message}");
            assert!(message.contains("cannot be decoded"), "{message}");
        }
        assert_eq!(server.ask("DELETE", MAPS, "").await.code, 500);
        for path in [
            format!("{MAPS}/a"),
            format!("{MAPS}?limit=1"),
            format!("{MAPS}?fieldSelector=metadata.name!=bad"),
            "/api/v1/namespaces/kube-system/configmaps".to_string(),
        ] {
            server.ask("GET", &path, "").await.ok();
        }
    }
    remove(&first, BAD).await;
    assert_eq!(first.ask("GET", &bad, "").await.code, 404);
    second.ask("GET", MAPS, "").await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_ends_at_an_unreadable_change_and_reports_no_deletion() {
    let server = Server::start().await;
    let version = create(&server, "bad").await;
    let from = format!("{MAPS}?watch=1&resourceVersion={version}");
    let open = server.watch(&from).await;
    create(&server, "before").await;
    damage(&server, BAD).await;
    create(&server, "later").await;
    let text = String::from_utf8(whole(open).await.to_vec()).unwrap();
    let events: Vec<&str> = text.lines().collect();
    assert_eq!(events.len(), 2, "{text}");
    assert!(events[0].contains(r#""name":"before""#), "{text}");
    assert!(events[1].contains(r#""code":500"#), "{text}");

    let other = format!("{from}&fieldSelector=metadata.name=later");
    server.watch_until(&other, r#""name":"later""#).await;
    remove(&server, BAD).await;
    server.watch_until(&from, r#""code":410"#).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn authorizers_fail_instead_of_denying() {
    let first = Server::start().await;
    let modes = vec![Wanted::Node, Wanted::Rbac];
    let server = first.another_with("two", |parts| parts.authorization = modes);
    let server = server.await;
    let code = async |user: &User, path: &str| {
        let answer = call(&server, user.clone(), Request::get(path), "").await;
        answer.status()
    };
    let (anna, node) = (User::new("anna", &[]), User::new("system:node:n", &[NODES]));
    let secret = "/api/v1/namespaces/kube-public/secrets/s";
    assert_eq!(code(&anna, MAPS).await, 403);
    assert_eq!(code(&node, secret).await, 403);
    damage(&server, "/registry/rolebindings/default/b").await;
    damage(&server, "/registry/pods/kube-public/p").await;
    assert_eq!(code(&anna, MAPS).await, 500);
    assert_eq!(code(&anna, secret).await, 403);
    assert_eq!(code(&node, secret).await, 500);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admission_fails_instead_of_skipping_an_object() {
    let server = Server::start().await;
    server.namespace("n").await;
    let pods = "/api/v1/namespaces/n/pods?dryRun=All";
    for key in [
        "/registry/limitranges/n/r",
        "/registry/resourcequotas/n/q",
        "/registry/priorityclasses/c",
        "/registry/serviceaccounts/n/default",
        "/registry/namespaces/n",
    ] {
        damage(&server, key).await;
        let answer = server.create(pods, POD).await;
        let (code, message) = answer.refusal();
        assert!(code == 500 && message.contains(key), "{key}: {message}");
        remove(&server, key).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_starts_although_built_in_objects_are_unreadable() {
    let first = Server::start().await;
    for key in [
        "/registry/namespaces/default",
        "/registry/namespaces/kube-system",
        "/registry/clusterroles/view",
        "/registry/priorityclasses/system-node-critical",
        "/registry/flowschemas/catch-all",
    ] {
        damage(&first, key).await;
    }
    let second = first.another("two").await;
    second.namespace("n").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_outlasts_the_objects_of_an_unreadable_definition() {
    let server = Server::start().await;
    let thing =
        r#"{"kind":"Thing","apiVersion":"a.io/v1","metadata":{"name":"t","namespace":"full"}}"#;
    put(&server, "/registry/a.io/things/full/t", thing).await;
    let definition = "/registry/apiextensions.k8s.io/customresourcedefinitions/things.a.io";
    damage(&server, definition).await;
    for (name, want) in [("full", 500), ("empty", 200)] {
        server.namespace(name).await;
        let path = format!("/api/v1/namespaces/{name}");
        server.ask("DELETE", &path, "").await.ok();
        let body = format!(r#"{{"metadata":{{"name":"{name}"}},"spec":{{"finalizers":[]}}}}"#);
        let finalized = server.ask("PUT", &format!("{path}/finalize"), &body).await;
        assert_eq!(finalized.code, want, "{}", finalized.doc);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_disruption_budget_blocks_evictions() {
    let server = Server::start().await;
    server.namespace("n").await;
    let pods = "/api/v1/namespaces/n/pods";
    server.create(pods, POD).await.ok();
    let running = r#"{"status":{"phase":"Running"}}"#;
    let status = format!("{pods}/p/status");
    server.ask("PATCH", &status, running).await.ok();
    damage(&server, "/registry/poddisruptionbudgets/n/b").await;
    let eviction = format!("{pods}/p/eviction");
    let refused = server.create(&eviction, r#"{"metadata":{"name":"p"}}"#);
    assert_eq!(refused.await.code, 500);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_service_keeps_its_node_port() {
    let server = Server::start().await;
    let service = r#"{"metadata":{"name":"s"},"spec":{"type":"NodePort","ports":[{"port":80,"nodePort":30001}]}}"#;
    let services = "/api/v1/namespaces/default/services";
    server.create(services, service).await.ok();
    damage(&server, "/registry/services/specs/default/s").await;
    service_repair::look(&server.api).await.unwrap_err();
    let writer = &server.api.storage.writer;
    let held = writer.read("/trireme/nodeports/30001", Instant::now() + PATIENCE);
    assert!(held.await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cache_is_refilled_when_the_data_of_the_member_is_replaced() {
    let first = Server::start().await;
    let (server, store) = first.another_with_losses("two").await;
    let revision = create(&server, "real").await.parse().unwrap();
    catch_up(&server).await;
    // An object that only the member's wrong data had.
    let row = server.api.registry.get("", "v1", "configmaps").unwrap();
    let json = r#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"phantom"}}"#;
    row.stored.as_ref().unwrap().collection.apply([Update {
        revision,
        key: "default/phantom",
        now: Some(Arc::new(Object::new(revision, json))),
    }]);
    let phantom = format!("{MAPS}/phantom");
    server.ask("GET", &phantom, "").await.ok();
    let open = server.watch(&format!("{MAPS}?watch=1")).await;

    store.quarantine(true);
    let text = String::from_utf8(whole(open).await.to_vec()).unwrap();
    assert!(text.contains(r#""code":410"#), "{text}");
    store.quarantine(false);
    assert_eq!(server.ask("GET", &phantom, "").await.code, 404);
    server.ask("GET", &format!("{MAPS}/real"), "").await.ok();
}

#[tokio::test]
async fn a_cache_that_is_still_at_an_old_revision_is_not_used_for_authorization() {
    let first = Server::start().await;
    let (server, store) = first.another_cut_off("two");
    let user = User::new("nobody", &[]);
    let code = async || {
        let answer = call(&server, user.clone(), Request::get(MAPS), "").await;
        answer.status()
    };
    assert_eq!(code().await, 503);
    store.cut_off(false);
    assert_eq!(code().await, 403);
}

#[tokio::test]
async fn a_server_that_starts_without_a_quorum_reveals_only_its_liveness() {
    let first = Server::start().await;
    let (server, store) = first.another_cut_off("two");
    let status = async |path: &str| {
        let request = Request::get(path).body(String::new()).unwrap();
        let Ok(response) = server.service(User::new("nobody", &[])).call(request).await;
        response.status().as_u16()
    };
    for (path, code) in [("/livez", 200), ("/readyz", 503), ("/metrics", 503)] {
        assert_eq!(status(path).await, code, "{path}");
    }
    store.cut_off(false);
    for path in [MAPS, "/metrics"] {
        assert_eq!(status(path).await, 403, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsafe_deletion_removes_only_unreadable_objects() {
    let first = Server::start_at(api::minor::Minor::V1_36).await;
    let options = r#"{"ignoreStoreReadErrorWithClusterBreakingPotential":true}"#;
    let bad = format!("{MAPS}/bad");
    create(&first, "good").await;
    damage(&first, BAD).await;
    assert_eq!(first.ask("DELETE", &bad, options).await.code, 500);
    first.finalize().await;
    let server = first.another_with("two", |parts| parts.authorization = vec![Wanted::Rbac]);
    let server = server.await;
    let anna = User::new("anna", &[]);
    let denied = server.ask_as(&anna, "DELETE", &bad, options).await;
    let (code, message) = denied.refusal();
    assert!(
        code == 403 && message.contains("unsafe-delete-ignore-read-errors"),
        "{message}"
    );
    for (path, more, code) in [
        ("/good", "", 409),
        ("/absent", "", 404),
        ("", "", 422),
        ("/bad", r#""preconditions":{"uid":"x"},"#, 422),
        ("/bad", r#""dryRun":["All"],"#, 200),
    ] {
        let body = options.replace('{', &format!("{{{more}"));
        let answer = server.ask("DELETE", &format!("{MAPS}{path}"), &body).await;
        assert_eq!(answer.code, code, "{path} {more}: {}", answer.doc);
    }
    assert_eq!(server.ask("GET", MAPS, "").await.code, 500);
    // This one blocks all admitted writes.
    damage(&server, "/registry/validatingadmissionpolicies/p").await;
    let policy = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies/p";
    for path in [&*bad, policy] {
        server.ask("DELETE", path, options).await.ok();
    }
    catch_up(&server).await;
    create(&server, "bad").await;
    server.ask("GET", &format!("{MAPS}/good"), "").await.ok();
}
