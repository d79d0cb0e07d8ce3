//! What requests about pods cost a server, without connections and disks:
//! `cargo bench -p apiserver --features testing`. Each line is the mean of many, one after the other.
#![expect(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a measurement reads the real clock, and fails loudly"
)]

use std::time::Instant;

use apiserver::controllers::bootstrap;
use apiserver::testing::Server;

const PODS: &str = "/api/v1/namespaces/default/pods";
const ROUNDS: usize = 2000;

fn main() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build();
    runtime.unwrap().block_on(run());
}

async fn run() {
    let server = Server::start().await;
    let account = r#"{"metadata":{"name":"default"}}"#;
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    server.ask("POST", accounts, account).await.ok();
    measure(&server, "create", "POST", |at| (PODS.to_string(), pod(at))).await;
    measure(&server, "get", "GET", |at| (path(at), String::new())).await;
    measure(&server, "merge-patch", "PATCH", |at| {
        let body = format!(r#"{{"metadata":{{"annotations":{{"n":"{at}"}}}}}}"#);
        (path(at), body)
    })
    .await;
    server.tasks.shutdown().await;
}

async fn measure(
    server: &Server,
    name: &str,
    method: &str,
    request: impl Fn(usize) -> (String, String),
) {
    let user = bootstrap::myself();
    let content_type = match method {
        "PATCH" => "application/merge-patch+json",
        _ => "application/json",
    };
    let headers = [("content-type", content_type)];
    let started = Instant::now();
    for at in 0..ROUNDS {
        let (path, body) = request(at);
        let sent = server.send(&user, method, &path, &headers, body.as_bytes());
        let (parts, body) = sent.await;
        assert!(
            parts.status.is_success(),
            "{}",
            String::from_utf8_lossy(&body)
        );
    }
    let each = started.elapsed() / u32::try_from(ROUNDS).unwrap_or(u32::MAX);
    println!("{name:12} {each:8.1?}");
}

fn path(at: usize) -> String {
    format!("{PODS}/p-{at}")
}

/// A pod of about 3.5 kB once it has its defaults.
fn pod(at: usize) -> String {
    let variables: Vec<String> = (0..8)
        .map(|n| format!(r#"{{"name":"VARIABLE_{n}","value":"a value of usual length {n}"}}"#))
        .collect();
    let variables = variables.join(",");
    let probe = r#"{"httpGet":{"path":"/healthz","port":8080}}"#;
    format!(
        r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"p-{at}","labels":{{"app":"web","tier":"front","version":"v1"}},"annotations":{{"note":"made by a benchmark"}}}},"spec":{{"containers":[{{"name":"app","image":"registry.example/team/app:1.2.3","env":[{variables}],"resources":{{"requests":{{"cpu":"100m","memory":"128Mi"}},"limits":{{"cpu":"1","memory":"256Mi"}}}},"ports":[{{"containerPort":8080}}],"readinessProbe":{probe},"livenessProbe":{probe}}}],"nodeSelector":{{"disk":"ssd"}}}}}}"#
    )
}
