//! The caches against an API server with the Node authorizer.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use apiserver::testing::until;
use futures::future::join_all;
use kube::client::Body;
use serde_json::json;

use super::*;
use crate::volumes::tests::{Cluster, names, offline};

/// Creates the large ConfigMap `c`. Each read of it finds another value in its keys `a` and `b`, and no copy is current.
pub(crate) async fn ever_changing(cluster: &Cluster, ctx: &mut Context) {
    let data = json!({ "a": "x".repeat(watched::MAX_KEPT_BYTES) });
    cluster.config_map("c", data).await;
    let client = ctx.client.clone();
    let reads = AtomicUsize::new(0);
    let send = move |request: http::Request<Body>| {
        let client = client.clone();
        let value = reads.fetch_add(1, Ordering::SeqCst).to_string();
        async move {
            if !request.uri().path().ends_with("/c") {
                return client.send(request).await;
            }
            let object = json!({ "metadata": { "name": "c" }, "data": { "a": value, "b": value } });
            Ok(http::Response::new(object.to_string().into_bytes().into()))
        }
    };
    ctx.client = kube::Client::new(tower::service_fn(send), "web");
}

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
    objects.config_maps.save(pod.uid()).await.unwrap();
    let copies = names(ctx.config.run_dir.join("configmaps").join(pod.uid()));
    assert_eq!(copies.len() as u64, cache::MAX_POD_COPY_BYTES / 1_000_000);
}

#[tokio::test]
async fn a_large_object_is_read_from_a_current_copy_or_the_api_server() {
    let cluster = Cluster::start().await;
    let directory = tempfile::tempdir().unwrap();
    let spec = json!({ "imagePullSecrets": [{ "name": "s" }] });
    let pod = cluster.pod("app", spec, json!({})).await;
    let mut ctx = cluster.agent(directory.path());
    // Fails single reads on demand, while the watches go on.
    let is_down = Arc::new(AtomicBool::new(false));
    let client = ctx.client.clone();
    let refuses = is_down.clone();
    let send = move |request: http::Request<Body>| {
        let is_refused = refuses.load(Ordering::SeqCst) && request.uri().path().ends_with("/s");
        let client = client.clone();
        async move {
            match is_refused {
                true => Err(kube::Error::Service("down".into())),
                false => client.send(request).await,
            }
        }
    };
    ctx.client = kube::Client::new(tower::service_fn(send), "web");
    let objects = Objects::new(&ctx);
    objects.register(&pod);
    let value = async |objects: &Objects| {
        let secret = objects.secret("web", "s").await?;
        let value = secret.map(|one| one.data.as_ref().unwrap()["a"].0[0]);
        Ok::<_, ObjectError>(value)
    };
    let set = async |letter: &str, bytes| {
        let data = json!({ "a": letter.repeat(bytes) });
        cluster.secret("s", data).await;
    };
    let holds = |letter| {
        let value = value(&objects);
        async move { value.await == Ok(Some(letter)) }
    };
    set("a", 1).await;
    until("the small Secret is seen", || holds(b'a')).await;
    set("b", watched::MAX_KEPT_BYTES).await;
    until("the grown Secret is seen", || holds(b'b')).await;
    let large = Arc::downgrade(&objects.secret("web", "s").await.unwrap().unwrap());
    until("it is freed", || async { large.strong_count() == 0 }).await;

    let is_saved = || async {
        is_down.store(true, Ordering::SeqCst);
        let is_saved = holds(b'b').await;
        is_down.store(is_saved, Ordering::SeqCst);
        is_saved
    };
    until("the copy serves without the API server", is_saved).await;
    set("c", watched::MAX_KEPT_BYTES).await;
    let fails = || async { matches!(value(&objects).await, Err(ObjectError::Fetch(_))) };
    until("the old copy is no longer used", fails).await;
    is_down.store(false, Ordering::SeqCst);
    until("the new version is read", || holds(b'c')).await;

    ctx.tasks.shutdown().await;
    objects.secrets.save(pod.uid()).await.unwrap();
    let restarted = Objects::new(&offline(directory.path()));
    restarted.register(&pod);
    assert_eq!(value(&restarted).await, Ok(Some(b'c')));
}

#[tokio::test]
async fn concurrent_readers_of_a_large_object_share_one_read() {
    let cluster = Cluster::start().await;
    let directory = tempfile::tempdir().unwrap();
    let mut ctx = cluster.agent(directory.path());
    ever_changing(&cluster, &mut ctx).await;
    let container = json!({ "envFrom": [{ "configMapRef": { "name": "c" } }] });
    let objects = Objects::new(&ctx);
    objects.register(&*cluster.pod("app", json!({}), container).await);
    let read = || objects.config_map("web", "c");
    until("the watch has synced", || async { read().await.is_ok() }).await;

    let all = join_all((0..8).map(|_| read())).await;
    assert_eq!(all, vec![all[0].clone(); 8]);
    assert_ne!(read().await, all[0]);
}
