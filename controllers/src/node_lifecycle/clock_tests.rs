//! Grace periods and tolerations against a real API server, on clocks that only the test moves.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use client::{Key, Queue, View as _, clock};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::Api;
use kube::api::{Patch, PatchParams};
use seams::{Clock, RealClock, lock};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{MONITOR_PERIOD, NodeLifecycle, Ready};
use crate::node::Node;
use crate::taint_eviction::{TaintEviction, Wake};
use crate::testing::{Cluster, eventually};
use crate::{Again, Context, Controller, Row};

const HOUR: Duration = Duration::from_secs(3600);

struct ManualClock(Mutex<(Instant, SystemTime)>);

impl Clock for ManualClock {
    fn now(&self) -> Instant {
        lock(&self.0).0
    }

    fn wall(&self) -> SystemTime {
        lock(&self.0).1
    }
}

/// Two ready nodes, `alive` and `dead`.
struct World {
    cluster: Cluster,
    context: Context,
    clock: Arc<ManualClock>,
    is_lease_informer_stuck: watch::Sender<bool>,
}

impl World {
    async fn start() -> Self {
        let mut cluster = Cluster::start().await;
        let clock = Arc::new(ManualClock(Mutex::new((RealClock.now(), RealClock.wall()))));
        cluster.seams.clock = clock.clone();
        let world = Self {
            is_lease_informer_stuck: cluster.hold("/apis/coordination.k8s.io/v1/leases", false),
            context: cluster.context(&Row::of::<NodeLifecycle>("test", "node-controller")),
            cluster,
            clock,
        };
        for name in ["alive", "dead"] {
            let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            let node = json!({"metadata": {"name": name}, "status": status}).to_string();
            world
                .cluster
                .server
                .create("/api/v1/nodes", &node)
                .await
                .ok();
            world.renew(name).await;
        }
        world
    }

    async fn controller<C: Controller>(&self) -> C {
        let queue = Queue::new("test", self.context.seams.rng.clone());
        let controller = C::start(&self.context, &queue);
        self.context.informers.synced().await;
        controller
    }

    fn advance(&self, monotonic: Duration, wall: Duration) {
        let mut clocks = lock(&self.clock.0);
        *clocks = (clocks.0 + monotonic, clocks.1 + wall);
    }

    async fn renew(&self, name: &str) {
        let leases = Api::<Lease>::namespaced(self.cluster.admin.clone(), "kube-node-lease");
        let lease = Patch::Apply(
            json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": name}, "spec": {"renewTime": MicroTime(clock::now(&*self.clock))}}),
        );
        let written = leases
            .patch(name, &PatchParams::apply("test"), &lease)
            .await
            .unwrap();
        if *self.is_lease_informer_stuck.borrow() {
            return;
        }
        let informer = self.context.informers.of::<Lease>();
        eventually("the informer has the renewal", || async {
            informer
                .get("kube-node-lease", name)
                .filter(|seen| seen.version() == written.version())
        })
        .await;
        // Subscribing waits for the handlers that are running.
        drop(informer.on_change(|_, _| {}));
    }

    async fn readiness(&self) -> [Ready; 2] {
        let nodes = Api::<Node>::all(self.cluster.admin.clone());
        let both = [nodes.get("alive").await, nodes.get("dead").await];
        both.map(|node| Ready::of(&node.unwrap()).unwrap())
    }
}

#[tokio::test]
async fn a_new_leader_continues_the_grace_period_that_it_observed_as_a_standby() {
    let world = World::start().await;
    drop(world.controller::<NodeLifecycle>().await);
    for _ in 0..11 {
        world.advance(MONITOR_PERIOD, MONITOR_PERIOD);
        world.renew("alive").await;
    }
    world.controller::<NodeLifecycle>().await.monitor().await;
    assert_eq!(world.readiness().await, [Ready::True, Ready::Unknown]);
}

#[tokio::test]
async fn neither_a_clock_step_nor_a_pause_ends_a_grace_period() {
    let world = World::start().await;
    let controller: NodeLifecycle = world.controller().await;
    controller.monitor().await;
    for pause in [Duration::ZERO, HOUR] {
        world.advance(pause, HOUR);
        controller.monitor().await;
        assert_eq!(world.readiness().await, [Ready::True; 2]);
    }
}

#[tokio::test]
async fn with_a_stuck_informer_only_the_dead_node_becomes_unknown() {
    let world = World::start().await;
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
    assert_eq!(world.readiness().await, [Ready::True, Ready::Unknown]);
}

#[tokio::test]
async fn a_clock_step_does_not_shorten_a_toleration() {
    let world = World::start().await;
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
