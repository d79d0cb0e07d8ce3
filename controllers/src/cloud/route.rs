//! Keeps routes to the pods of every node, and says on nodes whether there are.

pub mod plan;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::values::ip::Cidr;
use async_trait::async_trait;
use client::{EventType, Informer, Queue, Recorder, conditions};
use k8s_openapi::api::core::v1::{NodeCondition, ObjectReference};
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio::time::sleep;

use super::provider::{CloudProvider, Routes};
use crate::context::Context;
use crate::controller::{Again, Controller, Error};
use crate::node::Node;

/// How often routes are looked at.
const PERIOD: Duration = Duration::from_secs(10);

/// The controller.
pub struct RouteController {
    context: Context,
    recorder: Recorder,
    provider: Option<Arc<dyn CloudProvider>>,
    nodes: Informer<Node>,
}

#[async_trait]
impl Controller for RouteController {
    /// There is one thing to do.
    type Key = ();

    fn start(context: &Context, _: &Queue<()>) -> Self {
        Self {
            recorder: context.recorder("route_controller"),
            provider: super::provider(context),
            nodes: context.informers.of(),
            context: context.clone(),
        }
    }

    fn workers(&self) -> usize {
        1
    }

    async fn background(&self, queue: &Queue<()>) {
        loop {
            queue.add(());
            sleep(PERIOD).await;
        }
    }

    async fn sync(&self, (): &()) -> Result<Again, Error> {
        let provider = self.provider.as_ref();
        let routes = provider.and_then(|provider| provider.routes());
        let cluster = &self.context.settings.pod_networks;
        if let Some(routes) = routes.filter(|_| !cluster.is_empty()) {
            let done = self.reconcile(routes, cluster).await;
            done.map_err(Error::Other)?;
        }
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<()> {
        // A timer syncs every key.
        Vec::new()
    }
}

impl RouteController {
    async fn reconcile(&self, routes: &dyn Routes, cluster: &[Cidr]) -> Result<(), String> {
        let listed = routes
            .list()
            .await
            .map_err(|e| format!("error listing routes: {e}"))?;
        let nodes = self.nodes.list();
        let plan = plan::plan(nodes.iter().map(|node| &**node), &listed, cluster);
        let is_readable = |node: &str| !self.nodes.is_unreadable("", node);
        for route in plan.delete.iter().filter(|route| is_readable(&route.node)) {
            if let Err(error) = routes.delete(route).await {
                tracing::warn!(route = route.name, %error, "cannot delete a cloud route");
            }
        }
        let mut failed = BTreeSet::new();
        for (hint, route) in &plan.create {
            if let Err(error) = routes.create(hint, route).await {
                failed.insert(route.node.as_str());
                let (node, destination) = (&route.node, &route.destination);
                let message =
                    format!("Could not create route {hint} {destination} for node {node}: {error}");
                let reference = ObjectReference {
                    kind: Some("Node".to_owned()),
                    name: Some(node.clone()),
                    uid: Some(node.clone()),
                    ..ObjectReference::default()
                };
                self.recorder.event(
                    &reference,
                    EventType::Warning,
                    "FailedToCreateRoute",
                    message,
                );
            }
        }
        for node in &nodes {
            if plan.nodes.contains_key(node.name()) {
                self.tell(node, !failed.contains(node.name())).await;
            }
        }
        Ok(())
    }

    /// Says on a node whether its routes are there.
    async fn tell(&self, node: &Node, has_routes: bool) {
        let (status, reason, message) = if has_routes {
            ("False", "RouteCreated", "RouteController created a route")
        } else {
            (
                "True",
                "NoRouteCreated",
                "RouteController failed to create a route",
            )
        };
        // Routes do not mend a failure that the node's agent or CNI plugin reports.
        let stands = |c: &NodeCondition| {
            c.status == status
                || (c.status == "True"
                    && c.reason.as_deref().is_some_and(|it| it != "NoRouteCreated"))
        };
        if node.condition("NetworkUnavailable").is_some_and(stands) {
            return;
        }
        let now = self.context.now().to_string();
        let condition = json!({
            "type": "NetworkUnavailable", "status": status, "reason": reason, "message": message,
            "lastTransitionTime": now, "lastHeartbeatTime": now,
        });
        let changed = conditions::patch(node.condition_types(), vec![condition]);
        let patch = Patch::Strategic(json!({"status": changed}));
        let api: Api<Node> = Api::all(self.context.client.clone());
        if let Err(error) = api
            .patch_status(node.name(), &PatchParams::default(), &patch)
            .await
        {
            tracing::warn!(node = node.name(), %error, "cannot update the node's NetworkUnavailable condition");
        }
    }
}
