//! Grace periods and tolerations against a real API server, on clocks that only the test moves.

use std::time::Duration;

use client::Key;
use kube::Api;
use serde_json::json;

use super::{MONITOR_PERIOD, NodeLifecycle, Ready};
use crate::node::Node;
use crate::taint_eviction::{TaintEviction, Wake};
use crate::testing::ManualCluster;
use crate::{Again, Controller};

const HOUR: Duration = Duration::from_secs(3600);

/// Two ready nodes, `alive` and `dead`.
async fn start() -> ManualCluster {
    let world = ManualCluster::start::<NodeLifecycle>("node-controller").await;
    for name in ["alive", "dead"] {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let node = json!({"metadata": {"name": name}, "status": status});
        world.create("/api/v1/nodes", node).await;
        world.renew(name).await;
    }
    world
}

async fn readiness(world: &ManualCluster) -> [Ready; 2] {
    let nodes = Api::<Node>::all(world.cluster.admin.clone());
    let both = [nodes.get("alive").await, nodes.get("dead").await];
    both.map(|node| Ready::of(&node.unwrap()).unwrap())
}

#[tokio::test]
async fn a_new_leader_continues_the_grace_period_that_it_observed_as_a_standby() {
    let world = start().await;
    drop(world.controller::<NodeLifecycle>().await);
    for _ in 0..11 {
        world.advance(MONITOR_PERIOD, MONITOR_PERIOD);
        world.renew("alive").await;
    }
    world.controller::<NodeLifecycle>().await.monitor().await;
    assert_eq!(readiness(&world).await, [Ready::True, Ready::Unknown]);
}

#[tokio::test]
async fn neither_a_clock_step_nor_a_pause_ends_a_grace_period() {
    let world = start().await;
    let controller: NodeLifecycle = world.controller().await;
    controller.monitor().await;
    for pause in [Duration::ZERO, HOUR] {
        world.advance(pause, HOUR);
        controller.monitor().await;
        assert_eq!(readiness(&world).await, [Ready::True; 2]);
    }
}

#[tokio::test]
async fn with_a_stuck_informer_only_the_dead_node_becomes_unknown() {
    let world = start().await;
    // It sorts first, so the reads that test for progress are of its Lease.
    let first = r#"{"metadata": {"name": "a"}}"#;
    world
        .cluster
        .server
        .create("/api/v1/nodes", first)
        .await
        .ok();
    let controller: NodeLifecycle = world.controller().await;
    world.is_lease_informer_stuck.send_replace(true);
    for _ in 0..20 {
        world.advance(MONITOR_PERIOD, MONITOR_PERIOD);
        world.renew("alive").await;
        controller.monitor().await;
    }
    assert_eq!(readiness(&world).await, [Ready::True, Ready::Unknown]);
}

#[tokio::test]
async fn a_clock_step_does_not_shorten_a_toleration() {
    let world = start().await;
    let server = &world.cluster.server;
    server.namespace("default").await;
    let taint = r#"{"spec": {"taints": [{"key": "k", "effect": "NoExecute"}]}}"#;
    server.ask("PATCH", "/api/v1/nodes/dead", taint).await.ok();
    let pod = r#"{"metadata": {"name": "p"}, "spec": {"nodeName": "dead", "containers": [{"name": "c", "image": "i"}],
        "tolerations": [{"key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}]}}"#;
    server
        .create("/api/v1/namespaces/default/pods", pod)
        .await
        .ok();
    let controller: TaintEviction = world.controller().await;
    let pod = Wake::Pod(Key::new("default", "p"));
    for is_evicted in [false, false, true] {
        let again = controller.sync(&pod).await.unwrap();
        assert_eq!(again == Again::Done, is_evicted);
        world.advance(Duration::from_secs(200), HOUR);
    }
}
