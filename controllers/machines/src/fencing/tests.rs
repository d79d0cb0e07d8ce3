//! Fencing on a real API server. The nodes have no addresses, so no probe leaves the process.

use std::collections::BTreeSet;

use apiserver::testing::until;
use client::View;
use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams};
use seams::Tasks;
use serde_json::json;
use tokio::time::sleep;

use super::record::Fence;
use super::*;
use crate::provider::memory::{Fault, Memory};
use crate::provider::{Operation, Power};
use crate::testing::Cluster;

pub(super) const POLICY: Policy = Policy {
    is_enabled: true,
    delay: Duration::from_secs(1),
    long_delay: Policy::LONG_DELAY,
    budget: 1,
    budget_window: Policy::BUDGET_WINDOW,
    max_silent: 1,
};
/// A busy machine can make all nodes overdue for a moment, which must not pause the tests of other guards.
const NEVER_PAUSED: Policy = Policy {
    max_silent: NODES.len(),
    ..POLICY
};
const NODES: [&str; 4] = ["a", "b", "c", "master"];

struct OneMaster;

#[async_trait]
impl StoreView for OneMaster {
    async fn is_upgrading(&self, node: &str) -> bool {
        node == "c"
    }

    async fn acknowledging(&self) -> Option<BTreeSet<u64>> {
        Some(BTreeSet::from([1]))
    }

    async fn members(&self) -> Option<Vec<Member>> {
        Some(vec![Member {
            id: 1,
            aliases: vec!["master".into()],
            is_voter: true,
            is_connected: true,
        }])
    }
}

struct World {
    cluster: Cluster,
    provider: Arc<Memory>,
    nodes: Api<Node>,
    records: Records,
    alive: Arc<Mutex<BTreeSet<&'static str>>>,
}

impl World {
    async fn start() -> Self {
        let cluster = Cluster::start().await;
        let world = Self {
            provider: Memory::with(&NODES),
            nodes: Api::all(cluster.admin.clone()),
            records: Records::new(cluster.admin.clone()),
            alive: Arc::default(),
            cluster,
        };
        let server = &world.cluster.server;
        for name in NODES {
            let node = json!({"metadata": {"name": name}}).to_string();
            server.create("/api/v1/nodes", &node).await.ok();
            world.resume(name).await;
        }
        let renewing = renew(world.cluster.admin.clone(), world.alive.clone());
        server.tasks.spawn(
            "nodes",
            server.tasks.token().run_until_cancelled_owned(renewing),
        );
        world
    }

    /// Starts a leader in a new process, and waits until it has heard the live nodes.
    async fn lead(&self, policy: Policy) -> Tasks {
        let fencing = Config::new(policy, OneMaster);
        let mut config = crate::Config::new(self.provider.clone());
        config.timeouts.call = Duration::from_secs(1);
        config.fencing = Some(fencing.clone());
        let term = self.cluster.lead(config);
        let last = |name: &str| fencing.heartbeats.get()?.get(name);
        until("the live nodes are heard", || async {
            lock(&self.alive)
                .iter()
                .all(|name| last(name).is_some_and(|last| last.is_renewal))
        })
        .await;
        term
    }

    fn silence(&self, name: &str) {
        lock(&self.alive).remove(name);
    }

    async fn resume(&self, name: &'static str) {
        lock(&self.alive).insert(name);
        let ready =
            Patch::Merge(json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
        self.nodes
            .patch_status(name, &PatchParams::default(), &ready)
            .await
            .unwrap();
    }

    async fn is_fenced(&self, name: &str) -> bool {
        plan::is_fenced(&self.nodes.get(name).await.unwrap())
    }

    fn calls(&self, operation: Operation) -> Vec<String> {
        let calls = self.provider.state().calls.clone().into_iter();
        calls
            .filter(|call| call.0 == operation)
            .map(|call| call.1)
            .collect()
    }

    async fn until_record(&self, what: &str, holds: impl Fn(&Record) -> bool) {
        until(what, || async {
            holds(&self.records.read().await.unwrap())
        })
        .await;
    }

    async fn until_event(&self, node: &str, text: &str) {
        let api = Api::<Event>::all(self.cluster.admin.clone());
        let params = ListParams::default().fields(&format!("involvedObject.name={node}"));
        until(text, || async {
            let events = api.list(&params).await.unwrap().into_iter();
            events
                .filter_map(|event| event.message)
                .any(|message| message.contains(text))
        })
        .await;
    }
}

async fn renew(client: kube::Client, alive: Arc<Mutex<BTreeSet<&'static str>>>) {
    let leases = Api::<Lease>::namespaced(client, heartbeats::NAMESPACE);
    for round in 0..i32::MAX {
        let names = lock(&alive).clone();
        for name in names {
            // The nodes' clocks are far off.
            let spec = json!({"leaseDurationSeconds": 3, "leaseTransitions": round, "renewTime": "2001-01-01T00:00:00.000000Z"});
            let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}, "spec": spec});
            // It fails until the server has created the namespace.
            _ = leases
                .patch(name, &PatchParams::apply("node"), &Patch::Apply(lease))
                .await;
        }
        sleep(Duration::from_millis(150)).await;
    }
}

#[tokio::test]
async fn a_fence_ends_with_the_return_of_its_node_and_counts_under_the_next_leader() {
    let world = World::start().await;
    world
        .provider
        .state()
        .faults
        .insert(Operation::PowerOff, Fault::LoseResponse);
    let first = world.lead(NEVER_PAUSED).await;
    world.silence("a");
    until("a is fenced", || world.is_fenced("a")).await;
    assert!(!world.nodes.get("a").await.unwrap().is_ready());
    first.shutdown().await;

    let _second = world.lead(NEVER_PAUSED).await;
    world.resume("a").await;
    world.silence("b");
    world
        .until_record("the fence ends", |record| record.ended == 1)
        .await;
    assert!(!world.is_fenced("a").await);
    world.until_event("b", "fencing-budget is used up").await;
    assert_eq!(world.calls(Operation::PowerOff), ["a"]);
}

#[tokio::test]
async fn only_the_power_state_confirms_a_fence_which_the_next_leader_completes() {
    let world = World::start().await;
    world
        .provider
        .state()
        .faults
        .insert(Operation::PowerOff, Fault::Ignore);
    let first = world.lead(NEVER_PAUSED).await;
    world.silence("a");
    let reads = || world.calls(Operation::PowerState).len();
    until("the machine is on", || async { reads() >= 2 }).await;
    world.provider.state().machines.remove("a");
    let before = reads();
    until("the machine is unknown", || async { reads() >= before + 2 }).await;
    assert!(!world.is_fenced("a").await && world.nodes.get("a").await.unwrap().is_ready());
    first.shutdown().await;

    world
        .provider
        .state()
        .machines
        .insert("a".into(), Power::Off);
    let _second = world.lead(NEVER_PAUSED).await;
    until("a is fenced", || world.is_fenced("a")).await;
}

#[tokio::test]
async fn a_node_that_resumes_is_not_tainted_and_the_budget_refills() {
    let world = World::start().await;
    world
        .provider
        .state()
        .faults
        .insert(Operation::PowerOff, Fault::Hang);
    let _term = world
        .lead(Policy {
            budget_window: Duration::ZERO,
            ..NEVER_PAUSED
        })
        .await;
    world.silence("a");
    world.until_event("a", "powering it off").await;
    // One long Lease, since each late renewal on a busy machine would restart the cancellation.
    let renewal = Patch::Merge(json!({"spec": {"leaseDurationSeconds": 3600}}));
    let leases = Api::<Lease>::namespaced(world.cluster.admin.clone(), heartbeats::NAMESPACE);
    leases
        .patch("a", &PatchParams::default(), &renewal)
        .await
        .unwrap();
    world.until_event("a", "no longer to be powered off").await;
    world
        .until_record("the budget refills", |record| record.budget_used() == 0)
        .await;
    assert!(!world.is_fenced("a").await);
}

#[tokio::test]
async fn many_silent_nodes_pause_fencing_and_a_request_spares_the_master() {
    let world = World::start().await;
    let _term = world.lead(POLICY).await;
    for name in ["a", "b", "master"] {
        world.silence(name);
    }
    world
        .until_record("fencing pauses", |record| record.paused)
        .await;
    for name in ["a", "master"] {
        let uid = world.nodes.get(name).await.unwrap().uid().to_string();
        let fence = Fence {
            uid,
            requested: true,
            confirmed: false,
        };
        world
            .records
            .update(|record| record.fences.insert(name.into(), fence.clone()))
            .await
            .unwrap();
    }
    until("a is fenced", || world.is_fenced("a")).await;
    world
        .until_event("master", "its member of the store responds")
        .await;
    assert!(
        world.records.read().await.unwrap().paused,
        "b may be booting"
    );
    world.resume("b").await;
    world
        .until_record("fencing resumes", |record| !record.paused)
        .await;
    assert_eq!(world.calls(Operation::PowerOff), ["a"]);
}

#[tokio::test]
async fn nodes_get_time_after_an_outage_and_during_their_upgrade() {
    let world = World::start().await;
    world.lead(NEVER_PAUSED).await.shutdown().await;
    world.silence("a");
    let leases = Api::<Lease>::namespaced(world.cluster.admin.clone(), heartbeats::NAMESPACE);
    let version = || async { leases.get("b").await.unwrap().version() };
    let before = version().await;
    until("the round of renewals is past a", || async {
        version().await > before
    })
    .await;
    let _term = world.lead(NEVER_PAUSED).await;
    world.silence("c");
    world.until_event("a", "may be rebooting").await;
    world.until_event("c", "being upgraded").await;
    assert!(world.calls(Operation::PowerOff).is_empty());
}

#[tokio::test]
async fn a_node_with_an_unconfirmed_fence_counts_as_silent() {
    let world = World::start().await;
    world
        .provider
        .state()
        .faults
        .insert(Operation::PowerOff, Fault::Ignore);
    let first = world.lead(NEVER_PAUSED).await;
    world.silence("a");
    world.until_event("a", "powering it off").await;
    first.shutdown().await;

    let _second = world
        .lead(Policy {
            budget: 2,
            ..POLICY
        })
        .await;
    world.silence("b");
    world
        .until_record("fencing pauses", |record| record.paused)
        .await;
    assert!(!world.calls(Operation::PowerOff).contains(&"b".into()));
}

#[tokio::test]
async fn a_standby_neither_probes_nor_fences_until_it_leads() {
    let world = World::start().await;
    let fencing = Config::new(NEVER_PAUSED, OneMaster);
    let mut config = crate::Config::new(world.provider.clone());
    config.probe_interval = Some(Duration::from_secs(1));
    config.fencing = Some(fencing.clone());
    let standby = world.cluster.stand_by(config);
    let last = |name: &str| fencing.heartbeats.get()?.get(name);
    until("a is heard", || async {
        last("a").is_some_and(|a| a.is_renewal)
    })
    .await;
    world.silence("a");
    until("the fence of a is overdue", || async {
        let both = last("a").zip(last("b"));
        both.is_some_and(|(a, b)| b.seen_at > a.seen_at + a.interval_max + 2 * POLICY.delay)
    })
    .await;
    assert!(world.provider.state().calls.is_empty());
    assert!(world.records.read().await.unwrap().fences.is_empty());

    let _term = standby.lead();
    until("a is fenced", || world.is_fenced("a")).await;
    assert!(!world.calls(Operation::List).is_empty());
}
