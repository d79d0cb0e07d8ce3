//! Budgets against a real API server.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;

use super::{Disruption, Wake};
use crate::controller::{Controller, Row};
use crate::testing::{Cluster, eventually, from};

const ROWS: &[Row] = &[Row::of::<Disruption>(
    "disruption-controller",
    "disruption-controller",
)];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_budget_counts_its_ready_pods() {
    let cluster = Cluster::start().await;
    cluster.server.namespace("default").await;
    cluster.run(ROWS);
    let budgets: Api<PodDisruptionBudget> = Api::namespaced(cluster.admin.clone(), "default");
    let pods: Api<Pod> = Api::namespaced(cluster.admin.clone(), "default");
    let params = PostParams::default();
    budgets
        .create(
            &params,
            &from(
                json!({"metadata": {"name": "b"}, "spec": {"minAvailable": 1,
        "selector": {"matchLabels": {"app": "web"}}}}),
            ),
        )
        .await
        .unwrap();
    for name in ["p1", "p2"] {
        pods.create(
            &params,
            &from(json!({"metadata": {"name": name, "labels": {"app": "web"}},
            "spec": {"containers": [{"name": "c", "image": "x"}]}})),
        )
        .await
        .unwrap();
        pods.patch_status(
            name,
            &PatchParams::default(),
            &Patch::Merge(json!({"status": {"phase": "Running",
            "conditions": [{"type": "Ready", "status": "True"}]}})),
        )
        .await
        .unwrap();
    }
    let status = eventually("one may be disrupted", || async {
        let status = budgets.get("b").await.unwrap().status?;
        (status.disruptions_allowed == Some(1)).then_some(status)
    })
    .await;
    assert_eq!(
        (
            status.expected_pods,
            status.current_healthy,
            status.desired_healthy
        ),
        (Some(2), Some(2), Some(1))
    );
    let condition = &status.conditions.unwrap()[0];
    assert_eq!(
        (condition.type_.as_str(), condition.reason.as_str()),
        ("DisruptionAllowed", "SufficientPods")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_budget_says_which_pods_have_no_scale() {
    let cluster = Cluster::start().await;
    cluster.server.namespace("default").await;
    cluster.run(ROWS);
    let budgets: Api<PodDisruptionBudget> = Api::namespaced(cluster.admin.clone(), "default");
    let pods: Api<Pod> = Api::namespaced(cluster.admin.clone(), "default");
    let params = PostParams::default();
    let budget = json!({"metadata": {"name": "b"},
        "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "j"}}}});
    budgets.create(&params, &from(budget)).await.unwrap();
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "u", "controller": true});
    let pod = json!({
        "metadata": {"name": "p", "labels": {"app": "j"}, "ownerReferences": [job]},
        "spec": {"containers": [{"name": "c", "image": "x"}]},
    });
    pods.create(&params, &from(pod)).await.unwrap();
    let message = eventually("the budget cannot be kept", || async {
        let conditions = budgets.get("b").await.unwrap().status?.conditions?;
        let failed = conditions
            .into_iter()
            .find(|one| one.reason == "SyncFailed");
        Some(failed?.message)
    })
    .await;
    assert_eq!(
        message,
        "jobs.batch does not implement the scale subresource"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_cache_does_not_clear_a_new_disruption() {
    let mut cluster = Cluster::start().await;
    cluster.server.namespace("default").await;
    let pods: Api<Pod> = Api::namespaced(cluster.admin.clone(), "default");
    let pod = json!({"metadata": {"name": "p"},
        "spec": {"containers": [{"name": "c", "image": "x"}]}});
    pods.create(&PostParams::default(), &from(pod))
        .await
        .unwrap();
    let disrupt = async |reason: &str| {
        let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": reason});
        let patch = Patch::Merge(json!({"status": {"conditions": [condition]}}));
        pods.patch_status("p", &PatchParams::default(), &patch)
            .await
            .unwrap()
    };
    disrupt("PreemptionByScheduler").await;
    let lag = cluster.hold("/api/v1/pods", false);
    let context = cluster.context(&ROWS[0]);
    let queue = client::Queue::new("test", context.seams.rng.clone());
    let controller = Disruption::start(&context, &queue);
    eventually("the cache has the stale condition", || async {
        super::plan::stale_in(&*controller.pods.get("default", "p")?, context.now())
    })
    .await;

    lag.send_replace(true);
    let written = disrupt("TerminationByKubelet").await;
    let wake = Wake::Pod(client::Key::new("default", "p"));
    assert!(controller.sync(&wake).await.is_err());
    assert_eq!(pods.get("p").await.unwrap().status, written.status);
}
