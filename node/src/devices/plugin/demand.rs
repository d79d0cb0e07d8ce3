//! A pod's requests for extended resources, whether or not a plugin provides them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use node_base::spec::{PodExt, is_sidecar};

use crate::resources::amounts::{all_containers, is_extended, limits};

/// One container's request for one resource.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Demand {
    pub(super) container: String,
    pub(super) count: usize,
    /// It ends before the next container starts, which can reuse its devices.
    pub(super) is_transient: bool,
}

/// Whether the scheduler has satisfied a request for an extended resource with a ResourceClaim.
pub(crate) fn is_backed_by_claim(pod: &Pod, resource: &str) -> bool {
    let claims = pod
        .status
        .iter()
        .flat_map(|status| &status.extended_resource_claim_status);
    let mut mappings = claims.flat_map(|claim| &claim.request_mappings);
    mappings.any(|mapping| mapping.resource_name == resource)
}

/// By resource, in the order in which the containers start.
pub(super) fn demands(pod: &Pod) -> BTreeMap<String, Vec<Demand>> {
    let mut demands = BTreeMap::<_, Vec<_>>::new();
    for (index, container) in all_containers(pod).enumerate() {
        for (resource, amount) in limits(&container.resources) {
            if amount > 0 && is_extended(&resource) && !is_backed_by_claim(pod, &resource) {
                demands.entry(resource).or_default().push(Demand {
                    container: container.name.clone(),
                    count: usize::try_from(amount).unwrap_or(usize::MAX),
                    is_transient: index < pod.init_containers().len() && !is_sidecar(container),
                });
            }
        }
    }
    demands
}

/// The largest number of devices in use at one time.
pub(super) fn peak(demands: &[Demand]) -> usize {
    let (mut lasting, mut peak) = (0, 0);
    for demand in demands {
        let in_use = demand.count.saturating_add(lasting);
        peak = in_use.max(peak);
        if !demand.is_transient {
            lasting = in_use;
        }
    }
    peak
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::amounts::tests::{container, pod};

    #[test]
    fn only_extended_resources_without_a_claim_count() {
        let limits = json!({ "cpu": "1", "a.io/gpu": "2", "a.io/none": "0", "a.io/claimed": "1" });
        let mut pod = pod(
            "p",
            json!({ "containers": [container("app", json!({}), limits)] }),
        );
        let mapping =
            json!({ "containerName": "app", "resourceName": "a.io/claimed", "requestName": "r" });
        let claim = json!({ "resourceClaimName": "c", "requestMappings": [mapping] });
        pod.status =
            Some(client::from_value(json!({ "extendedResourceClaimStatus": claim })).unwrap());
        assert_eq!(Vec::from_iter(demands(&pod).into_keys()), ["a.io/gpu"]);
    }

    #[test]
    fn an_init_container_adds_to_the_sidecars_before_it() {
        let with = |name, count| container(name, json!({}), json!({ "a.io/gpu": count }));
        let mut sidecar = with("sidecar", "1");
        sidecar["restartPolicy"] = "Always".into();
        let spec = json!({ "initContainers": [sidecar, with("init", "3")], "containers": [with("app", "2")] });
        assert_eq!(peak(&demands(&pod("p", spec))["a.io/gpu"]), 4);
    }
}
