//! The kubelet API over TLS on loopback, with a real API server and a fake runtime.

mod fixture;
mod renewal;
mod runtime;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use apiserver::testing::PATIENCE;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use seams::lock;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::runtime::cri::ContainerState;
use fixture::{ADMIN, Credentials, Fixture, authority, text};

const LOGS: &str = "/containerLogs/default/web/app";
const FOLLOW: &str = "/containerLogs/default/web/app?follow=true";

impl Fixture {
    fn log(&self, attempt: u32) -> PathBuf {
        let pod = &self.pods.list()[0].pod;
        self.config.container_log(pod, "app", attempt)
    }

    async fn json(&self, path: &str) -> Value {
        serde_json::from_str(&self.get(path).await.1).unwrap()
    }

    async fn upgrade(&self, path: &str, protocol: &str) -> Response<Incoming> {
        let request = Request::post(path)
            .header("connection", "keep-alive, Upgrade")
            .header("upgrade", protocol);
        self.send(&ADMIN, request).await.unwrap()
    }
}

fn append(log: &Path, line: &str) {
    fs::create_dir_all(log.parent().unwrap()).unwrap();
    let file = fs::File::options().create(true).append(true).open(log);
    let record = format!("2026-01-01T00:00:00Z stdout F {line}\n");
    file.unwrap().write_all(record.as_bytes()).unwrap();
}

async fn next_chunk(response: &mut Response<Incoming>) -> bytes::Bytes {
    let frame = timeout(PATIENCE, response.body_mut().frame()).await;
    frame.unwrap().unwrap().unwrap().into_data().unwrap()
}

#[tokio::test]
async fn clients_need_a_trusted_certificate_or_a_valid_token() {
    let node = Fixture::start().await;
    let master = Credentials::Certificate(&node.client_ca, "system:masters");
    for (credentials, expected) in [
        (Credentials::None, (401, "Unauthorized")),
        (Credentials::Token("wrong"), (401, "Unauthorized")),
        (ADMIN, (200, "ok")),
        (master, (200, "ok")),
    ] {
        let (status, body) = node.get_as(&credentials, "/healthz").await;
        assert_eq!((status, &*body), expected);
    }
    let other_ca = authority("clients");
    let stranger = Credentials::Certificate(&other_ca, "system:masters");
    assert!(node.send(&stranger, Request::get("/pods")).await.is_err());
}

#[tokio::test]
async fn permission_to_read_does_not_allow_streams() {
    let node = Fixture::start().await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let role = json!({ "metadata": { "name": "read" }, "rules": [{ "apiGroups": [""],
        "resources": ["nodes/proxy"], "resourceNames": ["node-1"], "verbs": ["get"] }] });
    let binding = json!({ "metadata": { "name": "read" },
        "roleRef": { "kind": "ClusterRole", "name": "read" },
        "subjects": [{ "kind": "Group", "name": "readers" }] });
    for (resource, object) in [("clusterroles", role), ("clusterrolebindings", binding)] {
        let path = format!("{rbac}/{resource}");
        node.api.create(&path, &object.to_string()).await.ok();
    }
    // A denial is cached, so the binding must be in effect before the first request.
    let user = apiserver_protocol::user::User::new("alice", &["readers"]);
    let is_bound = || async {
        let proxy = "/api/v1/nodes/node-1/proxy/pods";
        node.api.ask_as(&user, "GET", proxy, "").await.code != 403
    };
    apiserver::testing::until("the binding is in effect", is_bound).await;

    let reader = Credentials::Certificate(&node.client_ca, "readers");
    assert_eq!(node.get_as(&reader, "/pods").await.0, 200);
    assert_eq!(node.get_as(&reader, "/metrics").await.0, 403);
    let denial = "Forbidden (user=alice, verb=create, resource=nodes, subresource(s)=[proxy])\n";
    let exec = node.get_as(&reader, "/exec/default/web/app?output=1").await;
    assert_eq!(exec, (403, denial.into()));
}

#[tokio::test]
async fn pages_are_served() {
    let node = Fixture::start().await;
    append(&node.config.log_dir.join("a b"), "line");
    for (path, status, part) in [
        ("/stats/summary", 200, "summary false"),
        ("/stats/summary?only_cpu_and_memory=true", 200, "true"),
        ("/metrics/resource", 200, "resource"),
        ("/metrics/cadvisor", 200, "cadvisor"),
        ("/metrics", 200, "\nvolumes\n"),
        ("/healthz", 200, "ok"),
        ("/metrics/slis", 200, "{name=\"ping\",type=\"healthz\"} 1"),
        ("/metrics/probes", 200, "probes"),
        ("/metrics", 200, "\nkubelet_running_pods 1\n"),
        ("/metrics", 200, "{container_state=\"running\"} 1\n"),
        ("/logs", 301, ""),
        ("/logs/", 200, "<a href=\"a%20b\">"),
        ("/logs/a%20b", 200, "line\n"),
        ("/logs/%2e%2e/", 404, "not found"),
        ("/other", 404, "not found"),
    ] {
        let (found, body) = node.get(path).await;
        assert!(found == status && body.contains(part), "{path}: {body}");
    }
    let pods = node.json("/pods").await;
    assert_eq!(pods["kind"], "PodList");
    assert_eq!(pods["items"][0]["metadata"]["uid"], "uid");
    let running = node.json("/runningpods/").await;
    assert_eq!(running["items"][0]["spec"]["containers"][0]["name"], "app");
    let config = node.json("/configz").await;
    assert_eq!(config["kubeletconfig"]["nodeStatusReportFrequency"], "5m0s");
    let delete = node.send(&ADMIN, Request::delete("/pods")).await.unwrap();
    assert_eq!(delete.status(), 405);
}

#[tokio::test]
async fn logs_come_from_the_runtimes_path_or_else_the_usual_one() {
    let node = Fixture::start().await;
    let reported = node.config.log_dir.join("reported.log");
    append(&reported, "reported");
    append(&node.log(0), "previous");
    append(&node.log(1), "first");
    append(&node.log(1), "second");
    *lock(&node.runtime.log_path) = reported.display().to_string();
    assert_eq!(node.get(LOGS).await, (200, "reported\n".into()));

    *lock(&node.runtime.state) = None;
    for (query, expected) in [
        ("", "first\nsecond\n"),
        ("previous=true&follow=true", "previous\n"),
        ("tailLines=1", "second\n"),
        ("limitBytes=7&follow=true", "first\ns"),
    ] {
        let log = node.get(&format!("{LOGS}?{query}")).await;
        assert_eq!(log, (200, expected.into()), "{query}");
    }
}

#[tokio::test]
async fn missing_logs_are_explained() {
    let node = Fixture::start().await;
    for (path, status, part) in [
        ("web/late", 400, "is waiting to start: ContainerCreating"),
        ("web/app", 400, "unable to retrieve container logs for fake"),
        ("web/x", 404, "container \"x\" not found in pod \"web\""),
        ("x/app", 404, "pod \"x\" does not exist"),
    ] {
        let (found, body) = node.get(&format!("/containerLogs/default/{path}")).await;
        assert!(found == status && body.contains(part), "{path}: {body}");
    }
}

#[tokio::test]
async fn a_log_is_followed_across_a_rotation_and_a_runtime_outage_until_the_exit() {
    let node = Fixture::start().await;
    let log = node.log(1);
    append(&log, "1");
    *lock(&node.runtime.state) = None;
    let request = Request::get(format!("https://node-1{FOLLOW}")).version(http::Version::HTTP_2);
    let mut response = node.send(&ADMIN, request).await.unwrap();
    assert_eq!(next_chunk(&mut response).await, "1\n");

    let rotated = log.with_file_name("1.log.20260101-000000");
    fs::rename(&log, &rotated).unwrap();
    append(&rotated, "2");
    append(&log, "3");
    assert_eq!(next_chunk(&mut response).await, "2\n");
    assert_eq!(next_chunk(&mut response).await, "3\n");

    append(&log, "4");
    *lock(&node.runtime.state) = Some(ContainerState::ContainerExited);
    assert_eq!(text(response).await, (200, "4\n".into()));
}

#[tokio::test]
async fn a_stalled_client_of_a_huge_line_does_not_block_others() {
    let node = Fixture::start().await;
    let line = "x".repeat(16 << 20);
    append(&node.log(1), &line);
    let stalled = node.send(&ADMIN, Request::get(LOGS)).await.unwrap();
    let other = node.get(&format!("{LOGS}?limitBytes=3")).await;
    assert_eq!(other, (200, "xxx".into()));
    assert_eq!(text(stalled).await.1.len(), line.len() + 1);
}

#[tokio::test]
async fn exec_is_relayed_without_the_clients_credentials() {
    let node = Fixture::start().await;
    let path = "/exec/default/web/mirror/app?command=sh&command=a+b&input=1&output=1";
    let response = node.upgrade(path, "SPDY/3.1").await;
    assert_eq!(response.status(), 101);
    assert_eq!(response.headers()["x-chosen"], "v4");
    let mut stream = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
    stream.write_all(b"input").await.unwrap();
    stream.shutdown().await.unwrap();
    let mut output = String::new();
    let read = timeout(PATIENCE, stream.read_to_string(&mut output)).await;
    read.unwrap().unwrap();

    let start = "POST /stream/token HTTP/1.1\r\n";
    assert!(output.starts_with(start), "{output}");
    assert!(output.contains("upgrade: SPDY/3.1\r\n"), "{output}");
    assert!(!output.contains("authorization"), "{output}");
    assert!(output.ends_with("\r\n\r\ninput"), "{output}");
    let request = r#"ExecRequest { container_id: "new", cmd: ["sh", "a b"], tty: false, stdin: true, stdout: true, stderr: false }"#;
    assert_eq!(*lock(&node.runtime.requests), [request]);
}

#[tokio::test]
async fn attach_and_port_forward_reach_the_runtime() {
    let node = Fixture::start().await;
    let forward = "/portForward/default/web?port=80%2C81";
    for (path, protocol, part) in [
        ("/attach/default/web/app?output=1", "SPDY/3.1", "tty: true"),
        (forward, "websocket", "\"sandbox\", port: [80, 81]"),
        (forward, "SPDY/3.1", "\"sandbox\", port: []"),
    ] {
        assert_eq!(node.upgrade(path, protocol).await.status(), 101);
        let request = lock(&node.runtime.requests).pop().unwrap();
        assert!(request.contains(part), "{request}");
    }
}

#[tokio::test]
async fn failed_streams_are_explained() {
    let node = Fixture::start().await;
    let exec = "/exec/default/web/app?output=1";
    let plain = node.get(exec).await;
    assert_eq!(plain, (400, "Upgrade request required".into()));
    let rejected = node.upgrade(exec, "v5.channel").await;
    assert_eq!(rejected.headers()["x-accepted"], "v4");
    assert_eq!(text(rejected).await, (403, "no".into()));
    for (path, status, message) in [
        ("web/late", 500, "container not found (\"late\")"),
        ("web/other-uid/app", 404, "pod does not exist"),
    ] {
        let path = format!("/exec/default/{path}?output=1");
        let response = node.upgrade(&path, "SPDY/3.1").await;
        assert_eq!(text(response).await, (status, message.into()));
    }
}

#[tokio::test]
async fn a_pods_logs_and_sessions_are_limited_while_they_are_open() {
    let node = Fixture::start().await;
    append(&node.log(1), "line");
    let exec = "/exec/default/web/app?output=1";
    let _session = hyper::upgrade::on(node.upgrade(exec, "SPDY/3.1").await)
        .await
        .unwrap();
    let mut followed = Vec::new();
    for _ in 1..super::stream_limits::MAX_POD_STREAMS {
        followed.push(node.send(&ADMIN, Request::get(FOLLOW)).await.unwrap());
    }
    assert!(followed.iter().all(|response| response.status() == 200));
    let message = "pod \"web\" has too many logs and sessions open on this node";
    assert_eq!(node.get(LOGS).await, (429, message.into()));
    assert_eq!(node.upgrade(exec, "SPDY/3.1").await.status(), 429);
    assert_eq!(node.get("/metrics/resource").await.0, 200);
    let exempt = Request::get(LOGS).header(::tunnel::EXEMPT_HEADER, 1);
    assert_eq!(text(node.send(&ADMIN, exempt).await.unwrap()).await.0, 200);
    followed.pop();
    let is_served = || async { node.get(LOGS).await.0 == 200 };
    apiserver::testing::until("the closed log is no longer counted", is_served).await;
}

#[tokio::test]
async fn a_port_forward_ends_when_it_opens_too_many_connections() {
    let node = Fixture::start().await;
    let response = node.upgrade("/portForward/default/web", "SPDY/3.1").await;
    let session = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
    let (mut from, mut to) = tokio::io::split(session);
    let frames = Vec::from_iter((0..4000).flat_map(super::spdy_streams::tests::syn_stream));
    let mut echoed = Vec::new();
    let exchange = async { tokio::join!(to.write_all(&frames), from.read_to_end(&mut echoed)) };
    let (_, received) = timeout(PATIENCE, exchange).await.unwrap();
    assert!(received.unwrap() < frames.len());
}

#[tokio::test]
async fn tls_versions_and_suites_can_be_restricted() {
    const SUITE: &str = "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256";
    let mut fixture = Fixture::start().await;
    fixture.client_versions = vec![&rustls::version::TLS12];
    fixture.config.cipher_suites = vec![SUITE.into()];
    fixture.restart().await;
    let stream = fixture.connect(&ADMIN, "h2").await.unwrap();
    let suite = stream.get_ref().1.negotiated_cipher_suite().unwrap();
    assert_eq!(suite.suite().as_str(), Some(SUITE));
    drop(stream);

    fixture.config.requires_tls13 = true;
    fixture.restart().await;
    assert!(fixture.connect(&ADMIN, "h2").await.is_err());
    fixture.client_versions = vec![&rustls::version::TLS13];
    assert_eq!(fixture.get("/pods").await.0, 200);
}
