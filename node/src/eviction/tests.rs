//! The eviction loops on a node with a fake cgroup tree.

use apiserver::testing::until;
use node_base::spec::SOURCE_ANNOTATION;
use serde_json::{Value, json};

use super::*;
use crate::resources::amounts::tests::container;
use crate::resources::fixture::FakeNode;
use crate::resources::thresholds::{Signal, Threshold};

/// Records its calls. An eviction removes the pod and frees all of the node's memory.
struct Recording {
    node: FakeNode,
    calls: Mutex<Vec<String>>,
}

#[async_trait]
impl Reclaimer for Recording {
    async fn evict(&self, uid: &str, message: String, grace: Duration) {
        if grace > GRACE {
            lock(&self.calls).push(format!("{uid} gets {grace:?}"));
            sleep(grace).await;
        }
        let entry = self.node.pods.find("web", uid).unwrap();
        let cgroup = self.node.cgroups.parent(&entry.pod);
        std::fs::remove_dir_all(self.node.cgroup_file(&cgroup, "")).unwrap();
        self.node.pods.remove(uid);
        self.node.set_usage("/", 0);
        lock(&self.calls).push(format!("{uid}: {message}"));
    }

    async fn reclaim_disk(&self) -> bool {
        lock(&self.calls).push("garbage collection".into());
        false
    }
}

impl Recording {
    fn start(node: FakeNode) -> (Arc<Self>, watch::Receiver<Pressure>) {
        let calls = Mutex::default();
        let recording = Arc::new(Self { node, calls });
        let (node, reclaimer) = (&recording.node, recording.clone());
        let (stats, pods) = (node.stats(), node.pods.clone());
        let pressure = start(&node.ctx, &node.machine, stats, pods, reclaimer);
        (recording, pressure)
    }

    async fn calls_after(&self, simulated_seconds: u64) -> Vec<String> {
        sleep(Duration::from_secs(simulated_seconds)).await;
        lock(&self.calls).clone()
    }

    async fn first_calls(&self, count: usize) -> Vec<String> {
        let is_called = || async { lock(&self.calls).len() >= count };
        until("the reclaimer is called", is_called).await;
        lock(&self.calls)[..count].to_vec()
    }
}

fn spec(priority: i32) -> Value {
    json!({
        "containers": [container("app", json!({ "memory": "10Mi" }), json!({}))],
        "volumes": [{ "name": "data", "emptyDir": {} }],
        "priority": priority,
    })
}

#[tokio::test(start_paused = true)]
async fn memory_pressure_evicts_one_pod_and_ends_after_the_transition_period() {
    let mut node = FakeNode::new().await;
    node.machine.thresholds = [(Signal::Memory, Threshold::Absolute(100 << 20))].into();
    node.run("critical", spec(2_000_000_000), 800).await;
    node.run("large", spec(0), 100).await;
    node.run("small", spec(0), 50).await;
    node.set_usage("/", 950);
    let (recording, mut pressure) = Recording::start(node);
    for expected in [true, false] {
        let reached = pressure.wait_for(|one| one.memory == expected);
        let reached = timeout(Duration::from_secs(3600), reached).await;
        reached.unwrap().unwrap();
    }
    let message = "large: The node was low on resource: memory. Threshold quantity: 100Mi, \
        available: 50Mi. Container app was using 100Mi, request is 10Mi, has larger consumption \
        of memory. ";
    assert_eq!(*lock(&recording.calls), [message]);
}

#[tokio::test(start_paused = true)]
async fn pods_are_measured_again_before_a_quiet_one_is_evicted() {
    let mut node = FakeNode::new().await;
    node.machine.thresholds = [(Signal::NodeFsBytes, Threshold::Absolute(1 << 60))].into();
    node.fill_volume(&*node.run("quiet", spec(0), 1).await, 1 << 16);
    let restarting = node.run("restarting", spec(0), 1).await;
    let (recording, _pressure) = Recording::start(node);
    assert_eq!(recording.calls_after(5).await, ["garbage collection"]);
    recording.node.fill_volume(&restarting, 1 << 20);
    assert!(recording.calls_after(60).await[1].starts_with("restarting: "));
}

#[tokio::test(start_paused = true)]
async fn disk_pressure_collects_garbage_first_and_spares_critical_pods() {
    let mut node = FakeNode::new().await;
    node.machine.thresholds = [(Signal::NodeFsBytes, Threshold::Absolute(1 << 60))].into();
    node.fill_volume(&*node.run("critical", spec(0), 1).await, 2 << 20);
    let mut entry = node.pods.find("web", "critical").unwrap();
    let source = (SOURCE_ANNOTATION.into(), "file".into());
    Arc::make_mut(&mut entry.pod).metadata.annotations = Some([source].into());
    node.pods.publish(entry);
    node.fill_volume(&*node.run("idle", spec(0), 1).await, 1);
    node.fill_volume(&*node.run("writer", spec(0), 1).await, 1 << 20);
    let (recording, pressure) = Recording::start(node);
    let calls = &recording.calls_after(60).await[..5];
    let subjects: Vec<_> = calls
        .iter()
        .filter_map(|one| one.split(':').next())
        .collect();
    let collection = "garbage collection";
    assert_eq!(
        subjects,
        [collection, "writer", collection, "idle", collection]
    );
    assert!(calls[1].contains("low on resource: ephemeral-storage"));
    assert!(pressure.borrow().disk);
    assert!(recording.node.pods.find("web", "critical").is_some());
}

#[tokio::test(start_paused = true)]
async fn disk_pressure_removes_only_large_logs_of_pods_that_cannot_run_again() {
    let mut node = FakeNode::new().await;
    node.machine.thresholds = [(Signal::NodeFsBytes, Threshold::Absolute(1 << 60))].into();
    let mut logs = Vec::new();
    for (name, source, bytes) in [
        ("large", "api", 2 << 20),
        ("small", "api", 1),
        ("static", "file", 2 << 20),
    ] {
        let mut pod = node.run(name, spec(0), 1).await;
        let source = (SOURCE_ANNOTATION.into(), source.into());
        Arc::make_mut(&mut pod).metadata.annotations = Some([source].into());
        let dir = node.ctx.config.pod_log_dir(&pod).join("app");
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join("0.log"), vec![1; bytes]).unwrap();
        logs.push(dir);
        node.pods.publish(PodEntry {
            pod,
            ..PodEntry::default()
        });
    }
    let (recording, _pressure) = Recording::start(node);
    assert_eq!(recording.calls_after(5).await[0], "garbage collection");
    let kept = Vec::from_iter(logs.iter().map(|dir| dir.exists()));
    assert_eq!(kept, [false, true, true]);
}

#[tokio::test]
async fn a_pod_over_its_size_limit_is_evicted_without_pressure() {
    let node = FakeNode::new().await;
    let mut limited = spec(0);
    limited["volumes"][0]["emptyDir"]["sizeLimit"] = "1Mi".into();
    node.fill_volume(&*node.run("modest", limited.clone(), 1).await, 1);
    node.fill_volume(&*node.run("writer", limited, 1).await, 2 << 20);
    let (recording, pressure) = Recording::start(node);
    let message = "writer: Usage of EmptyDir volume \"data\" exceeds the limit \"1Mi\". ";
    assert_eq!(recording.first_calls(1).await, [message]);
    assert!(Cause::EmptyDirLimit.counter().get() > 0);
    assert_eq!(*pressure.borrow(), Pressure::default());
}

#[tokio::test(start_paused = true)]
async fn a_limited_pod_is_evicted_if_it_stays_too_deep_to_measure() {
    let node = FakeNode::new().await;
    let mut limited = spec(0);
    limited["volumes"][0]["emptyDir"]["sizeLimit"] = "1Gi".into();
    let mut unlimited = spec(0);
    let other = json!({ "name": "other", "emptyDir": { "sizeLimit": "1Gi" } });
    unlimited["volumes"].as_array_mut().unwrap().push(other);
    let config = node.ctx.config.clone();
    for (name, spec) in [
        ("deep", limited.clone()),
        ("briefly", limited),
        ("unlimited", unlimited),
    ] {
        node.run(name, spec, 1).await;
        let deep = config.pod_dir(name).join("data").join("d/".repeat(300));
        std::fs::create_dir_all(deep).unwrap();
    }
    let (recording, _pressure) = Recording::start(node);
    assert!(recording.calls_after(30).await.is_empty());
    std::fs::remove_dir_all(config.pod_dir("briefly").join("data/d")).unwrap();
    let calls = recording.calls_after(300).await;
    assert_eq!(calls.len(), 1, "{calls:?}");
    assert!(calls[0].starts_with("deep: The pod's local storage cannot be checked"));
}

#[tokio::test(start_paused = true)]
async fn under_disk_pressure_only_a_pod_that_stays_unmeasurable_goes_first() {
    let mut node = FakeNode::new().await;
    node.machine.thresholds = [(Signal::NodeFsBytes, Threshold::Absolute(1 << 60))].into();
    let config = node.ctx.config.clone();
    for name in ["briefly", "deep"] {
        node.run(name, spec(0), 1).await;
        let deep = config.pod_dir(name).join("data").join("d/".repeat(300));
        std::fs::create_dir_all(deep).unwrap();
    }
    node.fill_volume(&*node.run("writer", spec(0), 1).await, 1 << 20);
    let (recording, _pressure) = Recording::start(node);
    assert_eq!(recording.calls_after(30).await, ["garbage collection"]);
    std::fs::remove_dir_all(config.pod_dir("briefly").join("data/d")).unwrap();
    let calls = recording.calls_after(300).await;
    let evicted = calls.iter().filter_map(|one| Some(one.split_once(':')?.0));
    assert_eq!(Vec::from_iter(evicted), ["deep", "writer", "briefly"]);
}

#[tokio::test(start_paused = true)]
async fn a_soft_eviction_grants_its_grace_period_until_a_hard_threshold_is_crossed() {
    let mut node = FakeNode::new().await;
    Arc::make_mut(&mut node.ctx.config).eviction_max_pod_grace_seconds = 3600;
    node.machine.thresholds = [(Signal::Memory, Threshold::Absolute(100 << 20))].into();
    let soft = (Threshold::Absolute(300 << 20), Duration::from_secs(60));
    node.machine.soft_thresholds = [(Signal::Memory, soft)].into();
    node.run("large", spec(0), 700).await;
    node.run("small", spec(0), 50).await;
    node.set_usage("/", 750);
    let (recording, pressure) = Recording::start(node);
    assert!(recording.calls_after(50).await.is_empty());
    assert!(pressure.borrow().memory);
    assert_eq!(recording.calls_after(200).await, ["large gets 3600s"]);
    recording.node.set_usage("/", 950);
    let calls = recording.calls_after(60).await;
    assert_eq!(calls.len(), 2, "{calls:?}");
    assert!(calls[1].starts_with("large: ") && calls[1].contains("quantity: 100Mi"));
}
