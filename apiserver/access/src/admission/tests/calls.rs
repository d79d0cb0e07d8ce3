//! How webhooks are reached, and what happens when they fail.

use apiserver::testing::Server;
use apiserver::testing::webhooks::*;
use apiserver_access::admission::ConfigFile;
use apiserver_protocol::user::User;
use http_body_util::{BodyExt, Empty};
use seams::{Disk, RealDisk};
use serde_json::{Value, json};

const FAILED: &str = "Internal error occurred: failed calling webhook";

#[tokio::test]
async fn a_bad_response_falls_under_the_failure_policy() {
    let server = Server::start().await;
    let backend = Backend::start(|path, _| match path {
        "/html" => Reply::Raw(200, "<html>".into()),
        "/empty" => Reply::Raw(200, "{}".into()),
        "/error" => Reply::Raw(500, "boom".into()),
        "/huge" => Reply::Raw(200, " ".repeat(5 << 20)),
        "/uid" => Reply::Response(json!({"allowed": true, "uid": "x"})),
        "/type" => Reply::Response(json!({"allowed": "true"})),
        "/untyped" => Reply::Response(json!({"allowed": true, "patch": "W10="})),
        "/bytes" => Reply::Response(json!({"allowed": true, "patch": [256]})),
        "/patch" => patch(&json!({"op": "add"})),
        _ => Reply::Never,
    })
    .await;
    for (name, want) in [
        ("html", "failed to call webhook: json parse error"),
        (
            "empty",
            "received invalid webhook response: webhook response was absent",
        ),
        ("error", "an error on the server (\"boom\") has prevented"),
        ("huge", "length limit exceeded"),
        ("uid", "expected response.uid="),
        ("type", "allowed is of type string, not bool"),
        (
            "untyped",
            "webhook returned response.patch but not response.patchType",
        ),
        ("bytes", "response.patch: an element is not a byte"),
        ("patch", "received undecodable patch in webhook response"),
        ("never", "/never?timeout=1s\": context deadline exceeded"),
    ] {
        let seconds = if name == "never" { 1 } else { 30 };
        let mut webhook = backend.webhook(name, "configmaps", &json!({"timeoutSeconds": seconds}));
        configure(&server, MUTATING, std::slice::from_ref(&webhook)).await;
        let answer = try_config_map(&server, &json!({})).await;
        let (code, message) = answer.refusal();
        assert!(
            code == 500 && message.starts_with(FAILED),
            "{code} {message}"
        );
        assert!(message.contains(want), "{message}");
        webhook["failurePolicy"] = json!("Ignore");
        configure(&server, MUTATING, &[webhook]).await;
        try_config_map(&server, &json!({})).await.ok();
    }
}

#[tokio::test]
async fn a_certificate_of_another_authority_is_rejected() {
    let server = Server::start().await;
    let (backend, other) = (
        Backend::start(|_, _| allow()).await,
        Backend::start(|_, _| allow()).await,
    );
    let mut webhook = backend.webhook("check", "configmaps", &json!({"failurePolicy": "Ignore"}));
    webhook["clientConfig"]["caBundle"] = json!(other.ca_bundle);
    configure(&server, VALIDATING, &[webhook]).await;
    let audited = annotations(&server, &json!({})).await;
    let key = "failed-open.validating.webhook.admission.k8s.io/round_0_index_0";
    assert_eq!(audited[key], "check.example.com");
    assert_eq!((backend.connections(), backend.received().len()), (1, 0));
}

/// Stores an EndpointSlice of the Service `hook`. The API rejects loopback addresses.
async fn endpoint(server: &Server, name: &str, backend: &Backend, is_ready: bool) {
    endpoint_with(server, name, backend, json!({"ready": is_ready})).await;
}

async fn endpoint_with(server: &Server, name: &str, backend: &Backend, conditions: Value) {
    let labels = json!({"kubernetes.io/service-name": "hook"});
    let slice = json!({
        "kind": "EndpointSlice", "apiVersion": "discovery.k8s.io/v1", "addressType": "IPv4",
        "metadata": {"name": name, "namespace": "default", "labels": labels},
        "endpoints": [{"addresses": ["127.0.0.1"], "conditions": conditions}],
        "ports": [{"name": "https", "protocol": "TCP", "port": backend.address.port()}],
    });
    let key = format!("/registry/endpointslices/default/{name}");
    server.put_raw(&key, &slice.to_string()).await;
    server.ask("GET", MAPS, "").await.ok();
}

#[tokio::test]
async fn a_service_is_called_at_a_ready_endpoint() {
    let server = Server::start().await;
    let (good, bad) = (
        Backend::start(|_, _| allow()).await,
        Backend::start(|_, _| allow()).await,
    );
    let by_service = |port: u16| {
        let service = json!({"namespace": "default", "name": "hook", "path": "/x", "port": port});
        let config = json!({"clientConfig": {"service": service, "caBundle": good.ca_bundle}});
        [good.webhook("check", "configmaps", &config)]
    };
    let fails_with = async |want: &str| {
        server.ask("GET", MAPS, "").await.ok();
        let answer = try_config_map(&server, &json!({})).await;
        let url = "Post \"https://hook.default.svc:443/x?timeout=10s\"";
        let want = format!("{FAILED} \"check.example.com\": failed to call webhook: {url}: {want}");
        assert_eq!(answer.refusal(), (500, &*want));
    };
    configure(&server, VALIDATING, &by_service(443)).await;
    fails_with("service \"hook\" not found").await;
    let services = "/api/v1/namespaces/default/services";
    let service = r#"{"metadata":{"name":"hook"},"spec":{"ports":[{"name":"https","port":443}]}}"#;
    server.create(services, service).await.ok();
    endpoint(&server, "good", &good, false).await;
    fails_with("no endpoints available for service \"hook\"").await;

    // The handshake with the others fails, so nothing was sent and the next is tried.
    endpoint(&server, "good", &good, true).await;
    for name in ["a", "b", "c", "d", "e", "f", "g"] {
        endpoint(&server, name, &bad, true).await;
    }
    try_config_map(&server, &json!({})).await.ok();
    assert_eq!(good.take_paths(), ["/x"]);
    // The idle connection is not used once its endpoint is not ready.
    endpoint(&server, "good", &good, false).await;
    assert_eq!(try_config_map(&server, &json!({})).await.code, 500);

    server
        .ask("DELETE", &format!("{services}/hook"), "")
        .await
        .ok();
    let external =
        r#"{"metadata":{"name":"hook"},"spec":{"type":"ExternalName","externalName":"127.0.0.1"}}"#;
    server.create(services, external).await.ok();
    configure(&server, VALIDATING, &by_service(good.address.port())).await;
    try_config_map(&server, &json!({})).await.ok();
    assert_eq!(good.take_paths(), ["/x"]);
}

#[tokio::test]
async fn a_draining_endpoint_is_called_while_none_is_ready() {
    let server = Server::start().await;
    let (old, new) = (
        Backend::start(|_, _| allow()).await,
        Backend::start(|_, _| allow()).await,
    );
    let service = r#"{"metadata":{"name":"hook"},"spec":{"ports":[{"name":"https","port":443}]}}"#;
    server
        .create("/api/v1/namespaces/default/services", service)
        .await
        .ok();
    let service = json!({"namespace": "default", "name": "hook"});
    let config = json!({"clientConfig": {"service": service, "caBundle": old.ca_bundle}});
    configure(
        &server,
        VALIDATING,
        &[old.webhook("check", "configmaps", &config)],
    )
    .await;
    for (serving, terminating, code) in [(false, true, 500), (true, false, 500), (true, true, 201)]
    {
        let conditions = json!({"ready": false, "serving": serving, "terminating": terminating});
        endpoint_with(&server, "old", &old, conditions).await;
        assert_eq!(try_config_map(&server, &json!({})).await.code, code);
    }
    endpoint(&server, "new", &new, true).await;
    try_config_map(&server, &json!({})).await;
    assert_eq!((old.received().len(), new.connections()), (1, 1));
}

#[tokio::test]
async fn a_patch_is_read_as_go_reads_bytes() {
    let server = Server::start().await;
    let operations = br#"[{"op":"add","path":"/data","value":{"a":"b"}}]"#;
    let mut wrapped = String::new();
    api::values::base64::encode(operations, &mut wrapped);
    wrapped.insert_str(10, "\r\n");
    for encoded in [json!(operations.to_vec()), json!(wrapped)] {
        let response = json!({"allowed": true, "patchType": "JSONPatch", "patch": encoded});
        let backend = Backend::start(move |_, _| Reply::Response(response.clone())).await;
        configure(
            &server,
            MUTATING,
            &[backend.webhook("add", "configmaps", &json!({}))],
        )
        .await;
        assert_eq!(
            value(try_config_map(&server, &json!({})).await)["data"]["a"],
            "b"
        );
    }
}

#[tokio::test]
async fn credentials_come_from_the_admission_configuration_file() {
    let backend = Backend::start(|_, _| allow()).await;
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, value: serde_json::Value| {
        let path = dir.path().join(name);
        RealDisk
            .write_atomic(&path, value.to_string().as_bytes())
            .unwrap();
        path
    };
    let user = json!({"name": backend.address.to_string(), "user": {"token": "secret"}});
    let kubeconfig = write("kubeconfig", json!({"users": [user]}));
    let load = |plugin: &str| {
        let version = "apiserver.config.k8s.io/v1";
        let inline = json!({"apiVersion": version, "kind": "WebhookAdmissionConfiguration",
            "kubeConfigFile": kubeconfig});
        let plugins = json!([{"name": plugin, "configuration": inline}]);
        let file =
            json!({"apiVersion": version, "kind": "AdmissionConfiguration", "plugins": plugins});
        ConfigFile::load(&write("admission", file), &RealDisk).map(|file| file.webhook_credentials)
    };
    let want = "the admission plugin \"EventRateLimit\" cannot be configured";
    assert_eq!(load("EventRateLimit").err().unwrap(), want);
    let credentials = load("ValidatingAdmissionWebhook").unwrap();
    let first = Server::start().await;
    let server = first
        .another_with("two", |parts| parts.webhook_credentials = credentials)
        .await;
    for resource in [MUTATING, VALIDATING] {
        configure(
            &server,
            resource,
            &[backend.webhook("check", "configmaps", &json!({}))],
        )
        .await;
    }
    try_config_map(&server, &json!({})).await.ok();
    let presented = backend
        .received()
        .into_iter()
        .map(|call| call.authorization);
    assert_eq!(Vec::from_iter(presented), ["", "Bearer secret"]);
}

#[tokio::test]
async fn a_webhook_on_everything_blocks_neither_failover_nor_its_repair() {
    let first = Server::start().await;
    let backend = Backend::start(|_, _| Reply::Raw(503, String::new())).await;
    for resource in [MUTATING, VALIDATING] {
        configure(
            &first,
            resource,
            &[backend.webhook("dead", "*/*", &json!({}))],
        )
        .await;
    }
    let server = first.another_at("two", "192.0.2.2:6443").await;
    let endpoints = "/api/v1/namespaces/default/endpoints/kubernetes";
    apiserver::testing::until("the new server is published", || async {
        let published = server.ask("GET", endpoints, "").await.doc;
        published.to_string().contains("192.0.2.2")
    })
    .await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
    let lease = r#"{"metadata":{"name":"kube-scheduler"}}"#;
    for (user, code) in [("admin", 500), ("system:kube-scheduler", 201)] {
        let answer = server
            .ask_as(&User::new(user, &[]), "POST", leases, lease)
            .await;
        assert_eq!(answer.code, code, "{user}");
    }
    assert_eq!(try_config_map(&server, &json!({})).await.code, 500);
    for resource in [MUTATING, VALIDATING] {
        server
            .ask("DELETE", &format!("{GROUP}/{resource}/hooks"), "")
            .await
            .ok();
    }
    try_config_map(&server, &json!({})).await.ok();
}

#[tokio::test]
async fn dead_webhooks_and_those_that_match_their_own_pods_are_named() {
    let server = Server::start().await;
    let backend = Backend::start(|path, _| match path {
        "/broken" => Reply::Raw(404, String::new()),
        _ => allow(),
    })
    .await;
    let service = r#"{"metadata":{"name":"hook"},"spec":{"selector":{"app":"hook"},"ports":[{"name":"https","port":443}]}}"#;
    server
        .create("/api/v1/namespaces/default/services", service)
        .await
        .ok();
    let of_service = |name: &str, service: &str, more: serde_json::Value| {
        let service = json!({"namespace": "default", "name": service});
        let config = json!({"clientConfig": {"service": service}});
        backend.webhook(name, "pods", &merged(config, &more))
    };
    let others =
        json!({"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["hook"]}]});
    let webhooks = [
        backend.webhook("fine", "configmaps", &json!({})),
        backend.webhook("broken", "configmaps", &json!({"failurePolicy": "Ignore"})),
        of_service("gone", "gone", json!({})),
        of_service("own", "hook", json!({})),
        of_service("careful", "hook", json!({"objectSelector": others})),
    ];
    configure(&server, VALIDATING, &webhooks).await;
    endpoint(&server, "hook", &backend, true).await;
    try_config_map(&server, &json!({})).await.ok();
    let request = http::Request::get("/debug/webhooks").body(Empty::<bytes::Bytes>::new());
    let mut service = server.service(apiserver::registry::myself());
    let response = tower::Service::call(&mut service, request.unwrap()).await;
    let page = response
        .unwrap()
        .into_body()
        .collect()
        .await
        .unwrap()
        .to_bytes();
    let page = String::from_utf8_lossy(&page);
    let page = page.replace(".example.com of ValidatingWebhookConfiguration hooks", "");
    let want = [
        "webhook broken is down and is skipped: failed to call webhook: the server could not find the requested resource",
        "webhook gone is down and rejects the requests that it matches: service \"gone\" not found",
        "webhook own matches its own pods, which cannot be replaced while it is down: exclude the namespace default with namespaceSelector",
    ];
    assert_eq!(Vec::from_iter(page.lines()), want);
}

#[tokio::test]
async fn patches_are_audited_only_where_objects_are() {
    let first = Server::start().await;
    let add = json!([{"op": "add", "path": "/data", "value": {"a": "private"}}]);
    let backend = Backend::start(move |_, _| patch(&add)).await;
    configure(
        &first,
        MUTATING,
        &[backend.webhook("add", "configmaps", &json!({}))],
    )
    .await;
    for (name, level, shows_patch) in [("two", "Metadata", false), ("three", "Request", true)] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let rule = json!({"level": level});
        let server = first.another_with_audit(name, &rule, &path).await;
        let request = http::Request::post(MAPS).body(config_map(name, &json!({})));
        let mut service = server.service(apiserver::registry::myself());
        drop(tower::Service::call(&mut service, request.unwrap()).await);
        let log = apiserver::testing::eventually("the request is in the log", || async {
            let log = String::from_utf8(RealDisk.read(&path).ok()?).ok()?;
            (log.contains("mutation.webhook") && log.ends_with('\n')).then_some(log)
        })
        .await;
        assert_eq!(log.contains("private"), shows_patch, "{log}");
    }
}
