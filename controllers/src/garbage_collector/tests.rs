//! Garbage on a real API server.

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::api::rbac::v1::Role;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use serde_json::{Value, json};

use super::*;
use crate::controller::Row;
use crate::metadata::Meta;
use crate::testing::{Cluster, eventually, gone};

const ROW: Row =
    Row::of::<GarbageCollector>("garbage-collector-controller", "generic-garbage-collector");

async fn cluster() -> (Cluster, Api<ConfigMap>) {
    let cluster = Cluster::start().await;
    cluster.server.namespace("a").await;
    cluster.run(&[ROW]);
    let maps = Api::namespaced(cluster.admin.clone(), "a");
    (cluster, maps)
}

async fn make(maps: &Api<ConfigMap>, name: &str, owners: &[&ConfigMap]) -> ConfigMap {
    let owners = owners.iter().map(|owner| {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "name": owner.metadata.name, "uid": owner.metadata.uid,
            "blockOwnerDeletion": true})
    });
    make_owned(maps, name, owners.collect()).await
}

async fn make_owned(maps: &Api<ConfigMap>, name: &str, owners: Vec<Value>) -> ConfigMap {
    let map = json!({"metadata": {"name": name, "ownerReferences": owners}});
    maps.create(&PostParams::default(), &client::from_value(map).unwrap())
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dependents_go_with_their_owner_or_stay_as_orphans() {
    let (_cluster, maps) = cluster().await;
    let owner = make(&maps, "owner", &[]).await;
    let child = make(&maps, "child", &[&owner]).await;
    make(&maps, "grandchild", &[&child]).await;
    maps.delete("owner", &DeleteParams::background())
        .await
        .unwrap();
    gone(&maps, "grandchild").await;
    gone(&maps, "child").await;

    let owner = make(&maps, "owner", &[]).await;
    make(&maps, "child", &[&owner]).await;
    maps.delete("owner", &DeleteParams::orphan()).await.unwrap();
    gone(&maps, "owner").await;
    let child = maps.get("child").await.unwrap();
    assert!(child.metadata.owner_references.is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_the_foreground_the_owner_goes_last_and_cycles_end() {
    let (_cluster, maps) = cluster().await;
    let owner = make(&maps, "owner", &[]).await;
    make(&maps, "child", &[&owner]).await;
    let held = json!({"metadata": {"finalizers": ["example.com/held"]}});
    let patch = |patch: Value| kube::api::Patch::Merge(patch);
    maps.patch("child", &Default::default(), &patch(held))
        .await
        .unwrap();
    maps.delete("owner", &DeleteParams::foreground())
        .await
        .unwrap();
    eventually("the child is deleted", || async {
        maps.get("child").await.unwrap().metadata.deletion_timestamp
    })
    .await;
    assert!(
        maps.get_opt("owner").await.unwrap().is_some(),
        "it waits for the child"
    );
    maps.patch(
        "child",
        &Default::default(),
        &patch(json!({"metadata": {"finalizers": null}})),
    )
    .await
    .unwrap();
    gone(&maps, "owner").await;

    let one = make(&maps, "one", &[]).await;
    let two = make(&maps, "two", &[&one]).await;
    let three = make(&maps, "three", &[&two]).await;
    let circle = json!({"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "three",
        "uid": three.metadata.uid, "blockOwnerDeletion": true}]}});
    maps.patch("one", &Default::default(), &patch(circle))
        .await
        .unwrap();
    maps.delete("one", &DeleteParams::foreground())
        .await
        .unwrap();
    for name in ["one", "two", "three"] {
        gone(&maps, name).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owners_are_who_they_are_and_not_who_has_their_name() {
    let (cluster, maps) = cluster().await;
    let owner = make(&maps, "owner", &[]).await;
    make_owned(
        &maps,
        "lost",
        vec![json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": "another"})],
    )
    .await;
    gone(&maps, "lost").await;
    make_owned(&maps, "half", vec![
        json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "nobody", "uid": "nobody"}),
        json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": owner.metadata.uid}),
    ])
    .await;
    eventually("the owner that is none is removed", || async {
        let owners = maps
            .get("half")
            .await
            .unwrap()
            .metadata
            .owner_references
            .unwrap();
        (owners.len() == 1).then_some(())
    })
    .await;
    // An unknown kind holds an object: it may be served later.
    make_owned(
        &maps,
        "unknown",
        vec![json!({"apiVersion": "x.example/v1", "kind": "X", "name": "x", "uid": "x"})],
    )
    .await;
    // The cluster's own objects may own what is in a namespace.
    let nodes = Api::<k8s_openapi::api::core::v1::Node>::all(cluster.admin.clone());
    let node: k8s_openapi::api::core::v1::Node =
        client::from_value(json!({"metadata": {"name": "n"}})).unwrap();
    let node = nodes.create(&PostParams::default(), &node).await.unwrap();
    make_owned(
        &maps,
        "of-node",
        vec![json!({"apiVersion": "v1", "kind": "Node", "name": "n", "uid": node.metadata.uid})],
    )
    .await;
    nodes.delete("n", &DeleteParams::default()).await.unwrap();
    gone(&maps, "of-node").await;
    assert!(maps.get_opt("unknown").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_is_not_read_as_a_query() {
    let (cluster, maps) = cluster().await;
    let owner = make(&maps, "owner", &[]).await;
    let roles = Api::<Role>::namespaced(cluster.admin.clone(), "a");
    let reference = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": owner.metadata.uid});
    let role = json!({"metadata": {"name": "a?b", "ownerReferences": [reference]}});
    roles
        .create(&PostParams::default(), &client::from_value(role).unwrap())
        .await
        .unwrap();
    maps.delete("owner", &DeleteParams::default())
        .await
        .unwrap();
    gone(&roles, "a?b").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_done_before_it_is_known_who_depends_on_whom() {
    let mut cluster = Cluster::start().await;
    cluster.server.namespace("a").await;
    let maps: Api<ConfigMap> = Api::namespaced(cluster.admin.clone(), "a");
    let secrets: Api<Secret> = Api::namespaced(cluster.admin.clone(), "a");
    let owner = make(&maps, "owner", &[]).await;
    let child = json!({"metadata": {"name": "child", "ownerReferences": [
        {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": owner.metadata.uid}]}});
    let child = client::from_value(child).unwrap();
    secrets
        .create(&PostParams::default(), &child)
        .await
        .unwrap();
    maps.delete("owner", &DeleteParams::orphan()).await.unwrap();
    // A new leader hears of the secrets last.
    let is_held = cluster.hold("/api/v1/secrets", true);
    cluster.run(&[ROW]);
    let too_early = timeout(Duration::from_secs(1), gone(&maps, "owner")).await;
    assert!(too_early.is_err(), "the owner waits for its dependents");
    is_held.send_replace(false);
    gone(&maps, "owner").await;
    let child = secrets.get("child").await.unwrap();
    assert!(child.metadata.owner_references.is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_foreground_and_orphan_deletions_wait_for_new_kinds() {
    let cluster = Cluster::start().await;
    cluster.server.namespace("a").await;
    let maps: Api<ConfigMap> = Api::namespaced(cluster.admin.clone(), "a");
    let mut uids = Vec::new();
    for (name, how) in [
        ("background", DeleteParams::background()),
        ("foreground", DeleteParams::foreground()),
        ("orphan", DeleteParams::orphan()),
    ] {
        let owner = make(&maps, name, &[]).await;
        let child = make(&maps, &format!("of-{name}"), &[&owner]).await;
        maps.delete(name, &how).await.unwrap();
        uids.push([owner, child].map(|one| Uid::new(&one.metadata.uid.unwrap())));
    }
    let context = cluster.context(&ROW);
    let queue = Queue::new("test", cluster.seams.rng.clone());
    let collector = GarbageCollector::start(&context, &queue);
    collector.refresh().await.unwrap();
    *lock(&collector.deferred) = Some(BTreeSet::new());
    let waiting = [
        collector.shared.task(Task::Delete, uids[1][1].clone()),
        collector.shared.task(Task::Orphan, uids[2][0].clone()),
    ];
    let background = collector.shared.task(Task::Delete, uids[0][1].clone());
    for task in waiting.iter().chain([&background]) {
        collector.sync(task).await.unwrap();
    }
    assert_eq!(*lock(&collector.deferred), Some(waiting.into()));
    for (name, exists) in [
        ("of-background", false),
        ("of-foreground", true),
        ("orphan", true),
    ] {
        assert_eq!(
            maps.get_opt(name).await.unwrap().is_some(),
            exists,
            "{name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owner_whose_kind_is_not_served_keeps_its_dependents() {
    const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    const OWNERS: &str = "/apis/x.example/v1/owners";
    let mut cluster = Cluster::start().await;
    let is_held = cluster.hold(OWNERS, false);
    let server = &cluster.server;
    let maps: Api<ConfigMap> = Api::namespaced(cluster.admin.clone(), "default");
    let versions = |served: bool| {
        let schema = json!({"openAPIV3Schema": {"type": "object"}});
        json!([{"name": "v1", "served": served, "storage": true, "schema": schema}])
    };
    let names = json!({"plural": "owners", "kind": "Owner"});
    let spec = json!({"group": "x.example", "scope": "Cluster", "names": names, "versions": versions(true)});
    let definition = json!({"metadata": {"name": "owners.x.example"}, "spec": spec});
    server
        .create(DEFINITIONS, &definition.to_string())
        .await
        .ok();
    let path = format!("{DEFINITIONS}/owners.x.example");
    let wait_until_served = async |served: bool| {
        eventually("discovery follows", async || {
            let catalog = Discovery::fetch(&cluster.admin).await.unwrap();
            (catalog.of_kind("x.example/v1", "Owner").is_some() == served).then_some(())
        })
        .await;
    };
    let serve = async |served: bool| {
        let patch = json!({"spec": {"versions": versions(served)}}).to_string();
        let request =
            http::Request::patch(&path).header("content-type", "application/merge-patch+json");
        cluster
            .admin
            .request_text(request.body(patch.into()).unwrap())
            .await
            .unwrap();
        wait_until_served(served).await;
    };
    wait_until_served(true).await;
    let owner = r#"{"apiVersion":"x.example/v1","kind":"Owner","metadata":{"name":"o"}}"#;
    let owner = server.create(OWNERS, owner).await.ok();
    let uid = owner.root().text(&["metadata", "uid"]);
    let reference = json!({"apiVersion": "x.example/v1", "kind": "Owner", "name": "o", "uid": uid});
    let child = make_owned(&maps, "child", vec![reference]).await;
    let task = Task::Delete(Uid::new(&child.metadata.uid.unwrap()), "".into());
    let queue = Queue::new("test", cluster.seams.rng.clone());
    let context = cluster.context(&ROW);
    let collector = GarbageCollector::start(&context, &queue);
    collector.refresh().await.unwrap();

    serve(false).await;
    for catalog in ["stale", "current"] {
        collector.sync(&task).await.unwrap();
        assert!(maps.get_opt("child").await.unwrap().is_some(), "{catalog}");
        collector.refresh().await.unwrap();
    }

    // The deletion of the definition is proof, even if the watch misses that of the owner.
    serve(true).await;
    collector.refresh().await.unwrap();
    is_held.send_replace(true);
    let definition = server.ask("GET", &path, "").await.ok();
    let definition = Uid::new(definition.root().text(&["metadata", "uid"]));
    server.ask("DELETE", &path, "").await.ok();
    wait_until_served(false).await;
    eventually("the collector has seen it", async || {
        collector
            .shared
            .graph()
            .item(&definition)
            .is_none()
            .then_some(())
    })
    .await;
    collector.refresh().await.unwrap();
    collector.sync(&task).await.unwrap();
    assert!(maps.get_opt("child").await.unwrap().is_none());
}

/// On one thread, a new informer cannot sync before the test yields.
#[tokio::test]
async fn only_informers_of_built_in_resources_outlast_a_term() {
    let cluster = Cluster::start().await;
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let versions = json!([{"name": "v1", "served": true, "storage": true, "schema": schema}]);
    let names = json!({"plural": "widgets", "kind": "Widget"});
    let spec =
        json!({"group": "x.example", "scope": "Cluster", "names": names, "versions": versions});
    let definition = json!({"metadata": {"name": "widgets.x.example"}, "spec": spec}).to_string();
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    cluster.server.create(definitions, &definition).await.ok();
    let context = cluster.context(&ROW);
    let queue = Queue::new("test", cluster.seams.rng.clone());
    let collector = GarbageCollector::start(&context, &queue);
    eventually("the collector knows widgets", async || {
        collector.refresh().await.unwrap();
        let catalog = collector.catalog();
        catalog.of_kind("x.example/v1", "Widget").map(drop)
    })
    .await;
    let is_running = |group, resource| {
        let informers = &context.informers;
        informers
            .borrow_resource::<Meta>(group, "v1", resource)
            .is_synced()
    };
    assert!(is_running("x.example", "widgets"));
    drop(collector);
    assert!(!is_running("x.example", "widgets"));
    assert!(is_running("", "configmaps"));
}
