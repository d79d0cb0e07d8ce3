//! The node's presence in the API: it registers the Node, keeps its status current and renews its
//! Lease.
//!
//! [`plan`] decides what to write and [`reporter`] writes it: on a change, when someone else alters
//! what the node reported, and otherwise once per report interval. [`lease`] is the heartbeat in
//! between. [`runtime_sync`] lists images and passes the pod CIDRs to the runtime.
//! [`shared_fields`] covers what cloud controllers and CNI plugins write too. [`duties`] reports what the agent fails to do.

mod duties;
mod lease;
mod plan;
mod reporter;
mod runtime_sync;
mod shared_fields;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::{EventType, Informer, Selection};
use k8s_openapi::api::core::v1::Node;
use node_base::context::{Context, publish};
use seams::Backoff;
use tokio::sync::{Notify, watch};

use crate::devices::DeviceCounts;
use crate::machine::Machine;
use crate::node_objects::Pressure;
use crate::runtime::{Capabilities, Runtime};

/// The deadline of one status update or lease renewal.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the node is not ready, if it is not.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Health {
    pub(crate) runtime_error: Option<String>,
    pub(crate) network_error: Option<String>,
}

/// The sources of the Node's status.
pub(crate) struct Inputs {
    pub(crate) machine: Machine,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) capabilities: watch::Receiver<Option<Arc<Capabilities>>>,
    /// While it is `None`, allocatable extended resources stay as the Node has them.
    pub(crate) devices: watch::Receiver<Option<DeviceCounts>>,
    /// While it is `None` no status is written, so that a restart never reports NotReady.
    pub(crate) health: watch::Receiver<Option<Health>>,
    pub(crate) pressure: watch::Receiver<Pressure>,
    /// Annotations of the Node; an empty value removes the key.
    pub(crate) annotations: watch::Receiver<BTreeMap<String, String>>,
}

/// The fields of the last seen Node that the tasks read.
#[derive(Debug, Clone, PartialEq)]
struct Registration {
    uid: String,
    /// Comma-separated.
    pod_cidrs: String,
}

/// The node's own Node.
pub(crate) fn own_node(ctx: &Context) -> Informer<Node> {
    ctx.informers.selected(Selection {
        fields: Some(format!("metadata.name={}", ctx.config.name)),
        ..Selection::default()
    })
}

pub(crate) fn is_ready(node: &Node) -> bool {
    let status = node.status.iter();
    let mut conditions = status.flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|one| one.type_ == "Ready" && one.status == "True")
}

/// Starts the tasks. None of them needs the API server to be reachable.
pub(crate) fn start(ctx: &Context, inputs: Inputs) {
    ctx.node_event(EventType::Normal, "Starting", "Starting kubelet.".into());
    let (registration, registered) = watch::channel(None);
    let (images, listed_images) = watch::channel(None);
    let verify = Arc::new(Notify::new());
    let (runtime, health) = (&inputs.runtime, &inputs.health);
    let (findings, found) = watch::channel(String::new());
    ctx.keep(lease::DUTY, |renewals| {
        ctx.keep(duties::DUTY, |evidence| {
            evidence.each_poll(duties::run(ctx.clone(), renewals.clone(), findings))
        });
        lease::run(ctx.clone(), registered.clone(), verify.clone(), renewals)
    });
    ctx.keep(runtime_sync::IMAGES, |evidence| {
        let (runtime, health) = (runtime.clone(), health.clone());
        runtime_sync::list_images(ctx.clone(), runtime, health, images, evidence)
    });
    ctx.keep(runtime_sync::POD_CIDRS, |evidence| {
        let (runtime, health) = (runtime.clone(), health.clone());
        runtime_sync::set_pod_cidrs(ctx.clone(), runtime, health, registered, evidence)
    });
    let reporter = reporter::Reporter::new(ctx, inputs, listed_images, found, registration);
    // Boxed, because the future holds several Nodes and unoptimized code copies it on the stack.
    ctx.keep(reporter::DUTY, |evidence| {
        Box::pin(reporter.run(verify, evidence))
    });
}

/// The cap is low, because the node must be back soon after the masters are.
pub(crate) fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(200), Duration::from_secs(2))
}

/// Runs API requests under [`REQUEST_TIMEOUT`].
pub(crate) async fn bounded<T>(requests: impl Future<Output = kube::Result<T>>) -> kube::Result<T> {
    let result = tokio::time::timeout(REQUEST_TIMEOUT, requests).await;
    result.unwrap_or_else(|elapsed| Err(kube::Error::Service(elapsed.into())))
}

/// Waits for a new value; forever once the sender is gone, as the last value then stands.
async fn changed<T>(receiver: &mut watch::Receiver<T>) {
    if receiver.changed().await.is_err() {
        std::future::pending().await
    }
}
