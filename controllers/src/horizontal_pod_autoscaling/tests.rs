//! Scaling to and from zero against a real API server, with a scripted external metric.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};

use futures::FutureExt as _;
use http::{Request, Response};
use kube::client::Body;
use serde_json::json;

use super::*;
use crate::controller::Row;
use crate::testing::{Cluster, eventually, from};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/ns/deployments";

#[derive(Default)]
struct Script {
    queue_length: AtomicU32,
    fails_status_writes: AtomicBool,
}

fn scripted(real: kube::Client, script: Arc<Script>) -> kube::Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let path = request.uri().path();
        let (code, body) = if path.starts_with("/apis/external.metrics.k8s.io/") {
            let value = script.queue_length.load(SeqCst).to_string();
            (200, json!({"items": [{"value": value}]}))
        } else if path.ends_with("/status") && script.fails_status_writes.load(SeqCst) {
            (409, json!({"code": 409, "reason": "Conflict"}))
        } else {
            let real = real.clone();
            return async move { real.send(request).await }.boxed();
        };
        let body = Body::from(body.to_string().into_bytes());
        let response = Response::builder().status(code).body(body).unwrap();
        async move { Ok(response) }.boxed()
    });
    kube::Client::new(service, "default")
}

/// Creates the Deployment `web` and its autoscaler.
async fn create_web(cluster: &Cluster) -> Api<HorizontalPodAutoscaler> {
    let server = &cluster.server;
    server.namespace("ns").await;
    let web = json!({"metadata": {"name": "web"}, "spec": {"selector": {"matchLabels": {"a": "b"}},
        "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}}});
    server.create(DEPLOYMENTS, &web.to_string()).await.ok();
    let autoscaler = from(
        json!({"metadata": {"name": "web"}, "spec": {"minReplicas": 0, "maxReplicas": 5,
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
        "behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}},
        "metrics": [{"type": "External", "external": {"metric": {"name": "queue"},
            "target": {"type": "AverageValue", "averageValue": "1"}}}]}}),
    );
    let api = Api::<HorizontalPodAutoscaler>::namespaced(cluster.admin.clone(), "ns");
    api.create(&PostParams::default(), &autoscaler)
        .await
        .unwrap();
    api
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_target_scales_to_zero_only_once_that_is_recorded() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let api = create_web(&cluster).await;
    let script = Arc::<Script>::default();
    let mut context = cluster.context(&Row::of::<Autoscaling>("test", "horizontal-pod-autoscaler"));
    context.client = scripted(context.client, script.clone());
    let controller = Autoscaling::start(&context, &Queue::new("test", context.seams.rng.clone()));
    context.informers.synced().await;
    // Syncs once, and returns the target's replicas.
    let sync = async || {
        let stored = api.get("web").await.unwrap();
        eventually("the informer has caught up", || async {
            let cached = controller.autoscalers.get("ns", "web");
            cached.filter(|cached| cached.version() == stored.version())
        })
        .await;
        controller.sync(&Key::new("ns", "web")).await.unwrap();
        let web = server
            .ask("GET", &format!("{DEPLOYMENTS}/web"), "")
            .await
            .ok();
        web.root().path(&["spec", "replicas"]).unwrap().as_i64()
    };
    let condition = async || {
        let status = api.get("web").await.unwrap().status.unwrap();
        assert!(status.last_scale_time.is_some());
        let mut all = status.conditions.into_iter().flatten();
        let found = all.find(|one| one.type_ == "ScaledToZero").unwrap();
        assert_eq!(found.observed_generation, Some(1));
        found.status
    };

    script.fails_status_writes.store(true, SeqCst);
    assert_eq!([sync().await, sync().await], [Some(1); 2]);
    script.fails_status_writes.store(false, SeqCst);
    assert_eq!(sync().await, Some(0));
    assert_eq!(condition().await, "True");
    script.queue_length.store(3, SeqCst);
    let stale = api.get("web").await.unwrap();
    assert_eq!(sync().await, Some(3));
    assert_eq!(condition().await, "False");

    // Nothing is scaled while the informer lacks the last status write.
    let now = context.seams.clock.now();
    assert!(!controller.written.are_shown_by(&stale, now));
    controller.written.wrote(stale.uid(), Some("999999"), now);
    script.queue_length.store(5, SeqCst);
    assert_eq!(sync().await, Some(3));
}
