//! Pods that a restore of the cluster brings back.

use client::restore::{HOLD_LABEL, HOLD_REASON};
use serde_json::json;

use super::world::World;

#[tokio::test]
async fn a_pod_waits_for_the_other_pod_of_its_name() {
    let world = World::start().await;
    world.runtime.state().ignoring_sigterm.insert("old".into());
    world
        .create("p", json!({ "containers": [{ "name": "old" }] }))
        .await;
    world.ready("p").await;
    world.delete("p", 0).await;
    world
        .create("p", json!({ "containers": [{ "name": "new" }] }))
        .await;
    world.call("start new").await;
    let journal = world.journal();
    let position = |call: &str| journal.iter().rposition(|one| one == call).expect(call);
    assert!(
        position("stop sandbox") < position("run sandbox"),
        "{journal:?}"
    );
}

#[tokio::test]
async fn a_held_pod_keeps_running_but_does_not_start() {
    let mut world = World::start().await;
    let label = |value| json!({ "metadata": { "labels": { HOLD_LABEL: value } } });
    world
        .create("running", json!({ "containers": [{ "name": "a" }] }))
        .await;
    world.ready("running").await;
    world.stop_agent().await;
    world
        .create("lost", json!({ "containers": [{ "name": "b" }] }))
        .await;
    for name in ["running", "lost"] {
        world.patch(name, "", label(Some("true"))).await;
    }
    world.restart("boot-1", true).await;
    world.event(HOLD_REASON).await;
    assert_eq!((world.count("stop a"), world.count("start b")), (0, 0));
    world.patch("lost", "", label(None)).await;
    world.ready("lost").await;
}
