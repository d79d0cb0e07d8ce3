//! The Metrics API over a kubelet double.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use apiserver_access::outbound::backend::{Backends, KubeletFiles};
use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};

use crate::registry::myself;
use crate::testing::Server;
use crate::tls::Tls;

const ROOT: &str = "/apis/metrics.k8s.io/v1beta1";

/// Serves a summary. Returns the port and the count of requests.
async fn kubelet(server: &Server, summary: Value) -> (u16, Arc<AtomicUsize>) {
    let dir = tempfile::tempdir().unwrap();
    let pair = rcgen::generate_simple_self_signed(["kubelet".to_string()]).unwrap();
    let (certificate, key) = (dir.path().join("crt"), dir.path().join("key"));
    let disk = &*server.api.seams.disk;
    disk.write_atomic(&certificate, pair.cert.pem().as_bytes())
        .unwrap();
    disk.write_atomic(&key, pair.signing_key.serialize_pem().as_bytes())
        .unwrap();
    let tls = Tls::load(&certificate, &key, disk).unwrap();
    let mut listener = server.api.seams.net.listen("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let requests = Arc::new(AtomicUsize::new(0));
    let (count, stop) = (requests.clone(), server.tasks.token());
    server.tasks.spawn("kubelet", async move {
        while let Some(Ok((stream, _))) = stop.run_until_cancelled(listener.accept()).await {
            let stream = TokioIo::new(tls.acceptor().accept(stream).await.unwrap());
            let service = service_fn(|_| async {
                count.fetch_add(1, Ordering::Relaxed);
                Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(summary.to_string()))))
            });
            // The client closes without a TLS alert.
            let _ = http1::Builder::new()
                .serve_connection(stream, service)
                .await;
        }
    });
    (port, requests)
}

fn stats(name: &str, nano_cores: u64, bytes: u64) -> Value {
    let cpu = json!({"time": "2026-01-01T00:00:00Z", "usageNanoCores": nano_cores});
    json!({"name": name, "cpu": cpu, "memory": {"workingSetBytes": bytes}})
}

async fn create_node(server: &Server, name: &str, port: u16, runtime: &str) {
    let node = json!({"metadata": {"name": name}, "status": {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        "conditions": [{"type": "Ready", "status": "True"}],
        "nodeInfo": {"containerRuntimeVersion": runtime},
    }});
    server.create("/api/v1/nodes", &node.to_string()).await.ok();
}

/// Creates a running pod on the node `real`, and returns its UID.
async fn create_pod(server: &Server, name: &str) -> String {
    let pods = "/api/v1/namespaces/default/pods";
    let pod = json!({
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"nodeName": "real", "containers": [{"name": "a", "image": "i"}, {"name": "b", "image": "i"}]},
    });
    server.create(pods, &pod.to_string()).await.ok();
    let running = r#"{"status":{"phase":"Running"}}"#;
    let pod = server
        .ask("PATCH", &format!("{pods}/{name}/status"), running)
        .await
        .ok();
    api::metadata::text(&pod, "uid").to_string()
}

async fn get(server: &Server, path: &str, accept: &str) -> (u16, Value) {
    let (head, body) = server
        .send(
            &myself(),
            "GET",
            &format!("{ROOT}/{path}"),
            &[("accept", accept)],
            b"",
        )
        .await;
    (
        head.status.as_u16(),
        serde_json::from_slice(&body).unwrap_or_default(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn usage_comes_from_one_scrape_of_each_real_node() {
    let first = Server::start().await;
    let backends = Backends::load(
        KubeletFiles::default(),
        vec!["InternalIP".into()],
        &first.api.seams,
    );
    let server = first
        .another_with("two", |parts| parts.backends = backends.unwrap())
        .await;
    server.namespace("default").await;
    let mut pods = Vec::new();
    for name in ["web", "db"] {
        let containers = [stats("a", 250_000_000, 1 << 20), stats("b", 1_500, 1 << 20)];
        pods.push(
            json!({"podRef": {"uid": create_pod(&server, name).await}, "containers": containers}),
        );
    }
    create_pod(&server, "unmeasured").await;
    let (port, requests) = kubelet(
        &server,
        json!({"node": stats("", 2_000_000_000, 3 << 30), "pods": pods}),
    )
    .await;
    create_node(&server, "real", port, "containerd://1").await;
    create_node(&server, "hollow", port, "hollow://1.0").await;
    server.ask("GET", "/api/v1/nodes", "").await.ok();

    let json = "application/vnd.kubernetes.protobuf, application/json";
    let (_, nodes) = get(&server, "nodes", json).await;
    assert_eq!(nodes["items"].as_array().unwrap().len(), 1, "{nodes}");
    assert_eq!(
        nodes["items"][0]["usage"],
        json!({"cpu": "2", "memory": "3Gi"})
    );
    let (_, pod) = get(&server, "namespaces/default/pods/web", json).await;
    assert_eq!(
        (&pod["kind"], &pod["metadata"]["labels"]["app"]),
        (&json!("PodMetrics"), &json!("web"))
    );
    assert_eq!(
        pod["containers"][0],
        json!({"name": "a", "usage": {"cpu": "250m", "memory": "1Mi"}})
    );
    assert_eq!(
        get(&server, "pods", json).await.1["items"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    let (_, table) = get(
        &server,
        "pods?labelSelector=app%3Ddb",
        "application/json;as=Table;g=meta.k8s.io;v=v1",
    )
    .await;
    assert_eq!(table["rows"].as_array().unwrap().len(), 1);
    assert_eq!(
        table["rows"][0]["cells"],
        json!(["db", "250001500n", "2Mi", "10s"])
    );
    assert_eq!(requests.load(Ordering::Relaxed), 1);

    for (path, code) in [
        ("namespaces/default/pods/unmeasured", 404),
        ("nodes/hollow", 404),
        ("secrets", 404),
        ("pods?watch=true", 405),
        ("pods?labelSelector=%3D%3D%3D", 400),
    ] {
        assert_eq!(get(&server, path, json).await.0, code, "{path}");
    }
}
