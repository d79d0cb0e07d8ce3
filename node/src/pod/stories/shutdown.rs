//! Graceful node shutdown, without logind.

use std::time::Duration;

use node_base::config::CRITICAL_PRIORITY;
use serde_json::json;

use super::world::{World, condition, exec, first};
use crate::shutdown::stages::Stages;

async fn shut_down(world: &World, period: Duration) {
    let ctx = world.ctx.as_ref().unwrap();
    ctx.is_shutting_down.send_replace(true);
    let stages = Stages([(0, period), (CRITICAL_PRIORITY, period)].into());
    stages.run(ctx, &world.table, &world.workers).await;
}

#[tokio::test]
async fn pods_stop_by_rising_priority_and_new_ones_are_rejected() {
    let world = World::start().await;
    let app = json!({ "name": "app", "lifecycle": { "preStop": exec("drain") } });
    let driver = json!({ "priorityClassName": "system-node-critical", "containers": [{ "name": "driver" }] });
    for (name, spec) in [("p", driver), ("q", json!({ "containers": [app] }))] {
        world.create(name, spec).await;
        world.ready(name).await;
    }
    world.runtime.state().journal.clear();
    shut_down(&world, Duration::from_secs(60)).await;
    assert_eq!(
        world.journal(),
        [
            "exec drain in app",
            "stop app",
            "stop sandbox",
            "stop driver",
            "stop sandbox"
        ]
    );
    let status = world.phase("q", "Succeeded").await;
    assert_eq!(status.get("reason"), None);
    assert_eq!(
        condition(&status, "DisruptionTarget")["reason"],
        "TerminationByKubelet"
    );
    world
        .create("late", json!({ "containers": [{ "name": "c" }] }))
        .await;
    assert_eq!(
        world.phase("late", "Failed").await["reason"],
        "NodeShutdown"
    );
}

#[tokio::test]
async fn neither_a_long_grace_period_nor_an_absent_api_holds_up_a_shutdown() {
    let mut world = World::start().await;
    world.runtime.state().ignoring_sigterm.insert("c".into());
    let spec = json!({ "terminationGracePeriodSeconds": 3600, "containers": [{ "name": "c" }] });
    world.create("p", spec).await;
    world.ready("p").await;
    world.restart("boot-1", false).await;
    apiserver::testing::until("adoption", || async { world.table.list().len() == 1 }).await;
    shut_down(&world, Duration::from_secs(1)).await;
    world.call("stop sandbox").await;

    world.restart("boot-2", true).await;
    let status = world.phase("p", "Failed").await;
    assert_eq!(status["reason"], "Terminated");
    assert_eq!(first(&status)["state"]["terminated"]["exitCode"], 137);
    assert_eq!(world.count("start c"), 1);
}
