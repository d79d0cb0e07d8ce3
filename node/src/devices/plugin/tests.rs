//! Device plugins and the pod-resources API, against a scripted plugin on real sockets.

use std::fs;
use std::sync::Arc;

use apiserver::testing::eventually;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Api;
use kube::api::{Patch, PatchParams};
use node_base::pod_table::PodEntry;
use node_base::spec::PodExt;
use scripted::devices::{Fault, Plugin};
use scripted::{Registration, Server};
use serde_json::{Value, json};
use tokio::net::UnixStream;
use tokio::time::Instant;

use super::inventory::GRACE_PERIOD;
use super::{DevicePlugins, Users};
use crate::devices::pod_resources::proto::pod_resources_lister_client::PodResourcesListerClient;
use crate::devices::pod_resources::proto::{
    Empty, GetPodResourcesRequest, ListPodResourcesResponse,
};
use crate::devices::{Devices, Edits, Failure, Provider, pod_resources};
use crate::resources::amounts::tests::{container, pod};
use crate::test_node::TestNode;

const GPU: &str = "a.io/gpu";

struct Agent {
    plugins: DevicePlugins,
    users: Users,
}

impl Agent {
    async fn start(node: &TestNode, boot_id: &str) -> Self {
        let mut ctx = node.ctx.clone();
        ctx.tasks = ctx.tasks.child();
        let users = Users {
            node: crate::heartbeat::own_node(&ctx),
            api_pods: crate::pod::api_pods(&ctx),
            table: Default::default(),
        };
        let plugins = DevicePlugins::start(&ctx, boot_id, users.clone()).await;
        Self { plugins, users }
    }

    async fn restart(self, node: &TestNode, boot_id: &str) -> Self {
        self.plugins.ctx.tasks.shutdown().await;
        Self::start(node, boot_id).await
    }

    async fn register(&self, plugin: &Plugin, resource: &'static str) -> std::io::Result<Server> {
        let (ctx, plugin) = (&self.plugins.ctx, plugin.clone());
        let directory = ctx.config.device_plugins_dir();
        let socket = directory.join("kubelet.sock");
        eventually("the agent listens", || async {
            UnixStream::connect(&socket).await.ok()
        })
        .await;
        ctx.tasks
            .blocking(move || plugin.start(None, &directory, resource))
            .await
    }

    async fn gpus(&self, ids: &[&str]) -> (Plugin, Server) {
        let plugin = Plugin::default();
        plugin.set_devices(ids, &[]);
        let server = self.register(&plugin, GPU).await.unwrap();
        self.reports(GPU, ids.len() as i64, ids.len() as i64).await;
        (plugin, server)
    }

    async fn reports(&self, resource: &str, capacity: i64, allocatable: i64) {
        eventually(
            &format!("{allocatable} of {capacity} are allocatable"),
            || async {
                let counts = self.plugins.counts.borrow().clone()?;
                let counts = (
                    *counts.capacity.get(resource)?,
                    counts.allocatable[resource],
                );
                (counts == (capacity, allocatable)).then_some(())
            },
        )
        .await;
    }

    /// Returns the devices of the first regular container.
    async fn run(&self, pod: &Arc<Pod>) -> Result<String, Failure> {
        self.plugins.prepare(pod).await?;
        let mut edits = Edits::default();
        self.plugins
            .edit(pod, &pod.pod_spec().containers[0], &mut edits)
            .await?;
        Ok(edits.env.remove("DEVICES").unwrap_or_default())
    }

    async fn fails(&self, pod: &Arc<Pod>, text: &str) {
        let message = self.run(pod).await.unwrap_err().message;
        assert!(
            message.starts_with("resource a.io/") && message.contains(text),
            "{message}"
        );
    }

    fn health(&self, pod: &Pod) -> Value {
        json!(self.plugins.health(pod, "app"))[0]["resources"][0]["health"].clone()
    }

    fn publish(&self, pod: &Arc<Pod>, is_active: bool) {
        self.users.table.publish(PodEntry {
            pod: pod.clone(),
            is_active,
            ..Default::default()
        });
    }
}

fn requesting(name: &str, resource: &str, count: &str) -> Arc<Pod> {
    let app = container("app", json!({}), json!({ resource: count }));
    Arc::new(pod(name, json!({ "containers": [app] })))
}

fn with_init_and_sidecar() -> Arc<Pod> {
    let with = |name, count| container(name, json!({}), json!({ GPU: count }));
    let mut sidecar = with("sidecar", "1");
    sidecar["restartPolicy"] = "Always".into();
    let spec =
        json!({ "initContainers": [with("init", "2"), sidecar], "containers": [with("app", "2")] });
    Arc::new(pod("p", spec))
}

#[tokio::test]
async fn devices_of_init_containers_are_reused_and_those_of_sidecars_are_not() {
    let node = TestNode::start().await;
    let agent = Agent::start(&node, "boot").await;
    let (plugin, _server) = agent.gpus(&["a", "b", "c", "d"]).await;
    for _ in 0..2 {
        assert_eq!(agent.run(&with_init_and_sidecar()).await.unwrap(), "b,d");
    }
    let calls = [
        "GetPreferredAllocation a,b,c,d",
        "Allocate c,d",
        "Allocate c",
        "GetPreferredAllocation a,b,d",
        "Allocate b,d",
        "PreStartContainer b,d",
        "PreStartContainer b,d",
    ];
    assert_eq!(plugin.take_calls(), calls);
    assert_eq!(
        agent
            .run(&requesting("counter", "a.io/seat", "1"))
            .await
            .unwrap(),
        ""
    );
}

#[tokio::test]
async fn the_successor_of_a_force_deleted_pod_waits_for_its_device() {
    let node = TestNode::start().await;
    let agent = Agent::start(&node, "boot").await;
    let _plugin = agent.gpus(&["a", "b"]).await;
    let [old, other, new] = ["old", "other", "new"].map(|name| requesting(name, GPU, "1"));
    let (first, second) = tokio::join!(agent.run(&old), agent.run(&other));
    assert_ne!(first.clone().unwrap(), second.unwrap());
    agent.plugins.admit(&new, &[other]).unwrap();
    agent.fails(&new, "requested: 1, available: 0").await;
    agent.plugins.release("old").await.unwrap();
    assert_eq!(agent.run(&new).await, first);
}

#[tokio::test]
async fn health_decides_admission_while_the_plugin_is_connected() {
    let node = TestNode::start().await;
    let agent = Agent::start(&node, "boot").await;
    let (plugin, server) = agent.gpus(&["a", "b"]).await;
    let pods = ["running", "waiting", "new"].map(|name| requesting(name, GPU, "1"));
    assert_eq!(agent.run(&pods[0]).await.unwrap(), "b");
    assert_eq!(agent.health(&pods[0]), "Healthy");
    plugin.set_devices(&["a"], &["b", "c"]);
    agent.reports(GPU, 3, 1).await;
    assert_eq!(agent.health(&pods[0]), "Unhealthy");
    agent.plugins.admit(&pods[1], &pods[..1]).unwrap();
    let rejection = agent.plugins.admit(&pods[2], &pods[..2]).unwrap_err();
    assert_eq!(rejection.reason, "UnexpectedAdmissionError");

    drop(server);
    agent.reports(GPU, 3, 0).await;
    assert_eq!(agent.health(&pods[0]), "Unknown");
    agent.plugins.admit(&pods[2], &pods[..2]).unwrap();
}

#[tokio::test]
async fn a_restart_keeps_assignments_and_a_reboot_allocates_them_again() {
    let node = TestNode::start().await;
    let agent = Agent::start(&node, "boot").await;
    let _plugin = agent.gpus(&["b", "c"]).await;
    let pod = requesting("p", GPU, "2");
    agent.run(&pod).await.unwrap();

    let agent = agent.restart(&node, "boot").await;
    agent.reports(GPU, 2, 0).await;
    agent.plugins.prepare(&pod).await.unwrap();
    agent.fails(&pod, "not registered").await;
    let socket = node.ctx.config.device_plugins_dir().join("a.io-gpu");
    eventually("the old socket is removed", || async {
        (!socket.exists()).then_some(())
    })
    .await;
    let (plugin, _server) = agent.gpus(&["b", "c", "d"]).await;
    assert_eq!(agent.run(&pod).await.unwrap(), "b,c");
    assert_eq!(plugin.take_calls(), ["PreStartContainer b,c"]);

    let agent = agent.restart(&node, "next boot").await;
    assert_eq!(agent.plugins.pod_uids().await, ["p"]);
    assert!(agent.plugins.prepare(&pod).await.is_err());
    let _plugin = agent.gpus(&["a0", "a1", "c"]).await;
    assert_eq!(agent.run(&requesting("new", GPU, "1")).await.unwrap(), "a1");
    assert_eq!(agent.run(&pod).await.unwrap(), "a0,c");
}

#[tokio::test]
async fn after_a_reset_pods_wait_for_the_resources_that_the_node_had_advertised() {
    let node = TestNode::start().await;
    let nodes = Api::<Node>::all(node.admin.clone());
    // Managers are not tracked for an object that was created empty.
    let metadata = json!({ "name": "node", "labels": { "kubernetes.io/os": "linux" } });
    let old = client::from_value(json!({ "metadata": metadata })).unwrap();
    nodes.create(&Default::default(), &old).await.unwrap();
    for (manager, status) in [
        ("kubectl", json!({ "capacity": { "a.io/seat": "1" } })),
        ("kubelet", json!({ "allocatable": { "a.io/seat": "1" } })),
        (
            "kubelet",
            json!({ "capacity": { "cpu": "1", GPU: "2", "a.io/zeroed": "0" } }),
        ),
    ] {
        let options = PatchParams {
            field_manager: Some(manager.into()),
            ..Default::default()
        };
        let patch = Patch::Merge(json!({ "status": status }));
        nodes.patch_status("node", &options, &patch).await.unwrap();
    }
    let agent = Agent::start(&node, "boot").await;
    agent.users.node.synced().await;
    let pod = requesting("p", GPU, "1");
    agent.run(&pod).await.unwrap_err();
    agent.reports(GPU, 2, 0).await;
    assert_eq!(Vec::from_iter(agent.plugins.capacity().into_keys()), [GPU]);
    let counter = requesting("counter", "a.io/seat", "1");
    assert_eq!(agent.run(&counter).await.unwrap(), "");
    let _plugin = agent.gpus(&["a"]).await;
    assert_eq!(agent.run(&pod).await.unwrap(), "a");
}

#[tokio::test]
async fn errors_name_the_step_and_are_retried() {
    let node = TestNode::start().await;
    let agent = Agent::start(&node, "boot").await;
    let (plugin, _server) = agent.gpus(&["a"]).await;
    let pod = requesting("p", GPU, "1");
    for (method, fault) in [
        ("GetPreferredAllocation", Fault::Fail),
        ("Allocate", Fault::Fail),
        ("Allocate", Fault::Empty),
        ("PreStartContainer", Fault::Fail),
    ] {
        assert!(agent.plugins.pod_uids().await.is_empty());
        plugin.set_fault(Some((method, fault)));
        agent.fails(&pod, method).await;
    }
    plugin.set_fault(Some(("GetDevicePluginOptions", Fault::Fail)));
    assert_eq!(agent.run(&pod).await.unwrap(), "a");
    assert!(agent.register(&plugin, "a.io/nic").await.is_err());
    assert_eq!(Vec::from_iter(agent.plugins.capacity().into_keys()), [GPU]);
}

#[tokio::test]
async fn a_hung_plugin_delays_only_its_own_pods() {
    let node = TestNode::start().await;
    let agent = Agent::start(&node, "boot").await;
    let (plugin, server) = agent.gpus(&["a"]).await;
    plugin.set_fault(Some(("Allocate", Fault::Hang)));
    let others = async {
        node.wait_for_event("FailedAllocateDevices: resource a.io/gpu: the device plugin has not responded to Allocate").await;
        let (nic, pod) = (Plugin::default(), requesting("other", "a.io/nic", "1"));
        nic.set_devices(&["n"], &[]);
        let _server = agent.register(&nic, "a.io/nic").await.unwrap();
        agent.reports("a.io/nic", 1, 1).await;
        agent.plugins.admit(&pod, &[]).unwrap();
        assert_eq!(agent.run(&pod).await.unwrap(), "n");
        drop(server);
    };
    let pod = requesting("p", GPU, "1");
    tokio::join!(agent.fails(&pod, "Allocate failed"), others);
}

#[tokio::test]
async fn checkpoint_errors_hold_up_only_pods_with_extended_resources() {
    let node = TestNode::start().await;
    let agent = Agent::start(&node, "boot").await;
    let _plugin = agent.gpus(&["a", "b"]).await;
    agent.run(&requesting("old", GPU, "1")).await.unwrap();
    let path = node
        .ctx
        .config
        .checkpoints_dir()
        .join("device-plugins.json");
    let (pod, plain) = (requesting("p", GPU, "1"), requesting("plain", "cpu", "1"));
    fs::create_dir(path.with_extension("json.tmp")).unwrap();
    for _ in 0..2 {
        agent
            .fails(&pod, "cannot write the device checkpoint")
            .await;
    }
    agent.plugins.release("old").await.unwrap();
    agent.run(&plain).await.unwrap();

    fs::write(&path, "{").unwrap();
    let agent = agent.restart(&node, "boot").await;
    agent.fails(&pod, "cannot read the device checkpoint").await;
    agent.run(&plain).await.unwrap();
    assert_eq!(*agent.plugins.counts.borrow(), None);
}

#[tokio::test]
async fn a_resource_from_the_registry_is_forgotten_once_nothing_refers_to_it() {
    let node = TestNode::start().await;
    let nodes = Api::<Node>::all(node.admin.clone());
    let advertising =
        |count| json!({ "metadata": { "name": "node" }, "status": { "capacity": { GPU: count } } });
    nodes
        .create(
            &Default::default(),
            &client::from_value(advertising("1")).unwrap(),
        )
        .await
        .unwrap();
    let agent = Agent::start(&node, "boot").await;
    let (plugin, config) = (Plugin::default(), &node.ctx.config);
    plugin.set_devices(&["a"], &[]);
    let (endpoint, socket) = (
        config.plugins_dir().join("gpu"),
        config.plugins_registry_dir().join("gpu"),
    );
    let registration = Registration::new("DevicePlugin", GPU, &endpoint, &["v1beta1"]);
    let _server = Server::start(
        None,
        vec![
            (endpoint, plugin.routes()),
            (socket.clone(), registration.routes()),
        ],
    )
    .unwrap();
    crate::plugins::start(
        &node.ctx,
        vec![("DevicePlugin", Arc::new(agent.plugins.clone()))],
    );
    agent.reports(GPU, 1, 1).await;
    let [ended, waiting] = ["ended", "waiting"].map(|name| requesting(name, GPU, "1"));
    agent.run(&ended).await.unwrap();
    agent.publish(&ended, false);
    fs::remove_file(socket).unwrap();
    agent.reports(GPU, 1, 0).await;

    let later = || {
        agent
            .plugins
            .expire(&agent.users, Instant::now() + GRACE_PERIOD);
        agent.plugins.capacity().remove(GPU)
    };
    tokio::join!(agent.users.node.synced(), agent.users.api_pods.synced());
    assert_eq!(later(), Some(0));
    assert!(agent.plugins.pod_uids().await.is_empty());
    agent.publish(&waiting, true);
    let zeroed = nodes
        .patch_status("node", &Default::default(), &Patch::Merge(advertising("0")))
        .await
        .unwrap();
    eventually("the Node is seen", || async {
        agent
            .users
            .node
            .get("", "node")
            .filter(|seen| seen.status == zeroed.status)
    })
    .await;
    assert_eq!(later(), Some(0));
    agent.publish(&waiting, false);
    assert_eq!(later(), None);
}

#[tokio::test]
async fn the_pod_resources_api_reports_active_pods_and_healthy_devices() {
    let node = TestNode::start().await;
    let agent = Agent::start(&node, "boot").await;
    let (plugin, _server) = agent.gpus(&["a", "b", "c"]).await;
    agent.run(&with_init_and_sidecar()).await.unwrap();
    agent.publish(&with_init_and_sidecar(), true);
    agent.publish(&requesting("ended", GPU, "1"), false);
    let mut replaced = Pod::clone(&requesting("p", GPU, "1"));
    replaced.metadata.uid = Some("replaced".into());
    replaced.metadata.deletion_timestamp = Some(Time(node.ctx.now()));
    agent.publish(&Arc::new(replaced), true);
    agent.users.table.set_adopted();
    pod_resources::start(
        &node.ctx,
        Devices::new(vec![Arc::new(agent.plugins.clone())]),
        agent.users.table.clone(),
    );
    let channel =
        crate::grpc::connect(&node.ctx.config.root_dir.join("pod-resources/kubelet.sock"));
    let mut api = PodResourcesListerClient::new(channel.clone());
    let list = eventually("the API responds", || async {
        api.clone().list(Empty {}).await.ok()
    })
    .await
    .into_inner();
    let [listed] = &list.pod_resources[..] else {
        panic!("{list:?}")
    };
    let counts = listed
        .containers
        .iter()
        .map(|one| (&*one.name, one.devices.len()));
    assert_eq!(Vec::from_iter(counts), [("sidecar", 1), ("app", 2)]);

    let named = |name: &str| GetPodResourcesRequest {
        pod_name: name.into(),
        pod_namespace: "web".into(),
    };
    let found = api.get(named("p")).await.unwrap().into_inner();
    assert_eq!(found.pod_resources.as_ref(), Some(listed));
    let missing = api.get(named("x")).await.unwrap_err();
    assert_eq!(missing.message(), "pod x in namespace web not found");

    plugin.set_devices(&["b"], &["a", "c"]);
    agent.reports(GPU, 3, 1).await;
    let healthy = api
        .get_allocatable_resources(Empty {})
        .await
        .unwrap()
        .into_inner()
        .devices;
    assert_eq!(healthy, listed.containers[0].devices);
    assert_eq!(healthy[0].topology.as_ref().unwrap().nodes[0].id, 1);

    let mut old = tonic::client::Grpc::new(channel);
    old.ready().await.unwrap();
    let path = "/v1alpha1.PodResourcesLister/List".parse().unwrap();
    let codec = tonic_prost::ProstCodec::<Empty, ListPodResourcesResponse>::default();
    let response = old.unary(tonic::Request::new(Empty {}), path, codec).await;
    assert_eq!(response.unwrap().into_inner(), list);
}
