//! The rules in a kernel, with real packets. Tests drive the [`Kernel`] of node 1 themselves.

mod connections;
mod random;
mod table;
mod traffic;

use std::sync::Arc;
use std::time::Duration;

use network_policy::{Endpoint, State};
use seams::Seams;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::testing::{World, changes, endpoint, ip, network};
use super::{Denial, Kernel, LocalPod, link_of};
use crate::network::testing::append_only_api;
use crate::support::{Host, Node, Pod, SERVICE_CIDRS, Site};

/// Plays the agent's loop.
struct Enforcer {
    kernel: Arc<Mutex<Kernel>>,
    state: Arc<State>,
}

/// The pods `a` and `b` on node 1, and `c` on node 2. `a` has the host port 8000.
struct Bed {
    site: Site,
    n1: Node,
    n2: Node,
    a: Pod,
    b: Pod,
    c: Pod,
    world: World,
    enforcer: Enforcer,
}

impl Enforcer {
    async fn new(host: &Host) -> Self {
        let kernel = host.run(async { Kernel::new(Seams::real().tasks()) }).await;
        Self {
            kernel: Arc::new(Mutex::new(kernel)),
            state: Arc::default(),
        }
    }

    async fn apply(&mut self, host: &Host, world: &World) -> Duration {
        self.apply_state(host, world, world.state()).await
    }

    /// Also checks the flows. Returns the time without that.
    async fn apply_state(&mut self, host: &Host, world: &World, state: State) -> Duration {
        let mut kernel = self.kernel.clone().lock_owned().await;
        kernel.note(&changes(&self.state, &state));
        self.state = Arc::new(state);
        let (state, pods, is_audit) = (self.state.clone(), world.local.clone(), world.is_audit);
        host.run(async move {
            let start = Instant::now();
            kernel
                .apply(&state, &pods, &network(), is_audit)
                .await
                .unwrap();
            let elapsed = start.elapsed();
            if kernel
                .next_flow_check(Instant::now())
                .is_some_and(|at| at <= Instant::now())
            {
                kernel.recheck_flows(Instant::now()).await.unwrap();
            }
            elapsed
        })
        .await
    }
}

impl Bed {
    async fn start() -> Self {
        let site = Site::new(append_only_api()).await;
        let range =
            json!({ "metadata": { "name": "kubernetes" }, "spec": { "cidrs": ["10.96.0.0/12"] } });
        site.create(SERVICE_CIDRS, &range).await;
        let (n1, n2) = (site.node(1, |_| {}).await, site.node(2, |_| {}).await);
        let ports = json!([{ "hostPort": 8000, "containerPort": 8080, "protocol": "tcp" }]);
        let (a, b, c) = tokio::join!(n1.pod_with_ports("a", ports), n1.pod("b"), n2.pod("c"));
        let described = |name: &str, pod: &Pod| endpoint(name, vec![ip(&pod.v4), ip(&pod.v6)]);
        let mut world = World::default();
        for pod in [described("a", &a), described("b", &b)] {
            let link = n1
                .host
                .run(link_of(pod.addresses[0]))
                .await
                .unwrap()
                .unwrap();
            world.local.push(LocalPod { pod, link });
        }
        world.remote = vec![
            described("c", &c),
            Endpoint::dns(vec![ip("10.96.0.10"), ip("fd96::a")]),
        ];
        let enforcer = Enforcer::new(&n1.host).await;
        let mut bed = Self {
            site,
            n1,
            n2,
            a,
            b,
            c,
            world,
            enforcer,
        };
        bed.apply().await;
        tokio::join!(
            bed.a.reaches_pod(&bed.c, "c"),
            bed.c.reaches_pod(&bed.b, "b")
        );
        bed
    }

    async fn apply(&mut self) {
        self.enforcer.apply(&self.n1.host, &self.world).await;
    }

    /// Checks the flows as if their next phase were due, and returns whether there was one.
    async fn advance_flows(&self) -> bool {
        let mut kernel = self.enforcer.kernel.clone().lock_owned().await;
        let Some(due) = kernel.next_flow_check(Instant::now()) else {
            return false;
        };
        self.n1
            .host
            .run(async move { kernel.recheck_flows(due).await })
            .await
            .unwrap();
        true
    }

    async fn denials(&self) -> Vec<Denial> {
        let read = async { super::denials(&Seams::real().tasks()).await };
        self.n1.host.run(read).await.unwrap()
    }

    async fn denied_packets(&self) -> u64 {
        self.denials().await.iter().map(|it| it.packets).sum()
    }
}
