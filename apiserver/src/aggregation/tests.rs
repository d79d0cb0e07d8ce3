//! Servers in front of an aggregated API server, over real TLS connections.

mod backend;

use std::convert::Infallible;

use apiserver_protocol::body::RequestBody;
use apiserver_protocol::request::Peer;
use apiserver_protocol::user::{AUTHENTICATED, MASTERS, User};
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Empty, Full};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;

use self::backend::TestBackend;
use crate::handler;
use crate::reservations::Lasting;
use crate::testing::{Server, until};

const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const THINGS: &str = "/apis/a.example/v1/namespaces/default/things";

fn peer(group: &str) -> Peer {
    Peer {
        address: ([192, 0, 2, 7], 1).into(),
        certificates: Vec::new(),
        user: Some(User::new("anna", &[group, AUTHENTICATED])),
        leave: tokio::sync::Notify::new(),
    }
}

async fn send(
    server: &Server,
    peer: &Peer,
    request: http::request::Builder,
    body: &'static str,
) -> (u16, Value) {
    let request = request
        .body(RequestBody::local(Full::new(Bytes::from(body))))
        .unwrap();
    let (head, body) = handler::handle(&server.api, peer, request)
        .await
        .into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    (
        head.status.as_u16(),
        serde_json::from_slice(&body).unwrap_or_default(),
    )
}

async fn get(server: &Server, path: &str) -> (u16, Value) {
    send(server, &peer(MASTERS), Request::get(path), "").await
}

async fn create_service(server: &Server) {
    let service = json!({"metadata": {"name": "things"}, "spec": {"type": "ExternalName", "externalName": "localhost"}});
    server
        .create("/api/v1/namespaces/default/services", &service.to_string())
        .await
        .ok();
}

async fn register(server: &Server, backend: &TestBackend, group: &str, version: &str) {
    let api_service = json!({
        "metadata": {"name": format!("{version}.{group}")},
        "spec": {
            "group": group, "version": version, "groupPriorityMinimum": 100, "versionPriority": 10,
            "service": {"namespace": "default", "name": "things", "port": backend.port},
            "caBundle": backend.ca_bundle,
        },
    });
    server
        .create(API_SERVICES, &api_service.to_string())
        .await
        .ok();
}

/// A server that has the front proxy's certificate, and reaches the backend.
async fn serving(backend: &TestBackend) -> Server {
    let first = Server::start().await;
    let server = first
        .another_with("proxy", |parts| {
            parts.proxy_certificate = backend.certificate()
        })
        .await;
    first.tasks.shutdown().await;
    create_service(&server).await;
    register(&server, backend, "a.example", "v1").await;
    until("the backend is served", || async {
        get(&server, THINGS).await.0 == 200
    })
    .await;
    server
}

async fn reason(server: &Server) -> Value {
    let (_, api_service) = get(server, &format!("{API_SERVICES}/v1.a.example")).await;
    api_service["status"]["conditions"][0]["reason"].clone()
}

async fn discovered(server: &Server) -> Value {
    let accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let (_, list) = send(
        server,
        &peer(MASTERS),
        Request::get("/apis").header("accept", accept),
        "",
    )
    .await;
    let mut groups = list["items"].as_array().unwrap().iter();
    let group = groups.find(|group| group["metadata"]["name"] == "a.example");
    group
        .map(|group| group["versions"][0].clone())
        .unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resource_without_verbs_is_discovered_with_an_empty_list() {
    let backend = TestBackend::start().await;
    let server = serving(&backend).await;
    until("the verbs are an empty list", || async {
        discovered(&server).await["resources"][1]["verbs"] == json!([])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_proxied_in_the_name_of_the_user() {
    let backend = TestBackend::start().await;
    let server = serving(&backend).await;
    assert_eq!(reason(&server).await, "Passed");
    let request = Request::post(format!("{THINGS}?a=b%20c"))
        .header("authorization", "Bearer secret")
        .header("x-remote-user", "admin")
        .header("x-remote-extra-scope", "all")
        .header("connection", "x-remote-group");
    let (code, echo) = send(&server, &peer(MASTERS), request, "payload").await;
    assert_eq!((code, &echo["body"]), (200, &json!("payload")));
    assert_eq!(echo["uri"], format!("{THINGS}?a=b%20c"));
    let headers = echo["headers"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(Value::as_str);
    let identity = headers
        .filter(|header| header.starts_with("x-remote-") || header.starts_with("authorization"));
    let mut identity = Vec::from_iter(identity);
    identity.sort_unstable();
    assert_eq!(
        identity,
        [
            "x-remote-group: system:authenticated",
            "x-remote-group: system:masters",
            "x-remote-user: anna"
        ]
    );
    assert_eq!(
        send(&server, &peer("guests"), Request::get(THINGS), "")
            .await
            .0,
        403
    );
    assert_eq!(get(&server, "/apis/a.example/v1/moved").await.0, 502);
    assert_eq!(
        get(&server, "/apis/a.example/v1/hung?timeout=100ms")
            .await
            .0,
        504
    );

    server
        .ask("DELETE", &format!("{API_SERVICES}/v1.a.example"), "")
        .await
        .ok();
    assert_eq!(discovered(&server).await, Value::Null);
    assert_eq!(get(&server, THINGS).await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_users_watches_and_sessions_are_limited_while_they_are_open() {
    let backend = TestBackend::start().await;
    let server = serving(&backend).await;
    let binding = json!({
        "metadata": {"name": "guests"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "guests"}],
    });
    let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    server.create(bindings, &binding.to_string()).await.ok();
    let guest = peer("guests");
    let status = async |request| send(&server, &guest, request, "").await.0;
    let is_bound = || async { status(Request::get(THINGS)).await == 200 };
    until("the binding applies", is_bound).await;
    let fill = |name: &str, kind| {
        let reservations = &server.api.reservations;
        let user = User::new(name, &[]);
        let acquire = || {
            reservations
                .acquire_aggregated(&user, "v1.a.example".into(), kind)
                .ok()
        };
        Vec::from_iter(std::iter::from_fn(acquire))
    };
    let mut watches = fill("anna", Lasting::Watch);
    let sessions = fill("anna", Lasting::Session);
    assert_eq!([watches.len(), sessions.len()], [3277, 308]);
    assert_eq!(fill("bert", Lasting::Session).len(), 246);
    let session = Request::post(THINGS).header("connection", "upgrade");
    assert_eq!(status(session).await, 429);

    watches.pop();
    let watch = || Request::get(format!("{THINGS}?watch=true"));
    let last = watch().body(RequestBody::local(Full::new(Bytes::new())));
    let last = handler::handle(&server.api, &guest, last.unwrap()).await;
    assert_eq!(last.status(), 200);
    assert_eq!(status(watch()).await, 429);
    assert_eq!(status(Request::get(THINGS)).await, 200);
    drop(last);
    assert_eq!(status(watch()).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn upgraded_connections_are_spliced() {
    let backend = TestBackend::start().await;
    let server = serving(&backend).await;
    let (ours, theirs) = tokio::io::duplex(4096);
    let peer = peer(MASTERS);
    let service = service_fn(|request| async {
        Ok::<_, Infallible>(handler::handle(&server.api, &peer, request).await)
    });
    let served =
        hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(theirs), service);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(ours))
        .await
        .unwrap();
    let exchange = async {
        let request = Request::post("/apis/a.example/v1/things/a/exec")
            .header("connection", "upgrade")
            .header("upgrade", "echo");
        let response = sender
            .send_request(request.body(Empty::<Bytes>::new()).unwrap())
            .await
            .unwrap();
        let mut stream = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
        let mut user = String::new();
        stream.read_to_string(&mut user).await.unwrap();
        user
    };
    let (_, _, user) = tokio::join!(served.with_upgrades(), connection.with_upgrades(), exchange);
    assert_eq!(user, "anna");
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_and_openapi_outlive_the_backend() {
    let backend = TestBackend::start().await;
    let server = serving(&backend).await;
    let version = discovered(&server).await;
    assert_eq!(
        (&version["freshness"], &version["resources"][0]["resource"]),
        (&json!("Current"), &json!("things"))
    );
    let listed =
        || async { get(&server, "/openapi/v3").await.1["paths"]["apis/a.example/v1"].clone() };
    until("the OpenAPI documents are fetched", || async {
        !listed().await.is_null()
    })
    .await;
    assert_eq!(
        get(&server, "/openapi/v3/apis/a.example/v1").await.1["uri"],
        "/openapi/v3/apis/a.example/v1"
    );

    backend.stop().await;
    assert_eq!(get(&server, THINGS).await.0, 503);
    assert_eq!(
        listed().await["serverRelativeURL"],
        "/openapi/v3/apis/a.example/v1?hash=AB12"
    );
    assert_eq!(
        get(&server, "/openapi/v2").await.1["definitions"]["example.a.Thing"]["type"],
        "object"
    );
    let late = server.another("late").await;
    until("the stored resources are listed", || async {
        discovered(&late).await["resources"] == version["resources"]
    })
    .await;
    assert_eq!(discovered(&late).await["freshness"], "Stale");
}

#[tokio::test(flavor = "multi_thread")]
async fn available_is_true_while_any_server_reaches_the_backend() {
    let backend = TestBackend::start().await;
    let server = serving(&backend).await;
    let path = format!("{API_SERVICES}/v1.a.example");
    let before = get(&server, &path).await.1;
    // It has no client certificate, so its probes fail.
    let cut_off = server.another("cut-off").await;
    until("its probe has failed", || async {
        discovered(&cut_off).await["resources"].is_array()
    })
    .await;
    // This waits for the probe after that one, too.
    cut_off.api.aggregator.backends()["v1.a.example"]
        .observed()
        .resources = None;
    until("its probe has failed again", || async {
        discovered(&cut_off).await["resources"].is_array()
    })
    .await;
    assert_eq!(get(&cut_off, THINGS).await.0, 503);
    assert_eq!(get(&server, THINGS).await.0, 200);
    assert_eq!(get(&server, &path).await.1, before);
    let has_metric = |server: &Server, sample: &str| {
        let mut page = String::new();
        server.api.aggregator.write_metrics(&mut page);
        page.contains(&format!("aggregator_unavailable_apiservice{sample}\n"))
    };
    assert!(has_metric(&server, r#"{name="v1.a.example"} 0"#));
    assert!(has_metric(&cut_off, r#"{name="v1.a.example"} 1"#));

    server
        .ask("DELETE", "/api/v1/namespaces/default/services/things", "")
        .await
        .ok();
    until("the condition is false", || async {
        reason(&server).await == "ServiceNotFound"
    })
    .await;
    let outage = r#"_total{name="v1.a.example",reason="ServiceNotFound"} 1"#;
    until("the outage is counted", || async {
        has_metric(&server, outage)
    })
    .await;
    backend.stop().await;
    create_service(&server).await;
    until("the probe is reported", || async {
        reason(&server).await == "FailedDiscoveryCheck"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_api_service_takes_over_the_metrics_api() {
    let backend = TestBackend::start().await;
    let server = serving(&backend).await;
    let nodes = "/apis/metrics.k8s.io/v1beta1/nodes";
    assert_eq!(get(&server, nodes).await.1["kind"], "NodeMetricsList");
    register(&server, &backend, "metrics.k8s.io", "v1beta1").await;
    until("the backend is served", || async {
        get(&server, nodes).await.1["uri"] == nodes
    })
    .await;
    assert_eq!(get(&server, "/apis/metrics.k8s.io/v1/nodes").await.0, 404);
    let (_, group) = get(&server, "/apis/metrics.k8s.io").await;
    assert_eq!(group["preferredVersion"]["version"], "v1beta1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_server_never_denies_an_acknowledged_api_service() {
    let backend = TestBackend::start().await;
    let first = Server::start().await;
    let (lagging, store) = first.another_with_losses("lagging").await;
    assert_eq!(get(&lagging, THINGS).await.0, 404);
    store.silence(true);
    register(&first, &backend, "a.example", "v1").await;
    let mut asked = std::pin::pin!(get(&lagging, THINGS));
    assert!(futures::poll!(&mut asked).is_pending());
    store.silence(false);
    // Its Service does not exist.
    assert_eq!(asked.await.0, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_objects_of_an_unreadable_api_service_are_not_reported_missing() {
    let server = Server::start().await;
    assert_eq!(get(&server, THINGS).await.0, 404);
    let key = "/registry/apiregistration.k8s.io/apiservices/v1.a.example";
    server.put_raw(key, "garbage").await;
    assert_eq!(get(&server, THINGS).await.0, 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_is_served_whatever_its_discovery_document() {
    let backend = TestBackend::start().await;
    let server = serving(&backend).await;
    for (group, is_stale) in [("large.example", false), ("echo.example", true)] {
        register(&server, &backend, group, "v1").await;
        let path = format!("/apis/{group}/v1/things");
        until("the backend is served", || async {
            get(&server, &path).await.0 == 200
        })
        .await;
        let found = server.api.aggregator.backend(group, "v1").unwrap().unwrap();
        assert_eq!(found.discovery().is_stale, is_stale, "{group}");
    }
}
