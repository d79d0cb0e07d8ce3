//! Quotas on a whole server, with many writers at once.

use std::collections::HashSet;
use std::sync::Arc;

use api::metadata::text;
use apiserver::testing::{Answer, Lossy, OneMember, PATIENCE, Server};
use apiserver_strategies::validation::At;
use futures::future::join_all;
use tokio::time::{Instant, timeout};

/// A quota as its controller leaves it: limits and what is used now, all in its status.
async fn quota(server: &Server, name: &str, spec: &str, used: &str) {
    let path = "/api/v1/namespaces/a/resourcequotas";
    let body = format!(r#"{{"metadata":{{"name":"{name}"}},"spec":{spec}}}"#);
    server.create(path, &body).await.ok();
    let spec = api::doc::Doc::literal(spec);
    let hard = spec.root().get("hard").unwrap();
    let status = format!(r#"{{"status":{{"hard":{hard},"used":{used}}}}}"#);
    server
        .ask("PATCH", &format!("{path}/{name}/status"), &status)
        .await
        .ok();
}

async fn used(server: &Server, name: &str) -> String {
    let path = format!("/api/v1/namespaces/a/resourcequotas/{name}");
    let doc = server.ask("GET", &path, "").await.ok();
    At::root(&doc)
        .path(&["status", "used"])
        .node()
        .unwrap()
        .to_string()
}

fn pod(name: &str, resources: &str) -> String {
    format!(
        r#"{{"metadata":{{"name":"{name}"}},"spec":{{"containers":[{{"name":"c","image":"i","resources":{resources}}}]}}}}"#
    )
}

const PODS: &str = "/api/v1/namespaces/a/pods";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_uses_what_it_may() {
    let server = Server::start().await;
    server.namespace("a").await;
    let spec = r#"{"hard":{"pods":"1","requests.cpu":"1"}}"#;
    quota(&server, "q", spec, r#"{"pods":"0","requests.cpu":"0"}"#).await;
    let refused = server.create(PODS, &pod("p", "{}")).await;
    let want = "pods \"p\" is forbidden: failed quota: q: must specify requests.cpu for: c";
    assert_eq!(refused.refusal(), (403, want));
    let small = r#"{"requests":{"cpu":"300m"}}"#;
    server
        .create(&format!("{PODS}?dryRun=All"), &pod("p", small))
        .await
        .ok();
    assert_eq!(
        used(&server, "q").await,
        r#"{"pods":"0","requests.cpu":"0"}"#
    );
    server.create(PODS, &pod("p", small)).await.ok();
    assert_eq!(
        used(&server, "q").await,
        r#"{"pods":"1","requests.cpu":"300m"}"#
    );
    let refused = server.create(PODS, &pod("p2", small)).await;
    let want = "pods \"p2\" is forbidden: exceeded quota: q, requested: pods=1, used: pods=1, limited: \
                pods=1";
    assert_eq!(refused.refusal(), (403, want));
    let again = server.create(PODS, &pod("p", small)).await;
    assert!(matches!(again.code, 403 | 409), "{}", again.doc);
    assert_eq!(
        used(&server, "q").await,
        r#"{"pods":"1","requests.cpu":"300m"}"#
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_is_counted_as_its_quotas_say() {
    let server = Server::start().await;
    server.namespace("a").await;
    let spec = r#"{"hard":{"count/deployments.apps":"1","secrets":"1","services.nodeports":"1",
        "gold.storageclass.storage.k8s.io/requests.storage":"5Gi"}}"#;
    let zero = r#"{"count/deployments.apps":"0","secrets":"0","services.nodeports":"0",
        "gold.storageclass.storage.k8s.io/requests.storage":"0"}"#;
    quota(&server, "q", spec, zero).await;
    quota(
        &server,
        "best",
        r#"{"hard":{"pods":"1"},"scopes":["BestEffort"]}"#,
        r#"{"pods":"0"}"#,
    )
    .await;
    let of = |name: &str| format!("/api/v1/namespaces/a/{name}");
    let secret = |name: &str| format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
    server.create(&of("secrets"), &secret("a")).await.ok();
    let refused = server.create(&of("secrets"), &secret("b")).await;
    let want = "secrets \"b\" is forbidden: exceeded quota: q, requested: secrets=1, used: secrets=1, \
                limited: secrets=1";
    assert_eq!(refused.refusal(), (403, want));
    let claim = r#"{"metadata":{"name":"c"},"spec":{"storageClassName":"gold","accessModes":["ReadWriteOnce"],
        "resources":{"requests":{"storage":"9Gi"}}}}"#;
    let refused = server.create(&of("persistentvolumeclaims"), claim).await;
    let want = "persistentvolumeclaims \"c\" is forbidden: exceeded quota: q, requested: \
        gold.storageclass.storage.k8s.io/requests.storage=9Gi, used: \
        gold.storageclass.storage.k8s.io/requests.storage=0, limited: \
        gold.storageclass.storage.k8s.io/requests.storage=5Gi";
    assert_eq!(refused.refusal(), (403, want));
    server.create(PODS, &pod("best", "{}")).await.ok();
    server
        .create(PODS, &pod("other", r#"{"requests":{"cpu":"1"}}"#))
        .await
        .ok();
    assert_eq!(used(&server, "best").await, r#"{"pods":"1"}"#);
}

const MAPS: &str = "/api/v1/namespaces/a/configmaps";
const LEDGER: &str = "/trireme/quota-ledgers/a/q/";

/// Creates the namespace, and the quota `q` for so many ConfigMaps.
async fn limit_maps(server: &Server, most: usize) {
    server.namespace("a").await;
    let spec = format!(r#"{{"hard":{{"configmaps":"{most}"}}}}"#);
    quota(server, "q", &spec, r#"{"configmaps":"0"}"#).await;
}

async fn create_map(server: &Server) -> Answer {
    let body = r#"{"metadata":{"generateName":"m"}}"#;
    server.create(MAPS, body).await
}

/// Whether a create succeeded. Only the quota may have rejected it.
fn is_admitted(answer: &Answer) -> bool {
    let message = answer.doc.root().text(&["message"]);
    let is_expected = answer.code == 201 || message.contains("exceeded quota: q");
    assert!(is_expected, "{message}");
    answer.code == 201
}

async fn ledger_keys(server: &Server) -> usize {
    let writer = &server.api.storage.writer;
    let keys = writer.list(LEDGER, Instant::now() + PATIENCE).await;
    keys.unwrap().len()
}

/// Leaves a pending charge of one ConfigMap, as a server that crashes before its flush does.
async fn leave_pending(server: &Server) {
    let key = format!("{LEDGER}pending/configmaps=1");
    server.put_raw(&key, "").await;
}

/// Sends 90 creates at once through three servers, against a quota of 70.
async fn race_to_the_limit(one: &Server) {
    limit_maps(one, 70).await;
    let (two, three) = (one.another("two").await, one.another("three").await);
    let servers = [one, &two, &three].into_iter().cycle();
    let answers = join_all(servers.take(90).map(create_map)).await;
    let created = answers.iter().filter(|answer| is_admitted(answer));
    let revisions = created.map(|answer| text(&answer.doc, "resourceVersion"));
    assert_eq!(revisions.collect::<HashSet<_>>().len(), 70);
    assert_eq!(used(one, "q").await, r#"{"configmaps":"70"}"#);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_creates_fill_a_quota_exactly() {
    let server = Server::start().await;
    race_to_the_limit(&server).await;
    assert_eq!(ledger_keys(&server).await, 1, "only the head stays");
    let path = "/api/v1/namespaces/a/resourcequotas/q";
    server.ask("DELETE", path, "").await.ok();
    assert_eq!(ledger_keys(&server).await, 0);
}

/// Masters of 0.3.0 read and compare only the quota itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn before_finalize_every_charge_is_in_the_status() {
    let one = OneMember::start().await;
    let store = Lossy::with_newest_level(Arc::new(one.member.clone()), 4);
    let server = Server::over(Arc::new(store), "one", one).await;
    race_to_the_limit(&server).await;
    assert_eq!(ledger_keys(&server).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_pods_of_mixed_sizes_leave_no_room_that_a_rejected_one_fits() {
    let one = Server::start().await;
    one.namespace("a").await;
    let spec = r#"{"hard":{"requests.cpu":"200"}}"#;
    quota(&one, "q", spec, r#"{"requests.cpu":"0"}"#).await;
    let (two, three) = (one.another("two").await, one.another("three").await);
    let servers = [&one, &two, &three];
    let creates = (0..100).map(async |at: usize| {
        let cpu = [1, 2, 1, 7, 1, 3, 40][at % 7];
        let resources = format!(r#"{{"requests":{{"cpu":"{cpu}"}}}}"#);
        let body = pod(&format!("p{at}"), &resources);
        (is_admitted(&servers[at % 3].create(PODS, &body).await), cpu)
    });
    let outcomes = join_all(creates).await;
    let (admitted, rejected): (Vec<_>, Vec<_>) = outcomes.iter().partition(|(is_in, _)| *is_in);
    let total: i32 = admitted.iter().map(|(_, cpu)| cpu).sum();
    assert!(total <= 200, "{total}");
    assert!(rejected.iter().all(|(_, cpu)| total + cpu > 200), "{total}");
    let want = format!(r#"{{"requests.cpu":"{total}"}}"#);
    assert_eq!(used(&one, "q").await, want);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creates_neither_wait_for_each_other_nor_retry() {
    let one = Server::start().await;
    limit_maps(&one, 1000).await;
    let (two, store) = one.another_with_losses("two").await;
    let held = store.hold_response("/configmaps/a/");
    let others = async {
        held.wait().await;
        let servers = [&one, &two].into_iter().cycle();
        let answers = join_all(servers.take(40).map(create_map)).await;
        assert!(answers.iter().all(is_admitted));
        assert_eq!(store.failed_writes("/configmaps/a/"), 0);
        held.wait().await;
    };
    let (first, ()) = tokio::join!(create_map(&two), others);
    first.ok();
    assert_eq!(used(&one, "q").await, r#"{"configmaps":"41"}"#);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pending_charges_count_and_reach_the_status_once() {
    let server = Server::start().await;
    limit_maps(&server, 10).await;
    for _ in 0..3 {
        leave_pending(&server).await;
    }
    let (lossy, store) = server.another_with_losses("two").await;
    store.lose("/configmaps/a/");
    let named = r#"{"metadata":{"name":"m"}}"#;
    lossy.create(MAPS, named).await.ok();
    assert_eq!(lossy.create(MAPS, named).await.code, 409);
    assert_eq!(used(&server, "q").await, r#"{"configmaps":"4"}"#);

    for _ in 0..6 {
        leave_pending(&server).await;
    }
    let rejected = create_map(&server).await;
    let (code, message) = rejected.refusal();
    assert_eq!(code, 403);
    assert!(message.contains("used: configmaps=10"), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recount_conflicts_with_a_pending_charge() {
    const STATUS: &str = "/api/v1/namespaces/a/resourcequotas/q/status";
    let server = Server::start().await;
    limit_maps(&server, 10).await;
    let read = server.ask("GET", STATUS, "").await.ok();
    leave_pending(&server).await;
    let written = server.ask("PUT", STATUS, &read.to_string()).await;
    assert_eq!(written.code, 409, "{}", written.doc);
    assert_eq!(used(&server, "q").await, r#"{"configmaps":"1"}"#);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_create_that_was_planned_before_a_lower_limit_obeys_it() {
    let one = Server::start().await;
    limit_maps(&one, 1000).await;
    let (two, store) = one.another_with_losses("two").await;
    let held = store.hold_request("/configmaps/a/");
    let lower = async {
        held.wait().await;
        let path = "/api/v1/namespaces/a/resourcequotas/q/status";
        let status = r#"{"status":{"hard":{"configmaps":"0"}}}"#;
        one.ask("PATCH", path, status).await.ok();
        held.wait().await;
    };
    let (answer, ()) = tokio::join!(create_map(&two), lower);
    assert!(!is_admitted(&answer));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_unit_is_not_starved_by_creates_of_another_kind() {
    let one = Server::start().await;
    one.namespace("a").await;
    let spec = r#"{"hard":{"configmaps":"1000","secrets":"1"}}"#;
    quota(&one, "q", spec, r#"{"configmaps":"0","secrets":"0"}"#).await;
    let (two, store) = one.another_with_losses("two").await;
    let (three, other_store) = one.another_with_losses("three").await;
    let mut secret_held = store.hold_request("/secrets/a/");
    let map_held = other_store.hold_request("/configmaps/a/");
    let overtake = async {
        map_held.wait().await;
        for _ in 0..super::RETRIES_BEFORE_CLOSING {
            secret_held.wait().await;
            create_map(&one).await.ok();
            let next = store.hold_request("/secrets/a/");
            std::mem::replace(&mut secret_held, next).wait().await;
        }
        secret_held.wait().await;
        // A ConfigMap that is in flight reaches the store first, but fails. Its retry is held back.
        let retry_held = other_store.hold_request("/configmaps/a/");
        map_held.wait().await;
        let retried = timeout(PATIENCE, retry_held.wait()).await;
        retried.expect("the ConfigMap's first attempt fails");
        secret_held.wait().await;
        retry_held
    };
    let secret = async {
        let body = r#"{"metadata":{"name":"s"}}"#;
        let created = two.create("/api/v1/namespaces/a/secrets", body);
        let (created, retry_held) = tokio::join!(created, overtake);
        created.ok();
        retry_held.wait().await;
    };
    tokio::join!(create_map(&three), secret).0.ok();
    assert_eq!(store.failed_writes("/secrets/a/"), 3);
    assert_eq!(used(&one, "q").await, r#"{"configmaps":"4","secrets":"1"}"#);
}

#[test]
fn a_pod_in_a_resize_uses_the_larger_of_spec_and_status() {
    use serde_json::json;
    let resources = |cpu: &str| json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu}});
    let pods = api::quota::Kind::of("", "pods").unwrap();
    for (list, policy, [spec, allocated, actual], reason, want) in [
        ("container", "", ["1", "1", "2"], "", ["2", "2"]),
        ("container", "", ["1", "3", "2"], "", ["3", "2"]),
        ("container", "", ["4", "2", "2"], "Deferred", ["4", "4"]),
        ("container", "", ["4", "2", "2"], "Infeasible", ["2", "2"]),
        ("initContainer", "Always", ["1", "2", "2"], "", ["2", "2"]),
        ("initContainer", "", ["1", "2", "2"], "", ["1", "1"]),
    ] {
        let mut pod =
            json!({"status": {"conditions": [{"type": "PodResizePending", "reason": reason}]}});
        pod["spec"][format!("{list}s")] =
            json!([{"name": "c", "restartPolicy": policy, "resources": resources(spec)}]);
        pod["status"][format!("{list}Statuses")] = json!([{"name": "c", "allocatedResources": {"cpu": allocated}, "resources": resources(actual)}]);
        let pod = api::doc::Doc::literal(&pod.to_string());
        let used = pods.usage(At::root(&pod), std::time::UNIX_EPOCH.into());
        let found = ["requests.cpu", "limits.cpu"].map(|name| used.get(name).unwrap().to_string());
        assert_eq!(found, want, "{pod}");
    }
}
