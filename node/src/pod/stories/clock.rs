//! A wall clock that steps.

use jiff::SignedDuration;
use seams::lock;
use serde_json::json;

use super::world::World;
use crate::runtime::cri::PodSandboxState;

const DAY: SignedDuration = SignedDuration::from_hours(24);

#[tokio::test]
async fn a_pod_gets_one_sandbox_after_a_boot_with_an_earlier_clock() {
    let mut world = World::start().await;
    world
        .create("p", json!({ "containers": [{ "name": "c" }] }))
        .await;
    world.ready("p").await;
    world.stop_agent().await;
    world.runtime.exit("c", 255);
    for sandbox in world.runtime.state().sandboxes.values_mut() {
        sandbox.set_state(PodSandboxState::SandboxNotready);
        sandbox.created_at = i64::MAX;
    }
    *lock(&world.clock.0) = -DAY;
    world.restart("boot-2", true).await;
    world.restarted("p", 1).await;
    assert_eq!(world.count("run sandbox"), 2);
}

#[tokio::test]
async fn a_step_forward_exceeds_no_deadline() {
    let mut world = World::start().await;
    let spec = json!({ "activeDeadlineSeconds": 3600, "containers": [{ "name": "c" }] });
    world.create("p", spec).await;
    let before = world.ready("p").await;
    *lock(&world.clock.0) = DAY;
    world.runtime.exit("c", 1);
    world.restarted("p", 1).await;

    world.stop_agent().await;
    *lock(&world.clock.0) = DAY * 2;
    world.runtime.exit("c", 1);
    world.restart("boot-1", true).await;
    assert_eq!(
        world.restarted("p", 2).await["startTime"],
        before["startTime"]
    );
}

#[tokio::test]
async fn a_step_back_delays_no_deadline() {
    let world = World::start().await;
    world
        .create("p", json!({ "containers": [{ "name": "c" }] }))
        .await;
    world.ready("p").await;
    *lock(&world.clock.0) = -DAY;
    world
        .patch("p", "", json!({ "spec": { "activeDeadlineSeconds": 1 } }))
        .await;
    assert_eq!(
        world.phase("p", "Failed").await["reason"],
        "DeadlineExceeded"
    );
}
