//! A standby's cache against one that is built afresh.

use seams::{Rng, SeededRng};

use super::*;

const PODS: &str = "/api/v1/namespaces/default/pods";
const NODES: u64 = 4;

impl Cluster {
    pub(super) async fn catch_up(&self) {
        let list = self.get(PODS).await;
        let revision = list["metadata"]["resourceVersion"].as_str().unwrap();
        self.scheduler
            .informers
            .caught_up(revision.parse().unwrap())
            .await;
    }

    /// The server rejects some of these, such as the binding of a missing pod.
    async fn change_at_random(&self, rng: &SeededRng) {
        let node = format!("n{}", rng.below(NODES));
        let pod = format!("p{}", rng.below(10));
        let cpu = (1 + rng.below(4)).to_string();
        let path = format!("{PODS}/{pod}");
        let (method, path, body) = match rng.below(10) {
            0 | 1 => return self.node(&node, &cpu).await,
            2 | 3 => return self.pod(&pod, &cpu, json!({})).await,
            4 => return self.pod(&pod, &cpu, json!({"nodeName": node})).await,
            5 => ("DELETE", format!("/api/v1/nodes/{node}"), json!({})),
            6 => ("DELETE", path, json!({"gracePeriodSeconds": 0})),
            7 => (
                "PATCH",
                path + "/status",
                json!({"status": {"nominatedNodeName": node}}),
            ),
            8 => (
                "PATCH",
                path + "/status",
                json!({"status": {"phase": "Failed"}}),
            ),
            _ => (
                "POST",
                path + "/binding",
                json!({"metadata": {"name": pod}, "target": {"name": node}}),
            ),
        };
        self.server.ask(method, &path, &body.to_string()).await;
    }
}

fn summary(term: &State) -> Vec<String> {
    let mut lines = vec![format!("{:?}", (term.cache.sizes(), term.queue.sizes()))];
    for id in 0..NODES {
        let node = term.cache.snapshot().node_named(&format!("n{id}"));
        let totals = node.map(|node| (&node.allocatable, &node.requested, node.pods.len()));
        lines.push(format!("{totals:?}"));
    }
    for pod in term.watched.pods.list() {
        let uid = pod.uid();
        let nominated = term.queue.nominations.node_of(uid);
        let state = (term.cache.node_of(uid), term.queue.contains(uid), nominated);
        lines.push(format!("{state:?}"));
    }
    lines
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_cache_equals_a_new_one() {
    let cluster = Cluster::standing_by(Config::default(), Vec::new(), |same| same).await;
    let standby = &cluster.scheduler.standby;
    let mut faulty = standby.subscribe();
    let mut is_fault_noticed = false;
    for seed in 0..12 {
        let rng = SeededRng::new(seed);
        for _ in 0..12 {
            cluster.change_at_random(&rng).await;
        }
        cluster.catch_up().await;
        let mut fresh = standby.subscribe();
        fresh.observe();
        let warm = standby.refresh().await;
        assert_eq!(
            summary(warm.as_ref().unwrap()),
            summary(&fresh),
            "seed {seed}"
        );
        // The planted fault: every other batch of changes is lost.
        if seed % 2 == 1 {
            faulty.inboxes.pods.take();
        }
        faulty.observe();
        is_fault_noticed |= summary(&faulty) != summary(&fresh);
    }
    assert!(is_fault_noticed);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_undoes_a_binding() {
    let cluster = Cluster::standing_by(Config::default(), Vec::new(), |same| same).await;
    let mut term = cluster.scheduler.standby.subscribe();
    let bound = crate::testing::pod("p", json!({"spec": {"nodeName": "n0"}}));
    term.pod(None, Some(bound.clone()));
    assert_eq!(term.cache.node_of("p"), Some("n0"));
    term.pod(Some(bound), Some(crate::testing::pod("p", json!({}))));
    assert_eq!(term.cache.node_of("p"), None);
    assert!(term.queue.contains("p"));
}
