//! Hollow nodes against a real API server on a store in memory.

use std::time::Duration;

use api::minor::Minor;
use apiserver::testing::{Server, eventually};
use apiserver_protocol::user::{MASTERS, User};
use client::View as _;
use client::transport::transport;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use seams::{Seams, Tasks};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::*;

/// A server and who administers it; hollow nodes run beside it until this is dropped.
struct World {
    server: Server,
    admin: kube::Client,
    seams: Seams,
    tasks: Tasks,
}

impl World {
    async fn start() -> World {
        Self::start_at(Minor::NEWEST).await
    }

    async fn start_at(minor: Minor) -> World {
        let server = Server::start_at(minor).await;
        server.namespace("web").await;
        let admin = transport(server.service(User::new("admin", &[MASTERS])));
        let seams = Seams::real();
        World {
            admin: kube::Client::new(admin, "default"),
            tasks: seams.tasks(),
            seams,
            server,
        }
    }

    /// Nodes that have their own credentials.
    fn own(&self, config: Config) {
        let voice = |name: String| {
            let user = User::new(&format!("system:node:{name}"), &["system:nodes"]);
            kube::Client::new(transport(self.server.service(user)), "default")
        };
        let voices = Voices::Own(config.names().map(voice).collect());
        self.run(config, voices);
    }

    fn run(&self, config: Config, voices: Voices) {
        let agent = Agent::new(config, voices, &self.seams, &self.tasks);
        let tasks = self.tasks.clone();
        self.tasks
            .spawn("hollow nodes", async move { agent.run(&tasks).await });
    }

    fn nodes(&self) -> Api<Node> {
        Api::all(self.admin.clone())
    }

    fn pods(&self) -> Api<Pod> {
        Api::namespaced(self.admin.clone(), "web")
    }

    /// Makes a pod, and binds it as the scheduler would.
    async fn pod(&self, name: &str, node: &str, spec: Value) {
        let mut pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name }, "spec": spec,
        });
        pod["spec"]["automountServiceAccountToken"] = false.into();
        let pod = client::from_value(pod).unwrap();
        self.pods()
            .create(&PostParams::default(), &pod)
            .await
            .unwrap();
        let binding = json!({
            "apiVersion": "v1", "kind": "Binding", "metadata": { "name": name },
            "target": { "apiVersion": "v1", "kind": "Node", "name": node },
        });
        let pods = self.pods();
        let _: Value = pods
            .create_subresource("binding", name, &PostParams::default(), &binding)
            .await
            .unwrap();
    }

    async fn annotate(&self, failure: &str) {
        let annotations = json!({ (Failure::ANNOTATION): failure });
        let patch = Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
        let options = PatchParams::default();
        self.nodes()
            .patch("node-1", &options, &patch)
            .await
            .unwrap();
    }

    /// The pod, once it runs and is ready.
    async fn running(&self, name: &str) -> Pod {
        eventually("the pod runs", || async {
            let pod = self.pods().get(name).await.unwrap();
            (phase(&pod) == "Running" && condition(&pod, "Ready") == "True").then_some(pod)
        })
        .await
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

fn phase(pod: &Pod) -> &str {
    let status = pod.status.as_ref().unwrap();
    status.phase.as_deref().unwrap_or_default()
}

fn condition<'a>(pod: &'a Pod, kind: &str) -> &'a str {
    let conditions = pod.status.as_ref().unwrap().conditions.as_deref();
    let found = conditions
        .unwrap_or_default()
        .iter()
        .find(|one| one.type_ == kind);
    found.map_or("", |one| one.status.as_str())
}

fn node_ready(node: &Node) -> &str {
    let conditions = node.status.as_ref().unwrap().conditions.as_deref();
    let found = conditions
        .unwrap_or_default()
        .iter()
        .find(|one| one.type_ == "Ready");
    found.map_or("", |one| one.status.as_str())
}

fn config(count: u32) -> Config {
    Config {
        count,
        lease_duration: Duration::from_secs(4),
        ..Config::default()
    }
}

fn sleeper() -> Value {
    json!({ "containers": [{ "name": "c", "image": "i:1" }], "terminationGracePeriodSeconds": 1 })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_registers_and_stays_alive_in_its_own_name() {
    let world = World::start().await;
    world.own(config(2));
    let node = eventually("the node is there", || async {
        world.nodes().get_opt("node-2").await.unwrap()
    })
    .await;
    let labels = node.metadata.labels.clone().unwrap();
    assert_eq!(labels["kubernetes.io/hostname"], "node-2");
    assert_eq!(labels["kubernetes.io/os"], "linux");
    let status = node.status.clone().unwrap();
    assert_eq!(status.addresses.unwrap()[0].address, "198.18.0.2");
    assert_eq!(status.allocatable.unwrap()["pods"].0, "110");
    assert_eq!(
        status.node_info.unwrap().kubelet_version,
        Minor::NEWEST.release()
    );
    assert_eq!(node_ready(&node), "True");

    let leases: Api<Lease> = Api::namespaced(world.admin.clone(), "kube-node-lease");
    let lease = eventually("the Lease is there", || async {
        leases.get_opt("node-2").await.unwrap()
    })
    .await;
    let spec = lease.spec.unwrap();
    assert_eq!(spec.holder_identity.as_deref(), Some("node-2"));
    assert_eq!(
        lease.metadata.owner_references.unwrap()[0].uid,
        node.metadata.uid.unwrap()
    );
    eventually("it is renewed", || async {
        let renewed = leases.get("node-2").await.unwrap().spec.unwrap().renew_time;
        (renewed > spec.renew_time).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_starts_and_is_removed_after_its_grace() {
    let world = World::start().await;
    world.own(config(1));
    eventually("the node is there", || async {
        world.nodes().get_opt("node-1").await.unwrap()
    })
    .await;
    world.pod("p", "node-1", sleeper()).await;
    let pod = world.running("p").await;
    let status = pod.status.clone().unwrap();
    assert_eq!(status.pod_ip.as_deref(), Some("10.128.1.2"));
    assert_eq!(status.host_ip.as_deref(), Some("198.18.0.1"));
    let managers: Vec<_> = pod.metadata.managed_fields.clone().unwrap_or_default();
    let of_node = |one: &&k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry| {
        one.subresource.as_deref() == Some("status")
    };
    assert!(managers.iter().any(|one| of_node(&one)), "{managers:?}");

    let started = Instant::now();
    world
        .pods()
        .delete("p", &DeleteParams::default())
        .await
        .unwrap();
    eventually("it is gone", || async {
        world
            .pods()
            .get_opt("p")
            .await
            .unwrap()
            .is_none()
            .then_some(())
    })
    .await;
    assert!(
        started.elapsed() >= Duration::from_millis(900),
        "{:?}",
        started.elapsed()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_during_the_first_report_is_seen() {
    let world = World::start().await;
    world.own(config(1));
    let (pods, options) = (world.pods(), DeleteParams::default());
    for name in (0..20).map(|n| format!("p-{n}")) {
        world.pod(&name, "node-1", sleeper()).await;
        pods.delete(&name, &options).await.unwrap();
    }
    eventually("all are gone", || async {
        let left = pods.list(&Default::default()).await.unwrap().items;
        left.is_empty().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_finished_pod_passes_its_address_on() {
    let world = World::start().await;
    let node = json!({ "metadata": { "name": "node-1" }, "spec": { "podCIDRs": ["10.1.0.0/29"] } });
    let node = client::from_value(node).unwrap();
    world
        .nodes()
        .create(&Default::default(), &node)
        .await
        .unwrap();
    world.own(config(1));
    let container = json!({ "name": "c", "image": "i:1", "command": ["sleep", "1"] });
    let spec = json!({ "restartPolicy": "Never", "containers": [container] });
    for n in 0..10 {
        world.pod(&format!("p-{n}"), "node-1", spec.clone()).await;
    }
    eventually("all have succeeded", || async {
        let all = world.pods().list(&Default::default()).await.unwrap().items;
        all.iter()
            .all(|pod| phase(pod) == "Succeeded")
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_are_impersonated_share_a_connection() {
    let world = World::start().await;
    world.run(config(3), Voices::Impersonating(world.admin.clone()));
    for n in 1..=3 {
        let name = format!("node-{n}");
        eventually("the node is there", || async {
            world.nodes().get_opt(&name).await.unwrap()
        })
        .await;
        world.pod(&format!("p-{n}"), &name, sleeper()).await;
    }
    let mut addresses = Vec::new();
    for n in 1..=3 {
        let pod = world.running(&format!("p-{n}")).await;
        addresses.push(pod.status.unwrap().pod_ip.unwrap());
    }
    assert_eq!(addresses, ["10.128.1.2", "10.128.2.2", "10.128.3.2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crashed_node_does_nothing_until_it_is_mended() {
    let world = World::start().await;
    world.own(config(1));
    eventually("the node is there", || async {
        world.nodes().get_opt("node-1").await.unwrap()
    })
    .await;
    world.annotate("not-ready").await;
    eventually("it says so", || async {
        (node_ready(&world.nodes().get("node-1").await.unwrap()) == "False").then_some(())
    })
    .await;
    world.annotate("crash").await;
    sleep(Duration::from_millis(300)).await;
    world.pod("p", "node-1", sleeper()).await;
    sleep(Duration::from_millis(500)).await;
    let pod = world.pods().get("p").await.unwrap();
    assert_eq!(phase(&pod), "Pending");
    world.annotate("none").await;
    world.running("p").await;
    eventually("it is ready again", || async {
        (node_ready(&world.nodes().get("node-1").await.unwrap()) == "True").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resources_that_others_add_to_a_node_stay() {
    let world = World::start().await;
    let config = Config {
        report_interval: Duration::from_millis(300),
        ..config(1)
    };
    world.own(config);
    eventually("the node is there", || async {
        world.nodes().get_opt("node-1").await.unwrap()
    })
    .await;
    let patch = json!({ "status": { "capacity": { "example.com/dongle": "3" } } });
    let patch = Patch::Merge(patch);
    let options = PatchParams::default();
    let patched = world
        .nodes()
        .patch_status("node-1", &options, &patch)
        .await
        .unwrap();
    let before = patched.version();
    let node = eventually("it reports again", || async {
        let node = world.nodes().get("node-1").await.unwrap();
        (node.version() > before).then_some(node)
    })
    .await;
    assert_eq!(
        node.status.unwrap().capacity.unwrap()["example.com/dongle"].0,
        "3"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_renewals_do_not_wait_for_each_other_or_for_writers() {
    const NODES: u32 = 8;
    let world = World::start().await;
    let admin = transport(world.server.service(User::new("admin", &[MASTERS])));
    // Each Lease request hangs, and holds a clone while it does.
    let in_flight = std::sync::Arc::new(());
    let counter = std::sync::Arc::downgrade(&in_flight);
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let (mut admin, counter) = (admin.clone(), counter.clone());
        async move {
            if request.uri().path().contains("/leases") {
                let _counted = counter.upgrade();
                std::future::pending::<()>().await;
            }
            tower::Service::call(&mut admin, request).await
        }
    });
    let client = kube::Client::new(transport(service), "default");
    world.run(
        Config {
            writers: 1,
            ..config(NODES)
        },
        Voices::Impersonating(client),
    );
    eventually("all nodes renew at once", || async {
        (std::sync::Arc::strong_count(&in_flight) > NODES as usize).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_kubelet_version_follows_the_served_minor() {
    let world = World::start_at(Minor::V1_36).await;
    world.own(config(2));
    let version = || async {
        let node = world.nodes().get_opt("node-2").await.unwrap()?;
        Some(node.status?.node_info?.kubelet_version)
    };
    assert_eq!(eventually("it registers", version).await, "v1.36.2");
    world.server.finalize().await;
    eventually("it reports 1.37", || async {
        version().await.filter(|one| one == "v1.37.0")
    })
    .await;
}
