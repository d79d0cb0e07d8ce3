//! Quotas on a real API server.

use k8s_openapi::api::core::v1 as core;
use kube::api::{DeleteParams, PostParams};
use serde_json::Value;

use super::*;
use crate::controller::Row;
use crate::testing::{Cluster, eventually};

const ROW: Row = Row::of::<ResourceQuotas>("resourcequota-controller", "resourcequota-controller");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_learns_what_is_used_and_what_is_gone() {
    let cluster = Cluster::start().await;
    cluster.server.namespace("a").await;
    let maps = Api::<core::ConfigMap>::namespaced(cluster.admin.clone(), "a");
    let pods = Api::<core::Pod>::namespaced(cluster.admin.clone(), "a");
    let quotas = Api::<ResourceQuota>::namespaced(cluster.admin.clone(), "a");
    for name in ["m", "n"] {
        let map = client::from_value(json!({"metadata": {"name": name}})).unwrap();
        maps.create(&PostParams::default(), &map).await.unwrap();
    }
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "300m"}}}]}});
    pods.create(&PostParams::default(), &client::from_value(pod).unwrap())
        .await
        .unwrap();
    cluster.run(&[ROW]);
    let hard = json!({"configmaps": "5", "count/configmaps": "5", "pods": "5", "requests.cpu": "1", "services": "1"});
    let quota =
        client::from_value(json!({"metadata": {"name": "q"}, "spec": {"hard": hard}})).unwrap();
    quotas.create(&PostParams::default(), &quota).await.unwrap();
    let until_used = async |want: Value| {
        eventually(&format!("{want} is used"), || async {
            let status = quotas.get("q").await.unwrap().status.unwrap_or_default();
            (json!(status.used) == want).then_some(())
        })
        .await;
    };
    until_used(json!({"configmaps": "2", "count/configmaps": "2", "pods": "1", "requests.cpu": "300m", "services": "0"})).await;
    maps.delete("m", &DeleteParams::default()).await.unwrap();
    let ended = Patch::Merge(json!({"status": {"phase": "Succeeded"}}));
    pods.patch_status("p", &PatchParams::default(), &ended)
        .await
        .unwrap();
    until_used(json!({"configmaps": "1", "count/configmaps": "1", "pods": "0", "requests.cpu": "0", "services": "0"})).await;
}

/// The status looks right, but the ledger has the charge of an object that is gone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recount_releases_a_charge_that_a_crashed_server_left_pending() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    server.namespace("a").await;
    let path = "/api/v1/namespaces/a/resourcequotas";
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"secrets": "1"}}});
    server.create(path, &quota.to_string()).await.ok();
    let context = cluster.context(&ROW);
    let queue = Queue::new("test", cluster.seams.rng.clone());
    let controller = ResourceQuotas::start(&context, &queue);
    context.informers.synced().await;
    let key = queue.next().await.unwrap();
    let recount = async || {
        controller.sync(&key).await.unwrap();
        server.ask("GET", &format!("{path}/q"), "").await.ok()
    };
    assert_eq!(
        recount().await,
        recount().await,
        "the second writes nothing"
    );

    let pending = "/trireme/quota-ledgers/a/q/pending/secrets=1";
    server.put_raw(pending, "").await;
    let (secrets, secret) = (
        "/api/v1/namespaces/a/secrets",
        r#"{"metadata":{"name":"s"}}"#,
    );
    assert_eq!(server.create(secrets, secret).await.code, 403);
    recount().await;
    server.create(secrets, secret).await.ok();

    server.put_raw(pending, "").await;
    let Wake::Recount(name) = key.clone() else {
        panic!("{key:?}");
    };
    controller.sync(&Wake::Flush(name)).await.unwrap();
    let flushed = server.ask("GET", &format!("{path}/q"), "").await.ok();
    assert_eq!(flushed.root().text(&["status", "used", "secrets"]), "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resize_frees_quota() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    server.namespace("a").await;
    let containers =
        |cpu: &str| json!([{"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu}}}]);
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": containers("3")}});
    server
        .create("/api/v1/namespaces/a/pods", &pod.to_string())
        .await
        .ok();
    let pods = Api::<core::Pod>::namespaced(cluster.admin.clone(), "a");
    let report = async |cpu| {
        let status = json!({"status": {"phase": "Running", "containerStatuses": containers(cpu)}});
        pods.patch_status("p", &PatchParams::default(), &Patch::Merge(status))
            .await
            .unwrap();
    };
    report("3").await;
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"requests.cpu": "4"}}});
    server
        .create("/api/v1/namespaces/a/resourcequotas", &quota.to_string())
        .await
        .ok();
    cluster.run(&[ROW]);
    let quotas = Api::<ResourceQuota>::namespaced(cluster.admin.clone(), "a");
    let until_used = |cpu: &'static str| {
        let quotas = &quotas;
        eventually(cpu, move || {
            let quotas = quotas.clone();
            async move {
                let used = quotas.get("q").await.unwrap().status?.used?;
                (used["requests.cpu"].0 == cpu).then_some(())
            }
        })
    };
    until_used("3").await;
    let resize = Patch::Strategic(json!({"spec": {"containers": containers("1")}}));
    pods.patch_subresource("resize", "p", &PatchParams::default(), &resize)
        .await
        .unwrap();
    report("1").await;
    until_used("1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_what_a_quota_names_is_watched() {
    let cluster = Cluster::start().await;
    cluster.server.namespace("a").await;
    let path = "/api/v1/namespaces/a/resourcequotas";
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"count/jobs.batch": "1"}}});
    cluster.server.create(path, &quota.to_string()).await.ok();
    let context = cluster.context(&ROW);
    let queue = Queue::new("test", cluster.seams.rng.clone());
    let controller = ResourceQuotas::start(&context, &queue);
    context.informers.synced().await;
    let watched = || -> Vec<String> {
        lock(&controller.watches)
            .keys()
            .map(|one| one.name.clone())
            .collect()
    };
    let key = queue.next().await.unwrap();
    controller.sync(&key).await.unwrap();
    queue.done(&key);
    assert_eq!(watched(), ["jobs"]);
    // The resource goes and comes back, as a CRD may.
    controller.follow(Discovery::default());
    assert!(watched().is_empty());
    controller.follow(Discovery::built_in());
    assert_eq!(queue.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admission_and_recount_charge_claims_as_extended_resources() {
    const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/a/resourceclaims";
    const IMPLICIT: &str = "requests.deviceclass.resource.kubernetes.io/gpu";
    let cluster = Cluster::start().await;
    cluster.server.namespace("a").await;
    cluster.run(&[ROW]);
    let create =
        async |path: &str, body: Value| cluster.server.create(path, &body.to_string()).await;
    let quotas = Api::<ResourceQuota>::namespaced(cluster.admin.clone(), "a");
    let new_quota_counts = async |name: &str, explicit: &str, implicit: &str| {
        let hard = json!({"requests.a.test/gpu": "3", IMPLICIT: "9"});
        let quota = json!({"metadata": {"name": name}, "spec": {"hard": hard}});
        create("/api/v1/namespaces/a/resourcequotas", quota)
            .await
            .ok();
        let used = eventually("the quota is counted", || async {
            quotas.get(name).await.unwrap().status?.used
        });
        let expected = json!({"requests.a.test/gpu": explicit, IMPLICIT: implicit});
        assert_eq!(json!(used.await), expected);
    };
    let class =
        json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": "a.test/gpu"}});
    create(DEVICE_CLASSES, class).await.ok();
    let container =
        json!({"name": "c", "image": "i", "resources": {"limits": {"a.test/gpu": "2"}}});
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [container]}});
    let pod = create("/api/v1/namespaces/a/pods", pod).await.ok();
    new_quota_counts("before", "2", "0").await;

    let claim = |name: &str, count: u32| {
        let uid = api::metadata::text(&pod, "uid");
        let owner =
            json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid, "controller": true});
        let mark = json!({"resource.kubernetes.io/extended-resource-claim": "true"});
        let request = json!({"name": "r", "exactly": {"deviceClassName": "gpu", "count": count}});
        json!({
            "metadata": {"name": name, "annotations": mark, "ownerReferences": [owner]},
            "spec": {"devices": {"requests": [request]}},
        })
    };
    // The pod's requests cover its first claim only.
    create(CLAIMS, claim("first", 2)).await.ok();
    assert_eq!(create(CLAIMS, claim("second", 2)).await.code, 403);
    create(CLAIMS, claim("second", 1)).await.ok();
    new_quota_counts("after", "3", "3").await;
}
