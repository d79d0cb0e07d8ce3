//! Takes over the resources that a kubelet or an earlier installation left on the Node. Without
//! this they would pass for counters, and pods would start without devices until the plugin runs.
//!
//! A reset deletes both the kubelet's checkpoint and the agent's. The Node's `managedFields` remain,
//! and show whether the node or someone else wrote an entry of its capacity.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::Api;
use node_base::context::Amounts;
use seams::lock;
use tokio::time::{Instant, sleep, timeout};

use super::DevicePlugins;
use super::error::Error;
use crate::heartbeat::{backoff, bounded};
use crate::resources::amounts::{amounts, is_extended};

/// The field manager of both kubelets and agents, which is derived from their user agent.
const NODE_MANAGER: &str = "kubelet";
/// A pod's attempt waits this long for the takeover, which is one request.
const TAKEOVER_WAIT: Duration = Duration::from_secs(5);

impl DevicePlugins {
    /// Treats such resources like those of a plugin that is away.
    pub(super) async fn take_over(self) {
        self.node.synced().await;
        // Informers drop `managedFields`.
        let (nodes, mut backoff) = (Api::<Node>::all(self.ctx.client.clone()), backoff());
        while !self.without_plugin().is_empty() {
            match bounded(nodes.get(&self.ctx.config.name)).await {
                Ok(node) => {
                    let capacity = written_by_node(&node);
                    self.change(|state| state.inventory.restore(&capacity, Instant::now()));
                    break;
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot read the Node's extended resources; retrying");
                }
            }
            sleep(backoff.next(&*self.ctx.seams.rng)).await;
        }
        self.has_taken_over.send_replace(true);
        // Pods need not wait for the disk: after a crash the takeover is repeated.
        self.save_or_log().await;
    }

    /// Whether a resource belongs to a plugin, present or not. It does not wait for the Node to be
    /// listed: new pods from the API do, and adopted pods must restart containers without the API.
    pub(super) async fn owns(&self, resource: &str) -> Result<bool, Error> {
        if self.without_plugin().contains_key(resource) {
            let mut done = self.has_taken_over.subscribe();
            let waiting = timeout(TAKEOVER_WAIT, done.wait_for(|is_done| *is_done));
            if waiting.await.is_err() {
                return Err(Error::UnknownOwner);
            }
        }
        Ok(lock(&self.state).inventory.has(resource))
    }

    fn without_plugin(&self) -> Amounts {
        let node = self.node.get("", &self.ctx.config.name);
        let mut capacity = node.as_deref().map(advertised).unwrap_or_default();
        capacity.retain(|name, _| !lock(&self.state).inventory.has(name));
        capacity
    }
}

/// The extended resources whose capacity is not zero.
pub(super) fn advertised(node: &Node) -> Amounts {
    let mut capacity = amounts(node.status.as_ref().and_then(|one| one.capacity.as_ref()));
    capacity.retain(|name, count| is_extended(name) && *count > 0);
    capacity
}

/// A kubelet also writes the capacity of counters, but only to zero it.
fn written_by_node(node: &Node) -> Amounts {
    let mut capacity = advertised(node);
    capacity.retain(|name, _| {
        let entries = node.metadata.managed_fields.iter().flatten();
        entries
            .filter(|entry| entry.manager.as_deref() == Some(NODE_MANAGER))
            .filter_map(|entry| entry.fields_v1.as_ref())
            .any(|fields| fields.0["f:status"]["f:capacity"][format!("f:{name}")].is_object())
    });
    capacity
}
