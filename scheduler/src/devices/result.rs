//! Allocations as they are written into the status of claims.

use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceAllocationConfiguration, DeviceAllocationResult,
    DeviceRequestAllocationResult,
};

use super::Devices;
use super::allocate::Choice;
use super::stock::Candidate;
use super::want::{Asked, Want};
use crate::views::Node;

/// The allocation of a claim for which these devices were chosen.
pub(super) fn result<'s>(
    devices: &Devices,
    asked: &Asked<'_>,
    node: &Node,
    candidates: &[Candidate<'_>],
    chosen: impl Iterator<Item = &'s Choice>,
) -> AllocationResult {
    let (mut results, mut used) = (Vec::new(), Vec::new());
    let mut wants: Vec<Option<&Want<'_>>> = vec![None; asked.requests.len()];
    for choice in chosen {
        let want = &asked.requests[choice.place.request][choice.place.alternative];
        let candidate = &candidates[choice.candidate];
        results.push(of_device(want, candidate, choice));
        wants[choice.place.request] = Some(want);
        used.push(candidate);
    }
    let wants: Vec<_> = wants.into_iter().flatten().collect();
    AllocationResult {
        devices: Some(DeviceAllocationResult {
            config: Some(configs(devices, asked, &wants)).filter(|all| !all.is_empty()),
            results: Some(results),
        }),
        node_selector: selector(node, &used),
        allocation_timestamp: None,
    }
}

fn of_device(
    want: &Want<'_>,
    candidate: &Candidate<'_>,
    choice: &Choice,
) -> DeviceRequestAllocationResult {
    let ((driver, pool, device), share) = (candidate.id(), &choice.share);
    DeviceRequestAllocationResult {
        request: want.name.clone(),
        driver: driver.to_string(),
        pool: pool.to_string(),
        device: device.to_string(),
        admin_access: want.is_admin.then_some(true),
        tolerations: (!want.tolerations.is_empty()).then(|| want.tolerations.to_vec()),
        // Whoever writes it gives it its name.
        share_id: share.is_some().then(String::new),
        consumed_capacity: share.clone().filter(|share| !share.is_empty()),
        binding_conditions: candidate.device.binding_conditions.clone(),
        binding_failure_conditions: candidate.device.binding_failure_conditions.clone(),
        skip_node_operations: None,
    }
}

/// Configuration of the classes in use, each once for all requests that use it, then of the claim.
fn configs(
    devices: &Devices,
    asked: &Asked<'_>,
    wants: &[&Want<'_>],
) -> Vec<DeviceAllocationConfiguration> {
    let mut configs = Vec::new();
    for (at, want) in wants.iter().enumerate() {
        let is_known = wants[..at].iter().any(|one| one.class == want.class);
        let class = devices.class(want.class).filter(|_| !is_known);
        let of_class = class
            .iter()
            .flat_map(|class| &class.spec)
            .flat_map(|spec| spec.config.iter().flatten());
        let users = wants.iter().filter(|one| one.class == want.class);
        let users: Vec<_> = users.map(|one| one.name.clone()).collect();
        configs.extend(of_class.map(|config| DeviceAllocationConfiguration {
            source: "FromClass".to_string(),
            requests: Some(users.clone()),
            opaque: config.opaque.clone(),
        }));
    }
    let spec = asked.claim.spec.iter().flat_map(|spec| &spec.devices);
    for config in spec.flat_map(|one| one.config.iter().flatten()) {
        let named = config.requests.as_deref().unwrap_or_default();
        let is_used =
            |want: &&Want<'_>| named.iter().any(|one| one == want.of || *one == want.name);
        if named.is_empty() || wants.iter().any(is_used) {
            configs.push(DeviceAllocationConfiguration {
                source: "FromClaim".to_string(),
                requests: config.requests.clone(),
                opaque: config.opaque.clone(),
            });
        }
    }
    configs
}

/// From which nodes the devices can be used: None if from all.
fn selector(node: &Node, used: &[&Candidate<'_>]) -> Option<NodeSelector> {
    let mut term = NodeSelectorTerm::default();
    for candidate in used {
        let (spec, device) = (&candidate.slice.spec, candidate.device);
        let (name, selector) = match spec.per_device_node_selection == Some(true) {
            true => (&device.node_name, &device.node_selector),
            false => (&spec.node_name, &spec.node_selector),
        };
        let is_local = name.as_deref().is_some_and(|name| !name.is_empty());
        if is_local || device.binds_to_node == Some(true) {
            let is_node = NodeSelectorRequirement {
                key: "metadata.name".to_string(),
                operator: "In".to_string(),
                values: Some(vec![node.name().to_string()]),
            };
            term = NodeSelectorTerm {
                match_fields: Some(vec![is_node]),
                match_expressions: None,
            };
            break;
        }
        for one in selector.iter().flat_map(|one| &one.node_selector_terms) {
            add(&mut term.match_fields, &one.match_fields);
            add(&mut term.match_expressions, &one.match_expressions);
        }
    }
    (term != NodeSelectorTerm::default()).then(|| NodeSelector {
        node_selector_terms: vec![term],
    })
}

/// Adds the requirements that are not there yet.
fn add(to: &mut Option<Vec<NodeSelectorRequirement>>, more: &Option<Vec<NodeSelectorRequirement>>) {
    for one in more.iter().flatten() {
        let known = to.get_or_insert_default();
        if !known.contains(one) {
            known.push(one.clone());
        }
    }
}
