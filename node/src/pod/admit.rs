//! Admission: whether this node can run a pod beside the ones that it has. A rejection is final;
//! reasons and messages are the kubelet's where it has the check.

mod features;
mod fit;
mod placement;
mod preemption;
mod resize_queue;
mod sysctls;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::minor::Minor;
use client::View;
use k8s_openapi::api::core::v1::{Node, Pod};
use node_base::config::Config;
use node_base::context::Amounts;
use node_base::spec::is_static;

use crate::devices::Failure;
use crate::resources::amounts::{CPU, MEMORY, is_critical};
use crate::runtime::Capabilities;
pub(crate) use features::check_handler;
pub(crate) use resize_queue::ResizeQueue;

/// The node's state, for admission.
pub(crate) struct NodeFacts<'a> {
    pub(crate) config: &'a Config,
    pub(crate) capabilities: &'a Capabilities,
    pub(crate) allocatable: &'a Amounts,
    /// `None` without the API; labels and taints are then not checked.
    pub(crate) node: Option<&'a Node>,
    pub(crate) has_apparmor: bool,
    pub(crate) minor: Minor,
}

/// The reason and message for a pod's status.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Rejection {
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl Rejection {
    fn new(reason: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            message: message.into(),
        }
    }
}

impl From<Failure> for Rejection {
    fn from(failure: Failure) -> Self {
        Self::new(failure.reason, failure.message)
    }
}

/// `others` are the active pods, with their allocated resources; `pod` itself is ignored there.
pub(crate) fn admit(
    pod: &Pod,
    others: &[Arc<Pod>],
    facts: &NodeFacts<'_>,
) -> Result<(), Rejection> {
    let others = without(pod, others);
    features::check(pod, facts)?;
    if let Some(shortage) = fit::shortages(pod, &others, facts.allocatable).first() {
        let reason = format!("OutOf{}", shortage.resource);
        return Err(Rejection::new(reason, shortage.to_string()));
    }
    placement::check(pod, &others, facts)
}

/// The UIDs of the pods to preempt for a critical pod that lacks only resources. `None` if the pod
/// is not critical, fails another check, or would not fit even then.
pub(crate) fn victims(
    critical: &Pod,
    others: &[Arc<Pod>],
    facts: &NodeFacts<'_>,
) -> Option<Vec<String>> {
    let others = without(critical, others);
    let lacks_only_resources = features::check(critical, facts).is_ok()
        && placement::check(critical, &others, facts).is_ok();
    if !is_critical(critical) || !lacks_only_resources {
        return None;
    }
    let shortages = fit::shortages(critical, &others, facts.allocatable).into_iter();
    let missing = shortages.map(|one| (one.resource.clone(), one.missing()));
    preemption::victims(critical, &others, &missing.collect())
}

/// Admits the new requests of a running pod. The reason is `Infeasible` if they can never fit, and
/// `Deferred` if they may fit later.
pub(crate) fn admit_resize(
    wanted: &Pod,
    others: &[Arc<Pod>],
    allocatable: &Amounts,
) -> Result<(), Rejection> {
    if is_static(wanted) {
        let message = "In-place resize of static-pods is not supported";
        return Err(Rejection::new("Infeasible", message));
    }
    let mut shortages = fit::shortages(wanted, &without(wanted, others), allocatable);
    shortages.retain(|one| [CPU, MEMORY].contains(&one.resource.as_str()));
    if let Some(one) = shortages.iter().find(|one| one.requested > one.capacity) {
        let message = format!(
            "Node didn't have enough capacity: {}, requested: {}, capacity: {}",
            one.resource, one.requested, one.capacity
        );
        return Err(Rejection::new("Infeasible", message));
    }
    match shortages.first() {
        Some(shortage) => Err(Rejection::new("Deferred", shortage.to_string())),
        None => Ok(()),
    }
}

fn without<'a>(pod: &Pod, pods: &'a [Arc<Pod>]) -> Vec<&'a Pod> {
    let others = pods.iter().filter(|other| other.uid() != pod.uid());
    others.map(Arc::as_ref).collect()
}
