//! Small changes of Kubernetes 1.37, each checked on both minors.

use std::io::Read;

use api::minor::Minor;
use flate2::read::GzDecoder;
use serde_json::{Value, json};

use crate::registry::myself;
use crate::testing::Server;
use crate::testing::webhooks::{MAPS, config_map, value};

const PODS: &str = "/api/v1/namespaces/default/pods";
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// The result of `observe` on 1.36 and on 1.37.
async fn on_both<T>(observe: impl AsyncFn(&Server) -> T) -> Vec<T> {
    let mut results = Vec::new();
    for minor in [Minor::V1_36, Minor::V1_37] {
        let server = Server::start_at(minor).await;
        server.namespace("default").await;
        results.push(observe(&server).await);
    }
    results
}

fn pod(mut spec: Value) -> Value {
    spec["containers"] = json!([{"name": "c", "image": "i"}]);
    json!({"metadata": {"name": "p", "labels": {"a": "b"}}, "spec": spec})
}

fn crd(rule: &str) -> String {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-validations": [{"rule": rule}]}});
    let versions = ["v2", "v1", "v3"].map(|name| {
        json!({"name": name, "served": name != "v3", "storage": name == "v2", "schema": schema})
    });
    let names = json!({"plural": "things", "kind": "Thing", "shortNames": ["t", "th"]});
    let spec =
        json!({"group": "a.example", "scope": "Cluster", "names": names, "versions": versions});
    json!({"metadata": {"name": "things.a.example"}, "spec": spec}).to_string()
}

async fn rows(server: &Server, path: &str) -> Value {
    let accept = [("accept", "application/json;as=Table;g=meta.k8s.io;v=v1")];
    let (_, body) = server.send(&myself(), "GET", path, &accept, b"").await;
    serde_json::from_slice::<Value>(&body).unwrap()["rows"].take()
}

#[tokio::test]
async fn the_metrics_api_has_v1() {
    let found = on_both(async |server| {
        let request = http::Request::get("/apis/metrics.k8s.io");
        let group = super::whole(super::call(server, myself(), request, "").await).await;
        let group: Value = serde_json::from_slice(&group).unwrap();
        let preferred = group["preferredVersion"]["groupVersion"].as_str().unwrap();
        let list = server
            .ask("GET", &format!("/apis/{preferred}/nodes"), "")
            .await;
        let path = "/apis/metrics.k8s.io/v1/nodes";
        let (head, _) = server.send(&myself(), "GET", path, &[], b"").await;
        json!([value(list)["apiVersion"], head.status.as_u16()])
    });
    assert_eq!(
        found.await,
        [
            json!(["metrics.k8s.io/v1beta1", 404]),
            json!(["metrics.k8s.io/v1", 200])
        ]
    );
}

#[tokio::test]
async fn only_a_watch_list_is_compressed() {
    let found = on_both(async |server| {
        let data = "a".repeat(100_000);
        server
            .create(MAPS, &config_map("m", &json!({"k": data})))
            .await
            .ok();
        let is_compressed = async |query: &str, headers: &[(&'static str, &str)]| {
            let path = format!("{MAPS}?watch=1&timeoutSeconds=1{query}");
            let (head, body) = server.send(&myself(), "GET", &path, headers, b"").await;
            let is_gzip = head.headers.contains_key("content-encoding");
            let mut text = String::new();
            match is_gzip {
                true => GzDecoder::new(&*body).read_to_string(&mut text).unwrap(),
                false => (&*body).read_to_string(&mut text).unwrap(),
            };
            assert!(text.contains(&data));
            assert_eq!(is_gzip, body.len() < data.len());
            is_gzip
        };
        let list =
            "&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan";
        let headers = [("accept-encoding", "gzip"), ("upgrade", "websocket")];
        tokio::join!(
            is_compressed(list, &headers[..1]),
            is_compressed(list, &[]),
            is_compressed(list, &headers),
            is_compressed("", &headers[..1]),
        )
    });
    assert_eq!(
        found.await,
        [(false, false, false, false), (true, false, false, false)]
    );
}

#[tokio::test]
async fn crds_have_more_columns() {
    let found = on_both(async |server| {
        let created = value(server.create(CRDS, &crd("true")).await);
        let cells = rows(server, CRDS).await[0]["cells"].to_string();
        cells.replace(
            &created["metadata"]["creationTimestamp"].to_string(),
            "TIME",
        )
    });
    let wide =
        r#"["things.a.example","Cluster","v1,v2(storage)",TIME,"a.example","Thing","t,th",true]"#;
    assert_eq!(found.await, [r#"["things.a.example",TIME]"#, wide]);
}

#[tokio::test]
async fn only_the_effective_default_class_is_marked() {
    let found = on_both(async |server| {
        let path = "/apis/storage.k8s.io/v1/storageclasses";
        let mark = json!({"storageclass.kubernetes.io/is-default-class": "true"});
        for name in ["b", "a"] {
            let class =
                json!({"metadata": {"name": name, "annotations": mark}, "provisioner": "x.y/z"});
            server.create(path, &class.to_string()).await.ok();
        }
        let rows = rows(server, path).await;
        [0, 1].map(|at| rows[at]["cells"][0].clone())
    });
    assert_eq!(
        found.await,
        [["a (default)", "b (default)"], ["a (default)", "b"]]
    );
}

#[tokio::test]
async fn a_forbidden_eviction_has_a_cause() {
    let found = on_both(async |server| {
        server.create(PODS, &pod(json!({})).to_string()).await.ok();
        let running = r#"{"status":{"phase":"Running"}}"#;
        server
            .ask("PATCH", &format!("{PODS}/p/status"), running)
            .await
            .ok();
        let budget = r#"{"kind":"PodDisruptionBudget","apiVersion":"policy/v1","metadata":{"name":"b","namespace":"default"},
            "spec":{"selector":{}},"status":{"disruptionsAllowed":-1}}"#;
        server
            .put_raw("/registry/poddisruptionbudgets/default/b", budget)
            .await;
        let eviction = r#"{"metadata":{"name":"p"}}"#;
        let answer = server.create(&format!("{PODS}/p/eviction"), eviction).await;
        (
            answer.code,
            answer
                .doc
                .to_string()
                .contains(r#""reason":"DisruptionBudget""#),
        )
    });
    assert_eq!(found.await, [(403, false), (403, true)]);
}

#[tokio::test]
async fn the_baseline_allows_two_more_sysctls() {
    let found = on_both(async |server| {
        let sysctls = ["tcp_slow_start_after_idle", "tcp_notsent_lowat"];
        let sysctls = sysctls.map(|name| json!({"name": format!("net.ipv4.{name}"), "value": "1"}));
        let pod = pod(json!({"securityContext": {"sysctls": sysctls}})).to_string();
        let mut codes = Vec::new();
        for version in ["v1.36", "v1.37", "latest"] {
            let labels = json!({"metadata": {"labels": {
                "pod-security.kubernetes.io/enforce": "baseline",
                "pod-security.kubernetes.io/enforce-version": version,
            }}});
            server
                .ask("PATCH", "/api/v1/namespaces/default", &labels.to_string())
                .await
                .ok();
            // A list waits for the cache.
            server.ask("GET", "/api/v1/namespaces", "").await.ok();
            codes.push(
                server
                    .create(&format!("{PODS}?dryRun=All"), &pod)
                    .await
                    .code,
            );
        }
        codes
    });
    assert_eq!(found.await, [[403, 403, 403], [403, 201, 201]]);
}

#[tokio::test]
async fn a_status_update_keeps_the_claim_statuses() {
    let found = on_both(async |server| {
        let pod = pod(json!({"resourceClaims": [{"name": "a", "resourceClaimTemplateName": "t"}]}))
            .to_string();
        server.create(PODS, &pod).await.ok();
        let path = format!("{PODS}/p/status");
        let status = r#"{"status":{"resourceClaimStatuses":[{"name":"a"}]}}"#;
        server.ask("PATCH", &path, status).await.ok();
        value(server.ask("PUT", &path, &pod).await)["status"]["resourceClaimStatuses"].is_array()
    });
    assert_eq!(found.await, [false, true]);
}

#[tokio::test]
async fn validation_changes_at_finalization() {
    let server = Server::start_at(Minor::V1_36).await;
    server.namespace("default").await;
    server.create(PODS, &pod(json!({})).to_string()).await.ok();
    let orphan =
        r#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"m","namespace":"gone"}}"#;
    server.put_raw("/registry/configmaps/gone/m", orphan).await;
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    let deployment = |name: &str| {
        let template = pod(json!({"volumes": [{"name": "v", "image": {}}]}));
        let spec = json!({"selector": {"matchLabels": {"a": "b"}}, "template": template});
        json!({"metadata": {"name": name}, "spec": spec}).to_string()
    };
    server.create(deployments, &deployment("old")).await.ok();
    let webhooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    let reserved = r#"{"metadata":{"name":"a.static.k8s.io"}}"#;
    let binding = r#"{"metadata":{"name":"p"},"target":{"name":"NO NODE"}}"#;
    let uid =
        r#"{"status":{"containerStatuses":[{"name":"c","user":{"linux":{"uid":4294967295}}}]}}"#;
    let label = r#"{"metadata":{"labels":{"a":"b"}}}"#;
    let costly = crd("self.metadata.name.contains(self.metadata.name)");
    let cases: [(&str, &str, &str, [u16; 2]); 8] = [
        ("POST", deployments, &deployment("new"), [201, 422]),
        ("PATCH", &format!("{deployments}/old"), label, [200, 200]),
        ("POST", webhooks, reserved, [201, 422]),
        ("POST", &format!("{PODS}/p/binding"), binding, [201, 422]),
        ("PATCH", &format!("{PODS}/p/status"), uid, [422, 200]),
        (
            "PATCH",
            "/api/v1/namespaces/gone/configmaps/m",
            label,
            [404, 200],
        ),
        ("POST", CRDS, &costly, [422, 201]),
        ("POST", CRDS, &crd("[1].includes(1)"), [422, 422]),
    ];
    let check = async |round: usize| {
        for (method, path, body, codes) in cases {
            let answer = server
                .ask(method, &format!("{path}?dryRun=All"), body)
                .await;
            assert_eq!(answer.code, codes[round], "{path}: {}", answer.doc);
        }
    };
    check(0).await;
    server.finalize().await;
    check(1).await;
}
