//! Health checks of a whole server under faults.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http::Request;
use http_body_util::BodyExt;
use raft_store::member::ClockStatus;
use raft_store::pb::etcdserverpb::PutRequest;
use seams::lock;
use serde_json::json;
use tower::Service;

use crate::controllers::bootstrap::myself;
use crate::instance::LocalMember;
use crate::testing::{Server, eventually, until};

async fn get(server: &Server, path: &str) -> (u16, String) {
    let request = Request::get(path).body(String::new()).unwrap();
    let Ok(answer) = server.service(myself()).call(request).await;
    let code = answer.status().as_u16();
    let text = answer.into_body().collect().await.unwrap().to_bytes();
    (code, String::from_utf8_lossy(&text).into_owned())
}

/// The response of `/readyz?verbose` once it has a text.
async fn readiness_with(server: &Server, text: &str) -> (u16, String) {
    eventually(text, || async {
        Some(get(server, "/readyz?verbose").await).filter(|(_, page)| page.contains(text))
    })
    .await
}

/// Waits until a server sees a text in the identity Lease of `name`.
async fn published(server: &Server, name: &str, text: &str) {
    let path =
        format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/apiserver-{name}");
    until(text, || async { get(server, &path).await.1.contains(text) }).await;
}

async fn put(server: &Server, key: &'static str, value: &'static str) {
    let put = PutRequest {
        key: key.into(),
        value: value.into(),
        ..PutRequest::default()
    };
    server.store().put(put, Bytes::new()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upstreams_checks_report_states_and_liveness_needs_no_quorum() {
    let first = Server::start().await;
    let (server, store) = first.another_with_losses("two").await;
    for path in ["/healthz?verbose", "/livez?verbose", "/readyz?verbose"] {
        let (code, page) = get(&server, path).await;
        assert_eq!(code, 200, "{page}");
        for name in [
            "etcd",
            "poststarthook/crd-informer-synced",
            "autoregister-completion",
        ] {
            assert!(page.contains(&format!("[+]{name} ok\n")), "{page}");
        }
    }
    store.cut_off(true);
    store.quarantine(true);
    let (code, page) = readiness_with(&server, "[-]informer-sync failed").await;
    assert_eq!(code, 500);
    for name in ["etcd-readiness", "poststarthook/crd-informer-synced"] {
        assert!(
            page.contains(&format!("[-]{name} failed: reason withheld\n")),
            "{page}"
        );
    }
    server.api.is_bootstrapped.store(false, Ordering::Relaxed);
    assert_eq!(
        get(&server, "/healthz/autoregister-completion").await.0,
        500
    );
    assert_eq!(get(&server, "/livez").await, (200, "ok".to_string()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_all_servers_lack_is_reported_and_a_damaged_object_only_warns() {
    let server = Server::start().await;
    put(&server, "/registry/configmaps/default/bad", "garbage").await;
    let warning = "warn: objects below /registry/configmaps/ that cannot be decoded: 1;";
    assert_eq!(readiness_with(&server, warning).await.0, 200);
    put(
        &server,
        "/registry/secrets/default/hidden",
        "k8s:enc:aesgcm:v1:old:xyz",
    )
    .await;
    let failure = r#"[-]encryption-keys failed: aesgcm key "old" is missing"#;
    let other = server.another("two").await;
    for one in [&server, &other] {
        published(one, "one", "cannot decrypt").await;
        published(one, "two", "cannot decrypt").await;
        let (code, page) = readiness_with(one, failure).await;
        assert!(code == 200 && !page.contains("hidden"), "{page}");
        assert_eq!(get(one, "/readyz/encryption-keys").await.0, 500);
    }
    assert_eq!(get(&server, "/livez").await.0, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_that_panics_is_restarted_counted_and_fails_readiness() {
    let server = Server::start().await;
    let healthy = server.another("two").await;
    let duty = seams::Duty::new("faulty", "run");
    server.api.keep(duty, |_, _| async { panic!("planted") });
    let failure = "[-]tasks failed: tasks in a crash loop: faulty\n";
    let (code, page) = readiness_with(&server, "readyz check failed").await;
    assert!(code == 500 && page.contains(failure), "{page}");
    assert!(page.contains("warn: panics in the task faulty: "), "{page}");
    let (_, metrics) = get(&server, "/metrics").await;
    assert!(metrics.contains("trireme_task_failing{task=\"faulty\"} 1"));
    assert_eq!(get(&server, "/livez").await.0, 200);
    healthy.api.leave();
    let (code, page) = readiness_with(&server, "warn: staying in service").await;
    assert!(code == 200 && page.contains(failure), "{page}");
}

struct FakeMember {
    clock: Mutex<ClockStatus>,
    is_healthy: AtomicBool,
}

impl FakeMember {
    fn of(server: &Server) -> Arc<Self> {
        let member = Arc::new(Self {
            clock: Mutex::new(ClockStatus::Trusted),
            is_healthy: true.into(),
        });
        server.api.member.get_or_init(|| member.clone());
        member
    }
}

impl LocalMember for FakeMember {
    fn clock_status(&self) -> ClockStatus {
        *lock(&self.clock)
    }

    fn is_healthy(&self) -> bool {
        self.is_healthy.load(Ordering::Relaxed)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unverified_clock_issues_no_token_and_a_wrong_one_fails_readiness() {
    let server = Server::start().await;
    let (_healthy, member) = (server.another("two").await, FakeMember::of(&server));
    server.namespace("a").await;
    let path = "/api/v1/namespaces/a/serviceaccounts/default/token";
    server.create(path, r#"{"spec": {}}"#).await.ok();
    *lock(&member.clock) = ClockStatus::Unverified;
    assert_eq!(server.create(path, r#"{"spec": {}}"#).await.code, 503);
    *lock(&member.clock) = ClockStatus::Outlier(UNIX_EPOCH);
    let (_, page) = readiness_with(&server, "readyz check failed").await;
    assert!(
        page.contains("[-]clock failed: the clock differs"),
        "{page}"
    );
    assert_eq!(get(&server, "/livez").await.0, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_becomes_slow_fails_readiness_only_beside_an_unhealthy_member() {
    let first = Server::start().await;
    let (server, store) = first.another_with_losses("two").await;
    let member = FakeMember::of(&server);
    published(&server, "two", "trireme.io/faults").await;
    store.delay_progress(Duration::from_secs(60));
    assert_eq!(readiness_with(&server, "[-]etcd failed").await.0, 200);
    member.is_healthy.store(false, Ordering::Relaxed);
    assert_eq!(get(&server, "/readyz").await.0, 500);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_whose_bootstrap_fails_serves_once_no_other_does() {
    let first = Server::start().await;
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    first
        .ask("DELETE", &format!("{roles}/system:node-proxier"), "")
        .await
        .ok();
    let webhook = json!({"metadata": {"name": "down"}, "webhooks": [{"name": "down.example.com", "sideEffects": "None",
        "admissionReviewVersions": ["v1"], "clientConfig": {"service": {"namespace": "default", "name": "missing"}},
        "rules": [{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["clusterroles"]}]}]});
    let webhooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    first.create(webhooks, &webhook.to_string()).await.ok();
    let (server, store) = first.another_cut_off("two");
    store.cut_off(false);
    until("the bootstrap is stuck", || async {
        server.api.is_bootstrap_stuck.load(Ordering::Relaxed)
    })
    .await;
    readiness_with(&server, "readyz check failed").await;
    assert!(!super::has_started(&server.api));
    first.tasks.cancel();
    let (_, page) = readiness_with(&server, "readyz check passed").await;
    assert!(
        page.contains("[-]poststarthook/rbac/bootstrap-roles"),
        "{page}"
    );
    assert!(super::has_started(&server.api));
    server
        .ask("DELETE", &format!("{webhooks}/down"), "")
        .await
        .ok();
    readiness_with(&server, "[+]poststarthook/rbac/bootstrap-roles").await;
}
