//! A node with DRA, and the objects that the control plane would create for it.

use std::sync::Arc;

use apiserver::testing::until;
use client::View;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use serde_json::{Value, json};
use tokio_util::sync::DropGuard;

use super::driver::Driver;
use crate::devices::{Dra, Provider};
use crate::grpc;
use crate::plugins::Plugin;
use crate::test_node::TestNode;

const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/web/resourceclaims";
const PODS: &str = "/api/v1/namespaces/web/pods";

pub(super) struct Fixture {
    pub(super) node: TestNode,
    pub(super) dra: Dra,
}

impl Fixture {
    pub(super) async fn start() -> Self {
        let node = TestNode::start().await;
        let dra = Dra::start(&node.ctx, "boot-1").await;
        Self { node, dra }
    }

    /// Only the checkpoint carries over.
    pub(super) async fn restart(&mut self, boot_id: &str) {
        self.dra = Dra::start(&self.node.ctx, boot_id).await;
    }

    /// Registers an instance of a driver. Dropping the guard crashes it.
    pub(super) async fn driver(&self, name: &str, version: &str) -> (Driver, DropGuard) {
        let (ctx, driver) = (&self.node.ctx, Driver::default());
        let socket = ctx.config.root_dir.join(format!("{name}-{version}"));
        let service = format!("{version}.DRAPlugin");
        let server = grpc::serve(grpc::listen(&socket).unwrap(), driver.routes(&service));
        let stop = ctx.tasks.token().child_token();
        ctx.tasks
            .spawn("driver", stop.clone().run_until_cancelled_owned(server));
        let plugin = Plugin {
            name: name.into(),
            endpoint: socket.clone(),
            versions: vec![
                "v9.DRAPlugin".into(),
                service,
                format!("{version}.DRAResourceHealth"),
            ],
            socket,
        };
        let instance = || Some(self.dra.drivers.all().remove(name)??.instance);
        let old = instance();
        self.dra.handler().register(&plugin).await.unwrap();
        until("the new instance is connected", || async {
            instance() != old
        })
        .await;
        (driver, stop.drop_guard())
    }

    /// A pod whose containers use all of a claim, its request `r1`, and nothing.
    pub(super) async fn pod(&self, name: &str, claim: &str) -> Arc<Pod> {
        let spec = json!({
            "resourceClaims": [{ "name": "own", "resourceClaimName": claim }],
            "containers": [
                { "name": "all", "image": "i", "resources": { "claims": [{ "name": "own" }] } },
                { "name": "one", "image": "i", "resources": { "claims": [{ "name": "own", "request": "r1" }] } },
                { "name": "none", "image": "i" },
            ],
        });
        self.pod_with(name, spec, json!({})).await
    }

    pub(super) async fn pod_with(&self, name: &str, mut spec: Value, status: Value) -> Arc<Pod> {
        spec["nodeName"] = "node".into();
        self.create(PODS, name, spec).await;
        self.set_status(PODS, name, status).await;
        let pods = Api::<Pod>::namespaced(self.node.admin.clone(), "web");
        Arc::new(pods.get(name).await.unwrap())
    }

    /// A claim with one device of each driver.
    pub(super) async fn claim(
        &self,
        name: &str,
        drivers: &[&str],
        device: &str,
        pods: &[&Arc<Pod>],
    ) {
        let request = json!({ "name": "r0", "exactly": { "deviceClassName": "gpu" } });
        self.create(
            CLAIMS,
            name,
            json!({ "devices": { "requests": [request] } }),
        )
        .await;
        self.allocate(name, drivers, device, pods).await;
    }

    pub(super) async fn allocate(
        &self,
        name: &str,
        drivers: &[&str],
        device: &str,
        pods: &[&Arc<Pod>],
    ) {
        let result = |driver: &&str| json!({ "request": "r0", "driver": driver, "pool": "pool", "device": device });
        let user =
            |pod: &&Arc<Pod>| json!({ "resource": "pods", "name": pod.name(), "uid": pod.uid() });
        let status = json!({
            "allocation": { "devices": { "results": Vec::from_iter(drivers.iter().map(result)) } },
            "reservedFor": Vec::from_iter(pods.iter().map(user)),
        });
        self.set_status(
            CLAIMS,
            name,
            json!({ "allocation": null, "reservedFor": null }),
        )
        .await;
        self.set_status(CLAIMS, name, status).await;
    }

    pub(super) async fn create(&self, path: &str, name: &str, spec: Value) {
        let body = json!({ "metadata": { "name": name }, "spec": spec });
        self.node.server.create(path, &body.to_string()).await.ok();
    }

    pub(super) async fn delete_claim(&self, name: &str) {
        self.node
            .server
            .ask("DELETE", &format!("{CLAIMS}/{name}"), "")
            .await
            .ok();
    }

    /// Asserts that the pod is not prepared, and that its event has a text.
    pub(super) async fn assert_waits(&self, pod: &Arc<Pod>, text: &str) {
        let failure = self.dra.prepare(pod).await.unwrap_err();
        assert_eq!(failure.reason, "FailedPrepareDynamicResources");
        assert!(failure.message.contains(text), "{failure}");
    }

    /// The CDI names of each container, joined by spaces.
    pub(super) fn cdi_names(&self, pod: &Pod) -> Vec<String> {
        let containers = pod.spec.as_ref().unwrap().containers.iter();
        containers
            .map(|one| self.dra.cdi_names(pod, one).unwrap().join(" "))
            .collect()
    }

    async fn set_status(&self, path: &str, name: &str, status: Value) {
        let (path, body) = (format!("{path}/{name}/status"), json!({ "status": status }));
        self.node
            .server
            .ask("PATCH", &path, &body.to_string())
            .await
            .ok();
    }
}
