//! All controllers on a standby, and in the terms that follow.

use std::sync::Mutex;

use client::View as _;
use client::transport::transport;
use futures::FutureExt;
use http::{Method, Request};
use k8s_openapi::api::core::v1::{ConfigMap, Endpoints};
use kube::Api;
use kube::api::ListParams;
use kube::client::Body;
use seams::lock;
use serde_json::{Value, json};
use tower::Service as _;

use super::*;
use crate::cloud;
use crate::testing::{Cluster, eventually, gone};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SERVICES: &str = "/api/v1/namespaces/default/services";

async fn create(cluster: &Cluster, path: &str, object: Value) -> String {
    let created = cluster.server.create(path, &object.to_string()).await.ok();
    created.root().text(&["metadata", "uid"]).to_string()
}

fn lead(manager: &Arc<Manager>) -> Tasks {
    let term = manager.tasks.child();
    let tasks = term.clone();
    let manager = manager.clone();
    term.spawn("leader", async move { manager.run(None, &tasks).await });
    term
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_only_watches_and_each_term_finishes_what_was_left() {
    let cluster = Cluster::start().await;
    let actions = Arc::<Mutex<Vec<String>>>::default();
    let parts = (cluster.access.clone(), actions.clone());
    let access = Access::new("kube-controller-manager", move |identity| {
        let inner = parts.0.transport(identity, None);
        let actions = parts.1.clone();
        let is_informer = *identity == Identity::Component;
        transport(tower::service_fn(move |request: Request<Body>| {
            if !is_informer || request.method() != Method::GET {
                lock(&actions).push(request.uri().to_string());
            }
            inner.clone().call(request)
        }))
    });
    let mut provider = cluster.seams.net.listen("127.0.0.1:0").await.unwrap();
    let rows = [CONTROLLERS, cloud::CONTROLLERS].concat();
    let settings = Settings {
        cloud: cloud::Config::Grpc(provider.local_addr().unwrap().to_string()),
        controllers: rows.iter().map(|row| row.name.to_string()).collect(),
        ..Settings::default()
    };
    let manager = Arc::new(Manager::new(
        &rows,
        access,
        settings,
        &cluster.seams,
        &cluster.tasks,
    ));
    manager.warm();
    let maps: Api<ConfigMap> = Api::namespaced(cluster.admin.clone(), "default");
    let endpoints: Api<Endpoints> = Api::namespaced(cluster.admin.clone(), "default");
    for name in ["first", "second"] {
        let named = json!({"metadata": {"name": name}});
        create(&cluster, "/api/v1/nodes", named.clone()).await;
        let uid = create(&cluster, MAPS, named).await;
        let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid});
        let child = json!({"metadata": {"name": "child", "ownerReferences": [owner]}});
        create(&cluster, MAPS, child).await;
        maps.delete(name, &Default::default()).await.unwrap();
        let spec = json!({"type": "LoadBalancer", "selector": {"a": "b"}, "ports": [{"port": 80}]});
        create(
            &cluster,
            SERVICES,
            json!({"metadata": {"name": name}, "spec": spec}),
        )
        .await;
        let list = maps.list(&ListParams::default()).await.unwrap();
        let revision = list.metadata.resource_version.unwrap().parse().unwrap();
        for row in &rows {
            let context = manager.silent_context(row);
            (row.warm)(&context);
            context.informers.caught_up(revision).await;
        }
        assert_eq!(*lock(&actions), [""; 0]);
        if name == "first" {
            assert!(provider.accept().now_or_never().is_none());
        }

        let term = lead(&manager);
        gone(&maps, "child").await;
        eventually("the Service is synced", async || {
            endpoints.get(name).await.ok()
        })
        .await;
        term.shutdown().await;
        assert!(!std::mem::take(&mut *lock(&actions)).is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_visits_objects_that_are_not_recent() {
    // More than count as recent after a list.
    const COUNT: usize = 130;
    let cluster = Cluster::start().await;
    let spec = json!({"clusterIP": "None", "selector": {"a": "b"}});
    for id in 0..COUNT {
        let service = json!({"metadata": {"name": format!("s{id}")}, "spec": spec});
        create(&cluster, SERVICES, service).await;
    }
    cluster.run(&[Row::of::<EndpointsController>(
        "endpoints-controller",
        "endpoint-controller",
    )]);
    let endpoints: Api<Endpoints> = Api::namespaced(cluster.admin.clone(), "default");
    eventually("every Service has Endpoints", async || {
        let all = endpoints.list(&ListParams::default()).await.ok()?;
        let ours = all.iter().filter(|one| one.name().starts_with('s'));
        (ours.count() == COUNT).then_some(())
    })
    .await;
}
