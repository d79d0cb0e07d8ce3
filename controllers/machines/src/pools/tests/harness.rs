//! A real API server and a provider in memory. The test plays the nodes.

use std::sync::Arc;
use std::time::Duration;

use apiserver::testing::{eventually, until};
use async_trait::async_trait;
use client::View;
use client::bootstrap_token::Token;
use controllers::node::Node;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{Patch, PatchParams};
use kube::core::Request;
use seams::Tasks;
use serde_json::{Value, json};

use crate::pools::record::Records;
use crate::pools::resource::{DEFINITION, Definition, NodePool};
use crate::pools::{Config, IssueError, TokenIssuer};
use crate::provider::memory::{Fault, Memory};
use crate::provider::{Join, Operation};
use crate::testing::Cluster;

pub(super) const POOLS: &str = "/apis/trireme.io/v1/nodepools";
pub(super) const PODS: &str = "/api/v1/namespaces/apps/pods";

struct Issuer;

#[async_trait]
impl TokenIssuer for Issuer {
    async fn issue(
        &self,
        client: &kube::Client,
        token: &Token,
        description: &str,
        _: &str,
    ) -> Result<Join, IssueError> {
        let data = json!({"token-secret": token.secret, "description": description});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": token.secret_name()}, "stringData": data});
        let secrets = Api::<Secret>::namespaced(client.clone(), "kube-system");
        secrets
            .patch(
                &token.secret_name(),
                &PatchParams::apply("test"),
                &Patch::Apply(secret),
            )
            .await?;
        Ok(Join {
            token: token.to_string(),
            ..Join::default()
        })
    }
}

/// The pool under test is named `web`.
pub(super) struct Harness {
    pub cluster: Cluster,
    pub provider: Arc<Memory>,
    pub records: Records,
    leader: Option<Tasks>,
}

impl Harness {
    pub(super) async fn start() -> Self {
        let cluster = Cluster::start().await;
        cluster.server.namespace("apps").await;
        let records = Records::new(&cluster.admin);
        let mut harness = Self {
            cluster,
            provider: Memory::with(&[]),
            records,
            leader: None,
        };
        harness.elect(1, Duration::from_secs(300)).await;
        until("the CRD", || harness.exists(POOLS)).await;
        harness
    }

    /// Replaces the leader.
    pub(super) async fn elect(&mut self, store_id: u64, provision_timeout: Duration) {
        self.stop_leader().await;
        self.leader = Some(self.cluster.lead(self.config(store_id, provision_timeout)));
    }

    pub(super) async fn stop_leader(&mut self) {
        if let Some(leader) = self.leader.take() {
            leader.shutdown().await;
        }
    }

    pub(super) fn config(&self, store_id: u64, provision_timeout: Duration) -> crate::Config {
        let mut config = crate::Config::new(self.provider.clone());
        config.timeouts.provision = provision_timeout;
        config.pools = Some(Config {
            issuer: Arc::new(Issuer),
            scheduler: scheduler::config::Config::default(),
            store_id: Arc::new(move || store_id),
            tick: Duration::from_millis(30),
        });
        config
    }

    /// Allows short durations and malformed pools.
    pub(super) async fn remove_validation(&self) {
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let version = json!({"name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "schema": schema});
        let api = Api::<Definition>::all(self.cluster.admin.clone());
        let patch = Patch::Merge(json!({"spec": {"versions": [version]}}));
        api.patch(DEFINITION, &PatchParams::default(), &patch)
            .await
            .unwrap();
    }

    pub(super) async fn post_pool(&self, name: &str, spec: &Value) -> u16 {
        let pool = json!({"apiVersion": "trireme.io/v1", "kind": "NodePool", "metadata": {"name": name}, "spec": spec});
        self.cluster
            .server
            .create(POOLS, &pool.to_string())
            .await
            .code
    }

    pub(super) async fn create_pool(&self, spec: Value) {
        until("a pool", || async {
            self.post_pool("web", &spec).await == 201
        })
        .await;
    }

    /// Creates the pool, and lets its machines join.
    pub(super) async fn ready_pool(&self, spec: Value) -> Vec<String> {
        self.create_pool(spec.clone()).await;
        let names = self
            .until_machines(spec["size"].as_u64().unwrap() as usize)
            .await;
        for name in &names {
            self.join(name).await;
        }
        self.until_status(&format!("{0} of {0} machines", names.len()))
            .await;
        names
    }

    pub(super) async fn create(&self, path: &str, object: Value) {
        self.cluster
            .server
            .create(path, &object.to_string())
            .await
            .ok();
    }

    pub(super) async fn patch(&self, collection: &str, name: &str, patch: Value) {
        let (objects, params, patch) = (
            Request::new(collection),
            PatchParams::default(),
            Patch::Merge(patch),
        );
        let request = match name.split_once('/') {
            Some((name, subresource)) => {
                objects.patch_subresource(subresource, name, &params, &patch)
            }
            None => objects.patch(name, &params, &patch),
        };
        self.cluster
            .admin
            .request_text(request.unwrap())
            .await
            .unwrap();
    }

    pub(super) async fn delete(&self, path: &str) {
        self.cluster.server.ask("DELETE", path, "").await.ok();
    }

    pub(super) async fn exists(&self, path: &str) -> bool {
        self.cluster.server.ask("GET", path, "").await.code != 404
    }

    pub(super) async fn until_gone(&self, path: &str) {
        until(path, || async { !self.exists(path).await }).await;
    }

    pub(super) async fn scale(&self, size: usize) {
        self.patch(POOLS, "web/scale", json!({"spec": {"replicas": size}}))
            .await;
    }

    pub(super) async fn join(&self, name: &str) {
        let taints = json!([{"key": "trireme.io/uninitialized", "effect": "NoSchedule"}]);
        self.create(
            "/api/v1/nodes",
            json!({"metadata": {"name": name}, "spec": {"taints": taints}}),
        )
        .await;
        self.set_ready(name, "True").await;
    }

    pub(super) async fn set_ready(&self, name: &str, status: &str) {
        let status = json!({
            "conditions": [{"type": "Ready", "status": status}],
            "allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"},
        });
        self.patch(
            "/api/v1/nodes",
            &format!("{name}/status"),
            json!({"status": status}),
        )
        .await;
    }

    pub(super) async fn node(&self, name: &str) -> Node {
        Api::<Node>::all(self.cluster.admin.clone())
            .get(name)
            .await
            .unwrap()
    }

    /// A pod of a ReplicaSet that requests 3 CPUs.
    pub(super) async fn pod(&self, name: &str, node: &str, status: Value) {
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "u", "controller": true});
        let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": "3"}}});
        let metadata = json!({"name": name, "labels": {"app": "a"}, "ownerReferences": [owner]});
        self.create(
            PODS,
            json!({"metadata": metadata, "spec": {"nodeName": node, "containers": [container]}}),
        )
        .await;
        self.patch(PODS, &format!("{name}/status"), json!({"status": status}))
            .await;
    }

    pub(super) async fn until_evicted(&self, name: &str) {
        let pods =
            Api::<k8s_openapi::api::core::v1::Pod>::namespaced(self.cluster.admin.clone(), "apps");
        until("an eviction", || async {
            pods.get(name).await.unwrap().is_deleted()
        })
        .await;
    }

    pub(super) async fn local_volume(&self, node: &str) {
        let terms = json!([{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}]);
        let spec = json!({
            "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": "/data"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": terms}},
        });
        self.create(
            "/api/v1/persistentvolumes",
            json!({"metadata": {"name": "data"}, "spec": spec}),
        )
        .await;
    }

    pub(super) fn inject(&self, faults: &[(Operation, Fault)]) {
        self.provider.state().faults = faults.iter().copied().collect();
    }

    pub(super) fn deletions(&self) -> Vec<String> {
        let calls = self.provider.state().calls.clone().into_iter();
        calls
            .filter_map(|(operation, name)| (operation == Operation::Delete).then_some(name))
            .collect()
    }

    pub(super) async fn until_machines(&self, count: usize) -> Vec<String> {
        eventually(&format!("{count} machines"), || async {
            let names = Vec::from_iter(self.provider.state().machines.keys().cloned());
            (names.len() == count).then_some(names)
        })
        .await
    }

    pub(super) async fn until_status(&self, text: &str) {
        let pools = Api::<NodePool>::all(self.cluster.admin.clone());
        until(text, || async {
            json!(pools.get("web").await.unwrap().status())
                .to_string()
                .contains(text)
        })
        .await;
    }
}
