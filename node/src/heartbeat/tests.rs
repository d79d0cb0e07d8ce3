//! The heartbeat against an API server, with the permissions of a node.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use api::minor::Minor;
use apiserver::testing::{Server, eventually, until};
use apiserver_protocol::user::{MASTERS, User};
use client::View;
use client::transport::transport;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::{Patch, PatchParams};
use node_base::config::Config;
use node_base::network_health::{NetworkState, Part};
use seams::Duty;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::plan::Facts;
use super::*;
use crate::node_objects::LEASE_NAMESPACE;
use crate::resources::fixture::context;
use crate::runtime::cri;
use crate::runtime::scripted::ScriptedRuntime;

fn config() -> Config {
    Config {
        node_ips: vec!["198.51.100.1".parse().unwrap()],
        labels: [("example.com/rack".into(), "a".into())].into(),
        lease_duration: Duration::from_secs(1),
        ..Config::new("n")
    }
}

fn machine() -> Machine {
    let amounts = |cpu| [("cpu".into(), cpu), ("memory".into(), 1_000_000)].into();
    Machine {
        capacity: amounts(2000),
        allocatable: amounts(1500),
        boot_id: "boot".into(),
        ..Machine::default()
    }
}

fn capabilities() -> Option<Arc<Capabilities>> {
    Some(Arc::new(Capabilities {
        name: "containerd".into(),
        version: "2.1.0".into(),
        handlers: vec![cri::RuntimeHandler::default()],
        ..Capabilities::default()
    }))
}

struct Cluster {
    config: Config,
    server: Server,
    admin: kube::Client,
    nodes: Api<Node>,
    /// While it is set, the node's requests fail.
    is_away: Arc<AtomicBool>,
    /// If not, the node's watches always fail.
    has_watches: bool,
    failed_renewals: Arc<AtomicUsize>,
}

struct Agent {
    ctx: Context,
    runtime: Arc<ScriptedRuntime>,
    health: watch::Sender<Option<Health>>,
    pressure: watch::Sender<Pressure>,
    annotations: watch::Sender<BTreeMap<String, String>>,
}

impl Cluster {
    async fn start() -> Self {
        Self::start_at(Minor::NEWEST).await
    }

    async fn start_at(minor: Minor) -> Self {
        let server = Server::start_at(minor).await;
        let admin = transport(server.service(User::new("admin", &[MASTERS])));
        let admin = kube::Client::new(admin, "default");
        Self {
            config: config(),
            nodes: Api::all(admin.clone()),
            is_away: Arc::default(),
            has_watches: true,
            failed_renewals: Arc::default(),
            server,
            admin,
        }
    }

    fn agent(&self, health: Option<Health>) -> Agent {
        let user = User::new("system:node:n", &["system:nodes"]);
        let (server, is_away) = (transport(self.server.service(user)), self.is_away.clone());
        let (has_watches, failed_renewals) = (self.has_watches, self.failed_renewals.clone());
        let send = move |request: http::Request<kube::client::Body>| {
            let is_watch = request
                .uri()
                .query()
                .is_some_and(|one| one.contains("watch="));
            let is_lost = is_away.load(Ordering::Relaxed) || (is_watch && !has_watches);
            let is_renewal = request.uri().path().contains("leases");
            failed_renewals.fetch_add((is_lost && is_renewal).into(), Ordering::Relaxed);
            let server = server.clone();
            async move {
                match is_lost {
                    true => Err("no master".into()),
                    false => server.oneshot(request).await,
                }
            }
        };
        let agent = Agent {
            ctx: context(
                self.config.clone(),
                kube::Client::new(tower::service_fn(send), "default"),
            ),
            runtime: Arc::default(),
            health: watch::Sender::new(health),
            pressure: watch::Sender::default(),
            annotations: watch::Sender::default(),
        };
        let inputs = Inputs {
            devices: watch::channel(Some(DeviceCounts::default())).1,
            machine: machine(),
            runtime: agent.runtime.clone(),
            capabilities: watch::channel(capabilities()).1,
            health: agent.health.subscribe(),
            pressure: agent.pressure.subscribe(),
            annotations: agent.annotations.subscribe(),
        };
        start(&agent.ctx, inputs);
        agent
    }

    async fn healthy_agent(&self) -> (Agent, Value) {
        let agent = self.agent(Some(Health::default()));
        (agent, self.node("the node is ready", is_ready).await)
    }

    /// The Node, once it satisfies `is_expected`.
    async fn node(&self, what: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || async {
            Some(json!(self.nodes.get_opt("n").await.unwrap()?)).filter(&is_expected)
        })
        .await
    }

    async fn patch_status(&self, status: Value) {
        let patch = Patch::Strategic(json!({ "status": status }));
        let options = PatchParams::default();
        self.nodes
            .patch_status("n", &options, &patch)
            .await
            .unwrap();
    }

    async fn mark_unknown(&self) {
        let unknown =
            json!({ "type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown" });
        self.patch_status(json!({ "conditions": [unknown] })).await;
    }

    async fn lease(&self) -> Option<Lease> {
        let leases = Api::namespaced(self.admin.clone(), LEASE_NAMESPACE);
        leases.get_opt("n").await.unwrap()
    }

    async fn wait_for_renewals(&self, count: usize) {
        for _ in 0..count {
            let before = self.lease().await;
            until("a renewal", || async { self.lease().await != before }).await;
        }
    }

    async fn wait_for_event(&self, reason: &str) {
        until(reason, || async {
            let events = Api::<Event>::all(self.admin.clone());
            let events = events.list(&Default::default()).await.unwrap();
            events
                .iter()
                .any(|one| one.reason.as_deref() == Some(reason))
        })
        .await;
    }
}

fn condition<'a>(node: &'a Value, kind: &str) -> &'a Value {
    let mut all = node["status"]["conditions"].as_array().unwrap().iter();
    all.find(|one| one["type"] == kind).unwrap_or(&Value::Null)
}

fn is_ready(node: &Value) -> bool {
    condition(node, "Ready")["status"] == "True"
}

#[tokio::test]
async fn a_registered_node_is_complete_and_needs_no_further_write() {
    let cluster = Cluster::start().await;
    let (agent, node) = cluster.healthy_agent().await;
    let status = &node["status"];
    assert_eq!(node["metadata"]["labels"]["example.com/rack"], "a");
    assert_eq!(node["metadata"]["labels"]["kubernetes.io/os"], "linux");
    assert_eq!(
        status["allocatable"],
        json!({ "cpu": "1500m", "memory": "1M" })
    );
    assert_eq!(status["addresses"][0]["address"], "198.51.100.1");
    assert_eq!(status["daemonEndpoints"]["kubeletEndpoint"]["Port"], 10250);
    assert_eq!(
        status["nodeInfo"]["containerRuntimeVersion"],
        "containerd://2.1.0"
    );
    assert_eq!(
        status["runtimeHandlers"][0]["features"]["userNamespaces"],
        false
    );
    let facts = Facts {
        is_shutting_down: false,
        config: agent.ctx.config.clone(),
        machine: Arc::new(machine()),
        // As after a restart: the reported version must stay.
        minor: None,
        devices: None,
        node_ips: agent.ctx.node_ips(),
        network: NetworkState::Working,
        volumes_in_use: None,
        health: Health::default(),
        pressure: Pressure::default(),
        capabilities: capabilities(),
        images: Some(Arc::default()),
        annotations: BTreeMap::new(),
        findings: String::new(),
    };
    let (node, now) = (client::from_value(node).unwrap(), agent.ctx.now());
    assert_eq!(facts.status_patch(&node, false, now), None);
    assert_eq!(facts.metadata_patch(&node, true), None);
    let report = facts.status_patch(&node, true, now).unwrap();
    assert_eq!(report["status"].as_object().unwrap().len(), 1);
    cluster.wait_for_event("NodeReady").await;
    only_known_devices_become_allocatable(facts, node, now);
}

fn only_known_devices_become_allocatable(mut facts: Facts, node: Node, now: jiff::Timestamp) {
    let mut node = json!(node);
    node["status"]["capacity"]["a.io/gpu"] = "4".into();
    let node = client::from_value(node).unwrap();
    assert_eq!(facts.status_patch(&node, false, now), None);
    facts.devices = Some(DeviceCounts {
        capacity: [("a.io/gpu".into(), 4)].into(),
        allocatable: [("a.io/gpu".into(), 3)].into(),
    });
    let patch = facts.status_patch(&node, false, now).unwrap();
    assert_eq!(patch["status"]["allocatable"], json!({ "a.io/gpu": "3" }));
}

#[tokio::test]
async fn health_pressure_and_annotations_are_reported() {
    let cluster = Cluster::start().await;
    let (agent, _) = cluster.healthy_agent().await;
    agent.pressure.send_modify(|pressure| pressure.disk = true);
    agent.health.send_replace(Some(Health {
        runtime_error: Some("container runtime is down".into()),
        network_error: None,
    }));
    let node = cluster.node("NotReady", |node| !is_ready(node)).await;
    assert_eq!(
        condition(&node, "Ready")["message"],
        "container runtime is down"
    );
    assert_eq!(condition(&node, "DiskPressure")["status"], "True");
    cluster.wait_for_event("NodeHasDiskPressure").await;
    for (value, expected) in [("x", json!("x")), ("", Value::Null)] {
        agent
            .annotations
            .send_replace([("key".into(), value.into())].into());
        let is_applied = |node: &Value| node["metadata"]["annotations"]["key"] == expected;
        cluster.node("the annotation is applied", is_applied).await;
    }
}

#[tokio::test]
async fn extended_resources_and_conditions_of_others_are_kept() {
    let cluster = Cluster::start().await;
    let (_agent, _) = cluster.healthy_agent().await;
    let foreign = json!([{ "type": "KernelDeadlock", "status": "False" }]);
    for amount in [json!("3"), Value::Null] {
        let capacity = json!({ "example.com/dongle": amount, "cpu": "99" });
        let status = json!({ "capacity": capacity, "conditions": foreign });
        cluster.patch_status(status).await;
        let follows = |node: &Value| node["status"]["allocatable"]["example.com/dongle"] == amount;
        let node = cluster.node("allocatable follows capacity", follows).await;
        assert_eq!(node["status"]["capacity"]["cpu"], "2");
        assert_eq!(condition(&node, "KernelDeadlock")["status"], "False");
    }
}

#[tokio::test]
async fn a_deleted_node_is_registered_again_and_owns_the_lease() {
    let cluster = Cluster::start().await;
    let (_agent, first) = cluster.healthy_agent().await;
    cluster.wait_for_renewals(1).await;
    cluster
        .nodes
        .delete("n", &Default::default())
        .await
        .unwrap();
    let is_new = |node: &Value| node["metadata"]["uid"] != first["metadata"]["uid"];
    let second = cluster.node("the node is back", is_new).await;
    until("the new Node owns the lease", || async {
        let lease = json!(cluster.lease().await);
        lease["metadata"]["ownerReferences"][0]["uid"] == second["metadata"]["uid"]
    })
    .await;
}

#[tokio::test]
async fn a_restart_renews_the_lease_and_writes_no_status_until_health_is_known() {
    let cluster = Cluster::start().await;
    let (first, _) = cluster.healthy_agent().await;
    first.ctx.tasks.shutdown().await;
    let before = cluster.nodes.get("n").await.unwrap();
    let second = cluster.agent(None);
    cluster.wait_for_renewals(3).await;
    assert_eq!(
        cluster.nodes.get("n").await.unwrap().version(),
        before.version()
    );
    second.health.send_replace(Some(Health::default()));
    second.pressure.send_modify(|pressure| pressure.pid = true);
    let is_reported = |node: &Value| condition(node, "PIDPressure")["status"] == "True";
    let after = cluster.node("the status is written", is_reported).await;
    let since = |node: &Value| condition(node, "Ready")["lastTransitionTime"].clone();
    assert_eq!(since(&after), since(&json!(before)));
}

#[tokio::test]
async fn two_agents_of_one_node_report_each_other() {
    let cluster = Cluster::start().await;
    let (first, _) = cluster.healthy_agent().await;
    let (second, _) = cluster.healthy_agent().await;
    for agent in [&first, &second] {
        until("it has the finding", async || {
            let findings = agent.ctx.tasks.duties().findings();
            findings.iter().any(|one| one.code == "node-identity")
        })
        .await;
    }
}

#[tokio::test]
async fn a_duty_that_fails_is_a_condition_until_it_succeeds() {
    let cluster = Cluster::start().await;
    let (agent, node) = cluster.healthy_agent().await;
    assert!(condition(&node, "AgentDegraded").is_null());
    let duty = Duty::new("test", "reach n2").tolerance(Duration::ZERO);
    let evidence = agent.ctx.tasks.declare(duty.remedy("check the link"));
    // `NetworkUnavailable` reports this one.
    let duty = Duty::new(Part::Proxy.code(), "load").tolerance(Duration::ZERO);
    let (proxy, result) = (agent.ctx.tasks.declare(duty), Err::<(), _>("busy"));
    (agent.ctx.network_health).report(Part::Proxy, "load", &result);
    proxy.record(&result);
    let has = |status| move |node: &Value| condition(node, "AgentDegraded")["status"] == status;
    evidence.failed("timed out");
    let node = cluster.node("it is reported", has("True")).await;
    let expected = "cannot reach n2: timed out; check the link";
    assert_eq!(condition(&node, "AgentDegraded")["message"], expected);
    evidence.succeeded();
    cluster.node("it has ended", has("False")).await;
}

#[tokio::test]
async fn after_an_outage_the_status_is_corrected_without_the_watch() {
    let mut cluster = Cluster::start().await;
    cluster.has_watches = false;
    let (_agent, _) = cluster.healthy_agent().await;
    cluster.wait_for_renewals(2).await;
    cluster.is_away.store(true, Ordering::Relaxed);
    let has_failed = || async { cluster.failed_renewals.load(Ordering::Relaxed) > 0 };
    until("a renewal fails", has_failed).await;
    cluster.mark_unknown().await;
    cluster.is_away.store(false, Ordering::Relaxed);
    cluster.node("the node is ready again", is_ready).await;
}

#[tokio::test]
async fn a_node_that_was_marked_unknown_corrects_its_status() {
    let cluster = Cluster::start().await;
    let (_agent, _) = cluster.healthy_agent().await;
    cluster.wait_for_renewals(2).await;
    cluster.mark_unknown().await;
    cluster.node("the node is ready again", is_ready).await;
}

#[tokio::test]
async fn pod_cidrs_reach_the_runtime() {
    let cluster = Cluster::start().await;
    let (agent, _) = cluster.healthy_agent().await;
    let spec = json!({ "podCIDR": "10.1.0.0/24", "podCIDRs": ["10.1.0.0/24", "fd00::/64"] });
    let patch = Patch::Merge(json!({ "spec": spec }));
    cluster
        .nodes
        .patch("n", &Default::default(), &patch)
        .await
        .unwrap();
    until("the runtime has the CIDRs", || async {
        agent.runtime.state().journal == ["set pod CIDRs 10.1.0.0/24,fd00::/64"]
    })
    .await;
}

#[tokio::test]
async fn a_network_failure_is_a_condition_and_an_event_on_a_ready_node() {
    let cluster = Cluster::start().await;
    let (agent, _) = cluster.healthy_agent().await;
    for (result, status, reason) in [
        (Err("busy"), "True", "ServiceProxyFailed"),
        (Ok(()), "False", "NetworkRecovered"),
    ] {
        agent
            .ctx
            .network_health
            .report(Part::Proxy, "load", &result);
        let is_reported = |node: &Value| condition(node, "NetworkUnavailable")["status"] == status;
        let node = cluster.node(reason, is_reported).await;
        assert!(is_ready(&node));
        assert_eq!(node["status"]["conditions"][4]["type"], "Ready");
        cluster.wait_for_event(reason).await;
    }
}

#[tokio::test]
async fn a_new_address_is_reported_beside_those_of_others() {
    let cluster = Cluster::start().await;
    let (agent, _) = cluster.healthy_agent().await;
    let external = json!({ "type": "ExternalIP", "address": "192.0.2.1" });
    cluster
        .patch_status(json!({ "addresses": [external] }))
        .await;
    agent
        .ctx
        .addresses
        .send_replace(vec![[198, 51, 100, 2].into()]);
    let has_moved = |node: &Value| node["status"]["addresses"][0]["address"] == "198.51.100.2";
    let node = cluster.node("the new address", has_moved).await;
    assert_eq!(node["status"]["addresses"][2], external);
}

#[tokio::test]
async fn a_node_registers_for_its_cloud_controller() {
    let mut cluster = Cluster::start().await;
    cluster.config.external_cloud = true;
    cluster.config.provider_id = Some("x://n".into());
    let (_agent, node) = cluster.healthy_agent().await;
    assert_eq!(node["spec"]["providerID"], "x://n");
    let taints = node["spec"]["taints"].to_string();
    assert!(taints.contains("/uninitialized"), "{taints}");
    let provided = &node["metadata"]["annotations"]["alpha.kubernetes.io/provided-node-ip"];
    assert_eq!(provided, "198.51.100.1");
}

#[tokio::test]
async fn the_kubelet_version_follows_the_served_minor() {
    let minor = |node: &Value| {
        node["status"]["nodeInfo"]["kubeletVersion"]
            .as_str()?
            .parse::<Minor>()
            .ok()
    };
    let cluster = Cluster::start_at(Minor::V1_36).await;
    let (_agent, node) = cluster.healthy_agent().await;
    assert_eq!(minor(&node), Some(Minor::V1_36));
    cluster.server.finalize().await;
    cluster
        .node("it reports 1.37", |node| minor(node) == Some(Minor::V1_37))
        .await;
}
