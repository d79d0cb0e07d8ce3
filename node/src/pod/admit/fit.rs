//! Whether a pod's requests fit into what other pods leave of the node.

use std::fmt;

use k8s_openapi::api::core::v1::Pod;
use node_base::context::Amounts;

use crate::devices::is_backed_by_claim;
use crate::resources::amounts::{
    CPU, EPHEMERAL_STORAGE, MEMORY, PODS, add, amount_of, is_extended, pod_requests,
};

/// The order in which shortages are reported; other resources follow by name.
const ORDER: [&str; 4] = [PODS, CPU, MEMORY, EPHEMERAL_STORAGE];

/// A request that does not fit.
pub(super) struct Shortage {
    pub(super) resource: String,
    pub(super) requested: i64,
    used: i64,
    pub(super) capacity: i64,
}

impl Shortage {
    pub(super) fn missing(&self) -> i64 {
        self.requested.saturating_sub(self.capacity - self.used)
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "Node didn't have enough resource: {}, requested: {}, used: {}, capacity: {}",
            self.resource, self.requested, self.used, self.capacity
        )
    }
}

/// A pod's requests, and one of the resource `pods`.
pub(super) fn demand(pod: &Pod) -> Amounts {
    let mut demand = pod_requests(pod);
    demand.retain(|resource, _| !is_backed_by_claim(pod, resource));
    demand.insert(PODS.into(), 1);
    demand
}

pub(super) fn shortages(pod: &Pod, others: &[&Pod], allocatable: &Amounts) -> Vec<Shortage> {
    let mut used = Amounts::new();
    for other in others {
        add(&mut used, &demand(other));
    }
    // An extended resource that the node lacks is managed at the cluster's level.
    let capacity = |resource: &str| match is_extended(resource) {
        true => allocatable.get(resource).copied(),
        false => Some(amount_of(allocatable, resource)),
    };
    let requests = demand(pod).into_iter().filter(|(_, amount)| *amount > 0);
    let mut shortages: Vec<_> = requests
        .filter_map(|(resource, requested)| {
            Some(Shortage {
                requested,
                used: amount_of(&used, &resource),
                capacity: capacity(&resource)?,
                resource,
            })
        })
        .filter(|shortage| shortage.missing() > 0)
        .collect();
    let rank = |resource: &str| ORDER.iter().position(|one| *one == resource);
    shortages.sort_by_key(|shortage| rank(&shortage.resource).unwrap_or(ORDER.len()));
    shortages
}
