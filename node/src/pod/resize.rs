//! In-place resize. Three sets of resources are kept apart: desired (the API's spec), allocated
//! (granted by the node; the record's spec) and applied (in effect in the cgroups).

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use node_base::spec::{PodExt, statuses};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::admit::Rejection;
use crate::resources::amounts::{amount, amounts, quantity};

type ResourceList = BTreeMap<String, Quantity>;

/// The resources of a pod and its containers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Allocation {
    pub(super) pod: Option<ResourceRequirements>,
    containers: BTreeMap<String, ResourceRequirements>,
}

/// A resize that the node has not granted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct PendingResize {
    /// `Deferred` or `Infeasible`.
    pub(super) reason: String,
    pub(super) message: String,
}

impl From<Rejection> for PendingResize {
    fn from(Rejection { reason, message }: Rejection) -> Self {
        Self { reason, message }
    }
}

impl PendingResize {
    pub(super) fn is_deferred(&self) -> bool {
        self.reason == "Deferred"
    }
}

impl Allocation {
    pub(super) fn of(pod: &Pod) -> Self {
        let all = pod
            .init_containers()
            .iter()
            .chain(&pod.pod_spec().containers);
        let entry = |one: &Container| (one.name.clone(), one.resources.clone().unwrap_or_default());
        Self {
            pod: pod.pod_spec().resources.clone(),
            containers: all.map(entry).collect(),
        }
    }

    /// The resources in the pod's status, or else in its spec.
    pub(super) fn reported(pod: &Pod) -> Self {
        let mut all = Self::of(pod);
        for (_, status) in statuses(pod) {
            if let (Some(own), Some(given)) =
                (all.containers.get_mut(&status.name), &status.resources)
            {
                own.clone_from(given);
            }
        }
        if let (Some(own), Some(totals)) = (&mut all.pod, totals_before_resize(pod)) {
            let overhead = pod.pod_spec().overhead.as_ref();
            reduce_to_granted(&mut own.requests, totals.requests.as_ref(), overhead);
            reduce_to_granted(&mut own.limits, totals.limits.as_ref(), overhead);
        }
        all
    }

    pub(super) fn container(&self, name: &str) -> ResourceRequirements {
        self.containers.get(name).cloned().unwrap_or_default()
    }

    /// The pod with these resources.
    pub(super) fn apply_to(&self, pod: &Arc<Pod>) -> Arc<Pod> {
        if Self::of(pod) == *self {
            return pod.clone();
        }
        let mut pod = Pod::clone(pod);
        let spec = pod.spec.get_or_insert_default();
        spec.resources.clone_from(&self.pod);
        let init = spec.init_containers.iter_mut().flatten();
        for container in init.chain(&mut spec.containers) {
            container.resources = Some(self.container(&container.name));
        }
        Arc::new(pod)
    }

    /// A container's request and limit of a resource. Without a limit of its own it has the pod's.
    fn effective(&self, container: &str, resource: &str) -> [Option<i64>; 2] {
        let own = self.container(container);
        let amount = |list| amounts(list).get(resource).copied();
        let pod_limit = || amount(self.pod.as_ref()?.limits.as_ref());
        [
            amount(own.requests.as_ref()),
            amount(own.limits.as_ref()).or_else(pod_limit),
        ]
    }

    /// Whether the container's `resizePolicy` demands a restart for the change to `next`.
    pub(super) fn needs_restart(&self, next: &Self, container: &Container) -> bool {
        container.resize_policy.iter().flatten().any(|policy| {
            let of = |side: &Self| side.effective(&container.name, &policy.resource_name);
            policy.restart_policy == "RestartContainer" && of(self) != of(next)
        })
    }
}

/// The totals in the pod's status, if its spec may hold a resize that was not granted.
fn totals_before_resize(pod: &Pod) -> Option<ResourceRequirements> {
    let status = pod.status.as_ref()?;
    let is_unseen =
        status.resources.is_some() && status.observed_generation < pod.metadata.generation;
    let mut conditions = status.conditions.iter().flatten();
    let is_pending = conditions.any(|one| one.type_ == "PodResizePending");
    (is_unseen || is_pending).then(|| status.resources.clone().unwrap_or_default())
}

/// Sets pod-level resources to the status's `totals`, which also include the overhead and what only containers name.
fn reduce_to_granted(
    own: &mut Option<ResourceList>,
    totals: Option<&ResourceList>,
    overhead: Option<&ResourceList>,
) {
    let Some(own) = own else { return };
    let (totals, overhead) = (amounts(totals), amounts(overhead));
    own.retain(|name, _| totals.contains_key(name));
    for (name, value) in own {
        let granted = totals[name].saturating_sub(*overhead.get(name).unwrap_or(&0));
        if granted != amount(name, &value.0) {
            *value = quantity(name, granted);
        }
    }
}

/// The text of a resize event, such as `Pod resize started: {…}`.
pub(super) fn describe(outcome: &str, pod: &Pod, error: Option<&str>) -> String {
    let list = |containers: &[Container]| -> Vec<_> {
        let entry = |one: &Container| json!({ "name": one.name, "resources": one.resources });
        containers.iter().map(entry).collect()
    };
    let mut summary = json!({
        "containers": list(&pod.pod_spec().containers),
        "generation": pod.metadata.generation,
    });
    if !pod.init_containers().is_empty() {
        summary["initContainers"] = list(pod.init_containers()).into();
    }
    if let Some(error) = error {
        summary["error"] = error.into();
    }
    format!("Pod resize {outcome}: {summary}")
}
