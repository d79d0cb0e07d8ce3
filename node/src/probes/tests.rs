//! Probes and hooks against servers on the loopback interface and a scripted runtime.

mod servers;

use apiserver::testing::eventually;
use client::from_value;
use serde_json::{Value, json};

use super::*;
use crate::runtime::scripted::ScriptedRuntime;
use crate::test_node::TestNode;

/// A timeout that no probe in these tests is meant to reach.
const LONG: Duration = Duration::from_secs(120);

struct Fixture {
    node: TestNode,
    runtime: Arc<ScriptedRuntime>,
    prober: Prober,
    target: Target,
}

impl Fixture {
    async fn start() -> Self {
        let (node, runtime) = (
            TestNode::start().await,
            Arc::new(ScriptedRuntime::default()),
        );
        let container_id = runtime.create_container(Default::default()).await.unwrap();
        let pod = json!({ "metadata": { "namespace": "web", "name": "pod", "uid": "u1" } });
        let container = json!({ "name": "app", "env": [{ "name": "FILE", "value": "/ready" }] });
        let target = Target {
            pod: Arc::new(from_value(pod).unwrap()),
            container: from_value(container).unwrap(),
            container_id,
            pod_ip: Some([127, 0, 0, 1].into()),
            started_at: Timestamp::UNIX_EPOCH,
        };
        node.ctx
            .informers
            .minor()
            .wait_for(api::minor::Minor::V1_37)
            .await;
        let prober = Prober::new(&node.ctx, runtime.clone());
        Self {
            node,
            runtime,
            prober,
            target,
        }
    }

    async fn check_within(&self, probe: Value, limit: Duration) -> Result<Outcome, String> {
        self.prober
            .check(&self.target, &from_value(probe).unwrap(), limit)
            .await
    }

    async fn check(&self, probe: Value) -> Outcome {
        self.check_within(probe, LONG).await.unwrap()
    }

    async fn get(&self, port: u16, path: &str) -> Outcome {
        self.check(json!({ "httpGet": { "port": port, "path": path } }))
            .await
    }

    async fn hook(&self, handler: Value) -> Result<(), String> {
        self.prober
            .hook(&self.target, &from_value(handler).unwrap())
            .await
    }
}

#[track_caller]
fn assert_fails(outcome: Outcome, expected: &str) {
    assert!(
        matches!(&outcome, Outcome::Failure(text) if text.contains(expected)),
        "{outcome:?}"
    );
}

#[tokio::test]
async fn http_follows_redirects_on_the_same_host_only() {
    let (fixture, (port, _requests)) = (Fixture::start().await, servers::web(None).await);
    assert_eq!(fixture.get(port, "/status?204").await, Outcome::Success);
    assert_fails(fixture.get(port, "/status?400").await, "statuscode: 400");
    assert_fails(
        fixture.get(port, "/redirect?/status?500").await,
        "statuscode: 500",
    );
    assert_fails(
        fixture.get(port, "/loop").await,
        "stopped after 10 redirects",
    );

    let elsewhere = format!("/redirect?http://localhost:{port}/status?500");
    let body = "x".repeat(MAX_OUTPUT_BYTES);
    let warning = format!("Probe terminated redirects, Response body: {body}");
    assert_eq!(
        fixture.get(port, &elsewhere).await,
        Outcome::Warning(warning)
    );
}

#[tokio::test]
async fn http_sends_default_headers_unless_they_are_overridden() {
    let (mut fixture, (port, mut requests)) = (Fixture::start().await, servers::web(None).await);
    fixture.target.container.ports =
        from_value(json!([{ "name": "web", "containerPort": port }])).unwrap();
    let with_headers = |headers: &[(&str, &str)]| {
        let headers = headers
            .iter()
            .map(|(name, value)| json!({ "name": name, "value": value }));
        json!({ "httpGet": { "port": "web", "httpHeaders": headers.collect::<Vec<_>>() } })
    };
    fixture.check(with_headers(&[])).await;
    let headers = requests.recv().await.unwrap().headers;
    assert_eq!(headers["user-agent"], "kube-probe/1.37");
    assert_eq!(headers["accept"], "*/*");
    assert_eq!(headers["host"], format!("127.0.0.1:{port}"));

    fixture
        .check(with_headers(&[
            ("Host", "a.example"),
            ("Accept", ""),
            ("Content-Length", "5"),
            ("X", "1"),
            ("X", "2"),
        ]))
        .await;
    let headers = requests.recv().await.unwrap().headers;
    assert_eq!(headers["host"], "a.example");
    assert!(!headers.contains_key("accept") && !headers.contains_key("content-length"));
    assert_eq!(headers.get_all("x").iter().count(), 2);

    assert!(
        fixture
            .check_within(with_headers(&[("X", "1\r\nY: 2")]), LONG)
            .await
            .is_err()
    );
    assert!(
        fixture
            .check_within(json!({ "httpGet": { "port": "other" } }), LONG)
            .await
            .is_err()
    );
}

#[tokio::test]
async fn https_accepts_any_certificate_in_both_protocols() {
    let fixture = Fixture::start().await;
    for (alpn, version) in [("http/1.1", "HTTP/1.1"), ("h2", "HTTP/2.0")] {
        let (port, mut requests) = servers::web(Some(alpn)).await;
        let probe = json!({ "httpGet": { "port": port, "scheme": "HTTPS", "path": "/large" } });
        assert_eq!(fixture.check(probe).await, Outcome::Success);
        assert_eq!(
            format!("{:?}", requests.recv().await.unwrap().version),
            version
        );
    }
}

#[tokio::test]
async fn responses_count_as_for_the_kubelet() {
    let fixture = Fixture::start().await;
    let many = format!("200\nX : a\nY: a\n b{}", "\nZ: a".repeat(200));
    // `None` is no result.
    for (head, passes) in [
        (many.as_str(), Some(true)),
        ("302\nLocation:", Some(true)),
        ("302\nLocation: app://login", Some(true)),
        ("200\nContent-Length: 9", None),
        ("500\nContent-Length: 9", Some(false)),
    ] {
        let port = servers::raw(format!("HTTP/1.0 {head}\n\nok")).await;
        let action = json!({ "httpGet": { "port": port, "scheme": "HTTPS" } });
        let outcome = fixture.check_within(action.clone(), LONG).await;
        let found = outcome
            .as_ref()
            .map(|one| !matches!(one, Outcome::Failure(_)));
        assert_eq!(found.ok(), passes, "{head}: {outcome:?}");
        assert_eq!(fixture.hook(action).await, Ok(()), "{head}");
    }
}

#[tokio::test]
async fn only_a_relative_redirect_keeps_the_host_header() {
    let (fixture, (port, mut requests)) = (Fixture::start().await, servers::web(None).await);
    let (own, headers) = (
        format!("127.0.0.1:{port}"),
        json!([{ "name": "Host", "value": "a" }]),
    );
    for (location, host) in [
        ("/".to_string(), "a"),
        (format!("http://{own}/"), own.as_str()),
    ] {
        let path = format!("/redirect?{location}");
        let action = json!({ "port": port, "path": path, "httpHeaders": headers });
        fixture.check(json!({ "httpGet": action })).await;
        requests.recv().await.unwrap();
        let second = requests.recv().await.unwrap().headers;
        assert_eq!(second["host"], host);
        assert_eq!(second["referer"], format!("http://{own}{path}"));
    }
}

#[tokio::test]
async fn a_silent_server_passes_only_a_tcp_probe() {
    let (fixture, (_listener, port)) = (Fixture::start().await, servers::listen().await);
    assert_eq!(
        fixture
            .check(json!({ "tcpSocket": { "port": port } }))
            .await,
        Outcome::Success
    );
    for (kind, message) in [
        ("httpGet", "context deadline exceeded"),
        ("grpc", "timeout"),
    ] {
        let outcome =
            fixture.check_within(json!({ kind: { "port": port } }), Duration::from_millis(50));
        assert_fails(outcome.await.unwrap(), message);
    }
}

#[tokio::test]
async fn a_closed_port_fails_every_probe() {
    let (fixture, socket) = (
        Fixture::start().await,
        tokio::net::TcpSocket::new_v4().unwrap(),
    );
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = socket.local_addr().unwrap().port();
    for kind in ["tcpSocket", "httpGet", "grpc"] {
        assert_fails(
            fixture.check(json!({ kind: { "port": port } })).await,
            "onnection refused",
        );
    }
}

#[tokio::test]
async fn grpc_checks_the_named_service() {
    let (fixture, port) = (Fixture::start().await, servers::grpc().await);
    let check =
        |service: &str| fixture.check(json!({ "grpc": { "port": port, "service": service } }));
    assert_eq!(check("").await, Outcome::Success);
    assert_fails(
        check("down").await,
        "service unhealthy (responded with \"NOT_SERVING\")",
    );
    assert_fails(check("unknown").await, "code = NotFound");
}

#[tokio::test]
async fn verdicts_follow_the_container_but_not_the_runtime() {
    let mut fixture = Fixture::start().await;
    let exec = json!({ "command": ["cat", "$(FILE)"] });
    let probe = json!({ "exec": exec, "periodSeconds": 1, "failureThreshold": 1 });
    fixture.target.container.readiness_probe = from_value(probe).unwrap();
    fixture.runtime.state().is_down = true;
    let (
        Fixture {
            node,
            runtime,
            prober,
            target,
        },
        verdicts,
    ) = (fixture, Mutex::new(Vec::new()));
    let report = |verdict| lock(&verdicts).push(verdict);
    let story = async {
        node.wait_for_event("Unhealthy: Readiness probe errored")
            .await;
        assert!(lock(&verdicts).is_empty());
        runtime.state().failing_commands.insert("cat /ready".into());
        runtime.state().is_down = false;
        node.wait_for_event("Unhealthy: Readiness probe failed")
            .await;
        runtime.state().failing_commands.clear();
        eventually("readiness", || async {
            (*lock(&verdicts) == [false, true]).then_some(())
        })
        .await;
    };
    tokio::select! {
        () = prober.run(target, Kind::Readiness, Some(true), report) => panic!("the probe ended"),
        () = story => {}
    }
    let series = "prober_probe_total{container=\"app\",namespace=\"web\",pod=\"pod\",pod_uid=\"u1\",\
                  probe_type=\"Readiness\",result=\"successful\"} ";
    assert!(prober.metrics().contains(series), "{}", prober.metrics());
}

#[tokio::test]
async fn an_exec_hook_fails_by_its_exit_code() {
    let fixture = Fixture::start().await;
    fixture
        .runtime
        .state()
        .failing_commands
        .insert("false".into());
    assert_eq!(
        fixture
            .hook(json!({ "exec": { "command": ["true"] } }))
            .await,
        Ok(())
    );
    let error = fixture
        .hook(json!({ "exec": { "command": ["false"] } }))
        .await
        .unwrap_err();
    let expected =
        "Exec lifecycle hook ([false]) for Container \"app\" in Pod \"pod_web(u1)\" failed";
    assert!(error.starts_with(expected), "{error}");
}

#[tokio::test]
async fn an_https_hook_falls_back_to_http_without_credentials() {
    let (fixture, (port, mut requests)) = (Fixture::start().await, servers::web(None).await);
    let headers = json!([{ "name": "Authorization", "value": "Bearer x" }]);
    let action =
        json!({ "port": port, "scheme": "HTTPS", "path": "/status?500", "httpHeaders": headers });
    assert_fails(
        fixture.check(json!({ "httpGet": action })).await,
        "HTTP response to HTTPS client",
    );
    assert_eq!(fixture.hook(json!({ "httpGet": action })).await, Ok(()));
    let headers = requests.recv().await.unwrap().headers;
    assert_eq!(headers["user-agent"], "kube-lifecycle/1.37");
    assert!(!headers.contains_key("authorization"));
    fixture.node.wait_for_event("LifecycleHTTPFallback").await;
}

#[tokio::test]
async fn an_exec_probe_that_expands_without_bound_is_not_run() {
    let mut fixture = Fixture::start().await;
    let env = json!([{ "name": "A", "value": "x".repeat(100_000) }]);
    fixture.target.container.env = from_value(env).unwrap();
    let probe = json!({ "exec": { "command": vec!["$(A)"; 100] } });
    assert_eq!(
        fixture.check_within(probe, LONG).await,
        Err("the expanded command is larger than 6291456 bytes".into())
    );
}

#[tokio::test]
async fn exec_probes_wait_only_for_those_of_their_own_pod() {
    let fixture = Fixture::start().await;
    let probe = || json!({ "exec": { "command": ["true"] } });
    let _other = fixture.prober.execs.acquire("u2", 1).await;
    let own = fixture.prober.execs.acquire("u1", 1).await;
    let mut waiting = Box::pin(fixture.check(probe()));
    assert!(futures::poll!(&mut waiting).is_pending());
    drop(own);
    assert_eq!(waiting.await, Outcome::Success);
}

#[tokio::test]
async fn exec_hooks_wait_for_those_of_their_pod_and_hold_up_no_probe() {
    let fixture = Fixture::start().await;
    let exec = || json!({ "exec": { "command": ["true"] } });
    let hooks = &fixture.prober.exec_hooks;
    let mut own = Vec::new();
    for _ in 0..hooks::MAX_PARALLEL_HOOKS {
        assert_eq!(fixture.hook(exec()).await, Ok(()));
        own.push(hooks.acquire("u1", hooks::MAX_PARALLEL_HOOKS).await);
    }
    let mut waiting = Box::pin(fixture.hook(exec()));
    assert!(futures::poll!(&mut waiting).is_pending());
    assert_eq!(fixture.check(exec()).await, Outcome::Success);
    drop(own);
    assert_eq!(waiting.await, Ok(()));
}
