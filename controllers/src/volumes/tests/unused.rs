//! The `Unused` condition of claims.

use api::minor::Minor;

use super::*;
use crate::controller::{Controller as _, Row};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bound_claims_report_their_use_from_1_37() {
    let cluster = Cluster::start_at(Minor::V1_36).await;
    let cluster = start_on(cluster, &["persistentvolumeclaim-protection-controller"]).await;
    let apis = Apis::of(&cluster);
    create(&cluster, CLAIMS, claim("pending", None)).await;
    create(&cluster, CLAIMS, claim("data", None)).await;
    let bound =
        r#"{"status":{"phase":"Bound","conditions":[{"type":"Resizing","status":"True"}]}}"#;
    let path = format!("{CLAIMS}/data/status");
    cluster.server.ask("PATCH", &path, bound).await.ok();
    let conditions = async |name: &str| {
        let status = apis.claims.get(name).await.unwrap().status.unwrap();
        let all = status.conditions.into_iter().flatten();
        Vec::from_iter(all.map(|one| format!("{}={}", one.type_, one.status)))
    };
    // Syncs a claim in a second controller, and returns whether that changed it.
    let sync_writes = async |name: &str| {
        let row = Row::of::<protection::Claims>("test", "pvc-protection-controller");
        let context = cluster.context(&row);
        let queue = client::Queue::new("test", context.seams.rng.clone());
        let controller = protection::Claims::start(&context, &queue);
        let before = apis.claims.get(name).await.unwrap();
        context.informers.synced().await;
        controller
            .sync(&client::Key::new("default", name))
            .await
            .unwrap();
        apis.claims.get(name).await.unwrap() != before
    };
    let becomes = async |unused: &str| {
        eventually(unused, || async {
            (conditions("data").await == ["Resizing=True", unused]).then_some(())
        })
        .await;
    };
    assert!(!sync_writes("data").await);
    assert_eq!(conditions("data").await, ["Resizing=True"]);

    cluster.server.finalize().await;
    becomes("Unused=True").await;
    assert!(!sync_writes("data").await);
    assert!(!sync_writes("pending").await);
    assert!(conditions("pending").await.is_empty());

    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "data"}});
    create(&cluster, PODS, pod("scheduled", "n", volume.clone())).await;
    becomes("Unused=False").await;
    apis.ends("scheduled", "Succeeded").await;
    becomes("Unused=True").await;
    create(&cluster, PODS, pod("unscheduled", "", volume)).await;
    becomes("Unused=False").await;
    let path = format!("{PODS}/unscheduled");
    cluster.server.ask("DELETE", &path, "").await.ok();
    becomes("Unused=True").await;
}
