//! Claims on a real API server.

use k8s_openapi::api::core::v1::Pod as WholePod;
use kube::api::ListParams;
use serde_json::Value;

use super::*;
use crate::controller::Row;
use crate::testing::{Cluster, eventually};

const ROW: Row = Row::of::<Claims>("resourceclaim-controller", "resource-claim-controller");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_is_made_once_however_late_it_is_seen() {
    let mut cluster = Cluster::start().await;
    cluster.server.namespace("a").await;
    let is_held = cluster.hold("/apis/resource.k8s.io/v1/resourceclaims", false);
    cluster.run(&[ROW]);
    let templates = Api::<ResourceClaimTemplate>::namespaced(cluster.admin.clone(), "a");
    let request = json!({"name": "r", "exactly": {"deviceClassName": "c"}});
    let template =
        json!({"metadata": {"name": "t"}, "spec": {"spec": {"devices": {"requests": [request]}}}});
    let template = client::from_value(template).unwrap();
    templates
        .create(&PostParams::default(), &template)
        .await
        .unwrap();
    let pods = Api::<WholePod>::namespaced(cluster.admin.clone(), "a");
    let make = async |name: &str| {
        let pod: Value = json!({"metadata": {"name": name}, "spec": {
            "containers": [{"name": "c", "image": "i"}],
            "resourceClaims": [{"name": "x", "resourceClaimTemplateName": "t"}]}});
        let pod = client::from_value(pod).unwrap();
        pods.create(&PostParams::default(), &pod).await.unwrap();
        eventually("the pod has its claim", || async {
            pods.get(name)
                .await
                .unwrap()
                .status?
                .resource_claim_statuses
        })
        .await;
    };
    make("first").await;
    is_held.send_replace(true);
    make("second").await;
    // Meanwhile the second pod is looked at again, for its status has changed.
    make("third").await;
    is_held.send_replace(false);
    let claims = Api::<ResourceClaim>::namespaced(cluster.admin.clone(), "a");
    let claims = claims.list(&ListParams::default()).await.unwrap();
    let claims = claims.items.iter().map(View::name);
    let of_second = claims.filter(|name| name.starts_with("second-"));
    assert_eq!(of_second.count(), 1);
}
