//! Whole environments against an API server.

use apiserver::testing::until;
use node_base::spec::PodExt;
use serde_json::{Value, json};

use super::*;
use crate::objects::tests::ever_changing;
use crate::plugins::CsiDrivers;
use crate::volumes::tests::{Cluster, names, offline};

async fn variables(ctx: &Context, pod: &Pod) -> Result<BTreeMap<String, String>, String> {
    let objects = Objects::new(ctx);
    let volumes = Volumes::new(
        ctx,
        objects.clone(),
        Arc::default(),
        Amounts::new(),
        CsiDrivers::new(ctx),
    );
    let environment = Environment::new(ctx, objects, volumes, Amounts::new());
    let (container, ips) = (&pod.pod_spec().containers[0], ["10.1.0.2".parse().unwrap()]);
    let variables = environment.variables(pod, container, &ips).await;
    variables
        .map(BTreeMap::from_iter)
        .map_err(|error| error.to_string())
}

fn key_ref(variable: &str, kind: &str, name: &str, key: &str, optional: bool) -> Value {
    let selector = json!({ "name": name, "key": key, "optional": optional });
    json!({ "name": variable, "valueFrom": { kind: selector } })
}

#[tokio::test]
async fn sources_apply_in_order_with_and_without_the_api_server() {
    let (cluster, directory) = (Cluster::start().await, tempfile::tempdir().unwrap());
    cluster
        .config_map("c", json!({ "A": "map", "B": "$(A)" }))
        .await;
    cluster.secret("s", json!({ "A": "secret" })).await;
    let service = json!({ "metadata": { "name": "db" }, "spec": { "ports": [{ "port": 5432 }] } });
    cluster
        .apply("Service", "namespaces/web/services/db", service)
        .await;
    let container = json!({
        "envFrom": [{ "configMapRef": { "name": "c" } }, { "prefix": "S_", "secretRef": { "name": "s" } }],
        "env": [
            { "name": "EARLY", "value": "$(A) $(IP) $(DB_SERVICE_PORT)" },
            key_ref("A", "secretKeyRef", "s", "A", false),
            key_ref("UNSET", "configMapKeyRef", "c", "absent", true),
            { "name": "IP", "valueFrom": { "fieldRef": { "fieldPath": "status.podIP" } } },
            { "name": "DB_PORT", "value": "$(IP)" },
        ],
    });
    let pod = cluster.pod("app", json!({}), container).await;
    let ctx = cluster.agent(directory.path());
    let online = variables(&ctx, &pod).await.unwrap();
    let picked = ["A", "B", "S_A", "EARLY", "DB_PORT"].map(|name| &*online[name]);
    assert_eq!(
        picked,
        ["secret", "$(A)", "secret", "map $(IP) 5432", "10.1.0.2"]
    );
    assert!(!online.contains_key("UNSET"));

    let run_dir = &ctx.config.run_dir;
    let has_copy = |kind| {
        let copies = run_dir.join(kind).join(pod.uid());
        copies.exists() && names(copies).iter().any(|name| !name.ends_with(".tmp"))
    };
    let is_saved = || async {
        has_copy("secrets") && has_copy("configmaps") && run_dir.join("service-links.json").exists()
    };
    until("everything is saved", is_saved).await;
    ctx.tasks.shutdown().await;
    assert_eq!(
        variables(&offline(directory.path()), &pod).await,
        Ok(online)
    );
}

#[tokio::test]
async fn a_containers_variables_come_from_one_version_of_an_object() {
    let cluster = Cluster::start().await;
    let directory = tempfile::tempdir().unwrap();
    let mut ctx = cluster.agent(directory.path());
    ever_changing(&cluster, &mut ctx).await;
    let container = json!({
        "envFrom": [{ "configMapRef": { "name": "c" } }],
        "env": [
            key_ref("USER", "configMapKeyRef", "c", "a", false),
            key_ref("PASSWORD", "configMapKeyRef", "c", "b", false),
        ],
    });
    let pod = cluster.pod("app", json!({}), container).await;
    let all = variables(&ctx, &pod).await.unwrap();
    assert_eq!([&all["USER"], &all["PASSWORD"]], [&all["a"]; 2]);
}

#[tokio::test]
async fn bad_references_and_runaway_values_are_errors() {
    let (cluster, directory) = (Cluster::start().await, tempfile::tempdir().unwrap());
    cluster
        .config_map("c", json!({ "a": "x".repeat(100_000) }))
        .await;
    let large =
        (0..70).map(|index| key_ref(&format!("V{index}"), "configMapKeyRef", "c", "a", false));
    for (name, env, message) in [
        (
            "object",
            json!([key_ref("V", "secretKeyRef", "s", "a", false)]),
            "secret \"s\" not found",
        ),
        (
            "key",
            json!([key_ref("V", "configMapKeyRef", "c", "b", false)]),
            "couldn't find key b in ConfigMap web/c",
        ),
        (
            "size",
            large.collect(),
            "the environment is larger than 6291456 bytes",
        ),
    ] {
        let pod = cluster.pod(name, json!({}), json!({ "env": env })).await;
        let result = variables(&cluster.agent(directory.path()), &pod).await;
        assert_eq!(result.unwrap_err(), message);
    }
}
