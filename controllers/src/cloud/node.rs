//! Tells nodes what their place knows of their machines.

pub mod plan;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use client::{Informer, Queue, Recorder, Subscription, errors};
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::provider::{CloudProvider, Instance, Instances};
use crate::context::Context;
use crate::controller::{Again, Controller, Error, names_of};
use crate::node::Node;
use crate::note::{self, Note};

/// How often addresses are asked for again.
const REFRESH: Duration = Duration::from_secs(300);

/// The controller. Keys are names of nodes.
pub struct CloudNodes {
    context: Context,
    recorder: Recorder,
    provider: Option<Arc<dyn CloudProvider>>,
    nodes: Informer<Node>,
    _subscription: Subscription,
}

#[async_trait]
impl Controller for CloudNodes {
    type Key = String;

    fn start(context: &Context, queue: &Queue<String>) -> Self {
        let nodes = context.informers.of::<Node>();
        Self {
            recorder: context.recorder("cloud-node-controller"),
            provider: super::provider(context),
            context: context.clone(),
            _subscription: nodes.wake(queue, |_, new| new.map(|node| node.name().to_owned())),
            nodes,
        }
    }

    fn workers(&self) -> usize {
        1
    }

    async fn sync(&self, name: &String) -> Result<Again, Error> {
        let instances = self
            .provider
            .as_ref()
            .and_then(|provider| provider.instances());
        let (Some(instances), Some(node)) = (instances, self.nodes.get("", name)) else {
            return Ok(Again::Done);
        };
        if plan::is_uninitialized(&node) {
            self.initialize(&node, instances).await?;
        } else {
            let labels = plan::stale_labels(&node);
            if !labels.is_empty() {
                self.patch(&node, json!({"metadata": {"labels": labels}}))
                    .await?;
            }
        }
        Ok(Again::Done)
    }

    async fn background(&self, _: &Queue<String>) {
        let Some(instances) = self
            .provider
            .as_ref()
            .and_then(|provider| provider.instances())
        else {
            return;
        };
        loop {
            for node in self.nodes.list() {
                if plan::is_uninitialized(&node) {
                    continue;
                }
                match instances.instance(&node).await {
                    Ok(instance) => self.refresh(&node, &instance).await,
                    Err(error) => {
                        tracing::debug!(node = node.name(), %error, "cannot get the node's instance from the cloud provider")
                    }
                }
            }
            sleep(REFRESH).await;
        }
    }

    fn resync_keys(&self) -> Vec<String> {
        names_of(&self.nodes)
    }
}

impl CloudNodes {
    fn api(&self) -> Api<Node> {
        Api::all(self.context.client.clone())
    }

    async fn patch(&self, node: &Node, patch: Value) -> Result<(), kube::Error> {
        let (api, params) = (self.api(), PatchParams::default());
        let patched = api.patch(node.name(), &params, &Patch::Merge(patch)).await;
        errors::if_found(patched).map(drop)
    }

    async fn initialize(&self, node: &Node, instances: &dyn Instances) -> Result<(), Error> {
        let name = node.name();
        let instance = instances.instance(node).await.map_err(|error| {
            Error::other(format!(
                "failed to get instance metadata for node {name}: {error}"
            ))
        })?;
        let done = plan::initialize(node, &instance).map_err(Error::Other)?;
        let mut spec = json!({"taints": done.taints});
        if let Some(id) = done.provider_id {
            spec["providerID"] = id.into();
        }
        self.patch(node, json!({
            "metadata": {"resourceVersion": node.metadata.resource_version, "labels": done.labels},
            "spec": spec,
        }))
        .await?;
        self.refresh(node, &instance).await;
        let note = Note::normal("Synced", "Node synced successfully");
        note::tell(&self.recorder, node, [note]);
        Ok(())
    }

    /// Brings addresses to what a node's place tells. Labels it gets once: then they are its owner's.
    async fn refresh(&self, node: &Node, instance: &Instance) {
        if let Some(addresses) = plan::addresses(node, instance) {
            let patch = Patch::Merge(json!({"status": {"addresses": addresses}}));
            let params = PatchParams::default();
            if let Err(error) = self.api().patch_status(node.name(), &params, &patch).await {
                tracing::warn!(node = node.name(), %error, "cannot update the node's addresses");
            }
        }
    }
}
