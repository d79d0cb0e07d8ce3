//! CSI drivers that register over real sockets, against an API server.

use std::sync::{Arc, Mutex};

use apiserver::testing::eventually;
use client::View;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode};
use kube::Api;
use node_base::context::Context;
use scripted::proto::csi::v1::{Empty, NodeGetInfoResponse, Topology, node_server};
use scripted::{Registration, Server};
use seams::lock;
use serde_json::json;
use tonic::{Request, Response, Status};

use super::CsiDrivers;
use crate::grpc;
use crate::test_node::TestNode;

const ZONE: &str = "example.com/zone";

struct Fixture {
    node: TestNode,
    agent: Context,
    drivers: CsiDrivers,
}

struct Driver {
    server: Server,
    registration: Registration,
    service: Service,
}

#[derive(Clone)]
struct Service(Arc<Mutex<NodeGetInfoResponse>>);

#[tonic::async_trait]
impl node_server::Node for Service {
    async fn node_get_info(
        &self,
        _: Request<Empty>,
    ) -> Result<Response<NodeGetInfoResponse>, Status> {
        Ok(Response::new(lock(&self.0).clone()))
    }
}

fn start_agent(node: &TestNode) -> (Context, CsiDrivers) {
    let mut ctx = node.ctx.clone();
    ctx.tasks = ctx.tasks.child();
    super::create_directories(&ctx.config).unwrap();
    let drivers = CsiDrivers::new(&ctx);
    drivers.start();
    super::start(&ctx, vec![("CSIPlugin", Arc::new(drivers.clone()))]);
    (ctx, drivers)
}

impl Fixture {
    /// The Node does not exist yet.
    async fn start() -> Self {
        let node = TestNode::start().await;
        let (agent, drivers) = start_agent(&node);
        Self {
            node,
            agent,
            drivers,
        }
    }

    fn api<K: kube::Resource<DynamicType = ()>>(&self) -> Api<K> {
        Api::all(self.node.admin.clone())
    }

    async fn create_node(&self) -> Node {
        let node = json!({"metadata": {"name": "node", "labels": {"rack": "1"}}});
        let node: Node = client::from_value(node).unwrap();
        self.api::<Node>()
            .create(&Default::default(), &node)
            .await
            .unwrap()
    }

    fn driver(&self, socket: &str, name: &str, id: &str) -> Driver {
        self.plugin("CSIPlugin", socket, name, id, ZONE)
    }

    fn plugin(&self, kind: &str, socket: &str, name: &str, id: &str, label: &str) -> Driver {
        let path = self.agent.config.plugins_registry_dir().join(socket);
        let segments = [(label.into(), "z".into())].into();
        let service = Service(Arc::new(Mutex::new(NodeGetInfoResponse {
            node_id: id.into(),
            max_volumes_per_node: 0,
            accessible_topology: Some(Topology { segments }),
        })));
        let registration = Registration::new(kind, name, &path, &["1.0.0"]);
        let routes = registration
            .routes()
            .add_service(node_server::NodeServer::new(service.clone()));
        Driver {
            server: Server::start(None, vec![(path, routes)]).unwrap(),
            registration,
            service,
        }
    }

    /// Waits until the annotation has these node IDs. The CSINode is written before it.
    async fn published(&self, ids: &str) -> CSINode {
        eventually(ids, || async {
            let node = self.api::<Node>().get("node").await.unwrap();
            let mut annotations = node.metadata.annotations.unwrap_or_default();
            let found = annotations.remove("csi.volume.kubernetes.io/nodeid");
            (found.unwrap_or_default() == ids).then_some(())
        })
        .await;
        self.api::<CSINode>().get("node").await.unwrap()
    }
}

impl Driver {
    async fn status(&self) -> Result<(), String> {
        eventually("a status", || async { self.registration.status() }).await
    }
}

#[tokio::test]
async fn a_driver_is_published_for_each_node_until_it_leaves() {
    let fixture = Fixture::start().await;
    let _hung = grpc::listen(&fixture.agent.config.plugins_registry_dir().join("0")).unwrap();
    let driver = fixture.driver("sub/a", "a", "1");
    assert_eq!(driver.status().await, Ok(()));
    let nodes = fixture.api::<Node>();
    for is_first in [true, false] {
        let node = fixture.create_node().await;
        let csi_node = fixture.published(r#"{"a":"1"}"#).await;
        let entries = json!([{"name": "a", "nodeID": "1", "topologyKeys": [ZONE]}]);
        assert_eq!(json!(csi_node.spec.drivers), entries);
        assert_eq!(
            csi_node.metadata.owner_references.unwrap()[0].uid,
            node.uid()
        );
        let annotations = csi_node.metadata.annotations.unwrap();
        let migrated = &annotations["storage.alpha.kubernetes.io/migrated-plugins"];
        assert!(migrated.starts_with("kubernetes.io/aws-ebs,kubernetes.io/azure-disk,"));
        if is_first {
            nodes.delete("node", &Default::default()).await.unwrap();
        }
    }
    driver.server.stop();
    assert!(fixture.published("").await.spec.drivers.is_empty());
    assert!(fixture.drivers.get("a").is_err());
    let node = nodes.get("node").await.unwrap();
    assert_eq!(node.metadata.labels.unwrap()[ZONE], "z");
}

#[tokio::test]
async fn the_newest_running_instance_is_used() {
    let fixture = Fixture::start().await;
    fixture.create_node().await;
    let old = fixture.driver("old", "a", "1");
    fixture.published(r#"{"a":"1"}"#).await;
    let crashing = fixture.driver("new", "a", "2");
    fixture.published(r#"{"a":"2"}"#).await;
    drop(crashing);
    fixture.published(r#"{"a":"1"}"#).await;
    old.server.stop();
    let _restarted = fixture.driver("new", "a", "3");
    fixture.published(r#"{"a":"3"}"#).await;
}

#[tokio::test]
async fn a_rejected_plugin_is_told_why_and_retried() {
    let fixture = Fixture::start().await;
    fixture.create_node().await;
    let reserved = "node-restriction.kubernetes.io/a";
    let nameless = fixture.driver("a", "a", "");
    for (driver, expected) in [
        (&nameless, "node ID"),
        (&fixture.driver("b", "../b", "1"), "DNS subdomain"),
        (&fixture.plugin("Other", "c", "c", "1", ZONE), "plugin type"),
        (
            &fixture.plugin("CSIPlugin", "d", "d", "1", "rack"),
            "collision",
        ),
        (
            &fixture.plugin("CSIPlugin", "e", "e", "1", reserved),
            reserved,
        ),
    ] {
        let error = driver.status().await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    fixture
        .node
        .wait_for_event("FailedPluginRegistration")
        .await;
    lock(&nameless.service.0).node_id = "1".into();
    fixture.published(r#"{"a":"1"}"#).await;
}

#[tokio::test]
async fn a_restart_keeps_the_entries_of_drivers_that_are_not_back_yet() {
    let fixture = Fixture::start().await;
    fixture.create_node().await;
    let (a, b) = (fixture.driver("a", "a", "1"), fixture.driver("b", "b", "1"));
    fixture.published(r#"{"a":"1","b":"1"}"#).await;
    fixture.agent.tasks.shutdown().await;
    drop(a);
    lock(&b.service.0).node_id = "2".into();
    start_agent(&fixture.node);
    fixture.published(r#"{"a":"1","b":"2"}"#).await;
    b.server.stop();
    fixture.published(r#"{"a":"1"}"#).await;
}

#[tokio::test]
async fn the_limit_is_refreshed_on_demand_and_periodically() {
    let fixture = Fixture::start().await;
    fixture.create_node().await;
    let driver = fixture.driver("a", "a", "1");
    let limit = || async {
        let mut csi_node = fixture.published(r#"{"a":"1"}"#).await;
        csi_node.spec.drivers.remove(0).allocatable?.count
    };
    assert_eq!(limit().await, None);
    lock(&driver.service.0).max_volumes_per_node = 3;
    fixture.drivers.refresh("a").await;
    assert_eq!(limit().await, Some(3));

    let spec = json!({"nodeAllocatableUpdatePeriodSeconds": 10});
    let object = client::from_value(json!({"metadata": {"name": "a"}, "spec": spec})).unwrap();
    fixture
        .api::<CSIDriver>()
        .create(&Default::default(), &object)
        .await
        .unwrap();
    lock(&driver.service.0).max_volumes_per_node = 2;
    eventually("the new limit", || async {
        limit().await.filter(|count| *count == 2)
    })
    .await;
}
