//! The caches against an API server with the Node authorizer.

use apiserver::testing::until;
use serde_json::json;

use super::*;
use crate::volumes::tests::{Cluster, names, offline};

#[tokio::test]
async fn a_watch_lasts_until_its_last_pod_is_unregistered() {
    let (cluster, directory) = (Cluster::start().await, tempfile::tempdir().unwrap());
    let objects = Objects::new(&cluster.agent(directory.path()));
    let spec = json!({ "imagePullSecrets": [{ "name": "s" }] });
    let first = cluster.pod("first", spec.clone(), json!({})).await;
    let second = cluster.pod("second", spec, json!({})).await;
    for pod in [&first, &first, &second] {
        objects.register(pod);
    }
    assert_eq!(objects.secret("web", "s").await, Ok(None));

    objects.unregister(first.uid());
    cluster.secret("s", json!({ "a": "1" })).await;
    let exists = || async { objects.secret("web", "s").await.unwrap().is_some() };
    until("the Secret is seen", exists).await;

    objects.unregister(second.uid());
    let error = objects.secret("web", "s").await.unwrap_err();
    assert!(matches!(error, ObjectError::Unregistered { .. }));
}

#[tokio::test]
async fn copies_serve_a_restart_and_are_removed_by_uid() {
    let (cluster, directory) = (Cluster::start().await, tempfile::tempdir().unwrap());
    cluster.config_map("present", json!({ "a": "1" })).await;
    let sources = ["present", "absent"].map(|name| json!({ "configMapRef": { "name": name } }));
    let pod = cluster
        .pod("app", json!({}), json!({ "envFrom": sources }))
        .await;
    let ctx = cluster.agent(directory.path());
    Objects::new(&ctx).register(&pod);
    let copies = ctx.config.run_dir.join("configmaps").join(pod.uid());
    let is_complete = |name: &&String| !name.ends_with(".tmp");
    let saved =
        || async { copies.exists() && names(&copies).iter().filter(is_complete).count() == 2 };
    until("both are saved", saved).await;
    ctx.tasks.shutdown().await;

    let ctx = offline(directory.path());
    let objects = Objects::new(&ctx);
    objects.register(&pod);
    let present = objects.config_map("web", "present").await.unwrap().unwrap();
    assert_eq!(json!(present.data), json!({ "a": "1" }));
    assert_eq!(objects.config_map("web", "absent").await, Ok(None));
    ctx.tasks.shutdown().await;

    Objects::new(&offline(directory.path())).unregister(pod.uid());
    until("the copies are removed", || async { !copies.exists() }).await;
}

#[tokio::test]
async fn an_unreadable_object_is_not_absent() {
    let directory = tempfile::tempdir().unwrap();
    let objects = Objects::new(&offline(directory.path()));
    let spec = json!({ "imagePullSecrets": [{ "name": "s" }] });
    objects.register(&crate::volumes::tests::pod(spec));
    let error = objects.secret("web", "s").await.unwrap_err();
    assert!(matches!(error, ObjectError::SyncTimeout { .. }));
}

#[tokio::test]
async fn a_pod_gets_a_bounded_number_of_watches() {
    let directory = tempfile::tempdir().unwrap();
    let objects = Objects::new(&offline(directory.path()));
    let secrets = (0..MAX_POD_OBJECTS).map(|index| json!({ "name": format!("s{index}") }));
    for secrets in [secrets.collect(), json!([{ "name": "extra" }])] {
        objects.register(&crate::volumes::tests::pod(
            json!({ "imagePullSecrets": secrets }),
        ));
    }
    let error = objects.secret("web", "extra").await.unwrap_err();
    assert!(matches!(error, ObjectError::Unregistered { .. }));
}

#[tokio::test]
async fn a_pods_copies_are_bounded() {
    let (cluster, directory) = (Cluster::start().await, tempfile::tempdir().unwrap());
    let mut sources = Vec::new();
    for index in 0..20 {
        let name = format!("c{index}");
        cluster
            .config_map(&name, json!({ "a": "x".repeat(1_000_000) }))
            .await;
        sources.push(json!({ "configMapRef": { "name": name } }));
    }
    let pod = cluster
        .pod("app", json!({}), json!({ "envFrom": sources }))
        .await;
    let ctx = cluster.agent(directory.path());
    let objects = Objects::new(&ctx);
    objects.register(&pod);
    for index in 0..20 {
        let name = format!("c{index}");
        let is_seen = || async { matches!(objects.config_map("web", &name).await, Ok(Some(_))) };
        until("the ConfigMap is seen", is_seen).await;
    }
    ctx.tasks.shutdown().await;
    objects.config_maps.save(pod.uid()).unwrap();
    let copies = names(ctx.config.run_dir.join("configmaps").join(pod.uid()));
    assert_eq!(copies.len() as u64, cache::MAX_POD_COPY_BYTES / 1_000_000);
}
