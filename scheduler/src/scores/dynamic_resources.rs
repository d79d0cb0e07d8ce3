//! DynamicResources: where requests have alternatives, the better those that a node serves, the better.

use k8s_openapi::api::resource::v1::{AllocationResult, ResourceClaim};

use super::{Rated, normalise};
use crate::devices::allocation;
use crate::filters::dynamic_resources::plan;

/// The most alternatives that a request has; the first is worth as much.
const ALTERNATIVES_MAX: i64 = 8;

pub(crate) fn score(rated: &Rated<'_>) -> Option<Vec<i64>> {
    let facts = &rated.state.devices;
    if !facts
        .claims()
        .any(|claim| alternatives(claim).next().is_some())
    {
        return None;
    }
    let of = |node: &&crate::snapshot::NodeInfo| {
        let plan = plan(rated.state, node).unwrap_or_default();
        let new = plan.allocations.iter();
        let new = new.map(|(claim, allocation)| worth(claim, allocation));
        let old = facts
            .claims()
            .filter_map(|claim| Some(worth(claim, allocation(claim)?)));
        new.chain(old).sum()
    };
    let mut scores: Vec<i64> = rated.nodes.iter().map(of).collect();
    normalise(&mut scores, false);
    Some(scores)
}

/// The alternatives of all requests, as results name them, with their places.
fn alternatives(claim: &ResourceClaim) -> impl Iterator<Item = (String, i64)> {
    let devices = claim.spec.iter().flat_map(|spec| &spec.devices);
    let requests = devices.flat_map(|devices| devices.requests.iter().flatten());
    requests.flat_map(|request| {
        let all = request.first_available.iter().flatten();
        all.zip(0..)
            .map(|(one, place)| (format!("{}/{}", request.name, one.name), place))
    })
}

fn worth(claim: &ResourceClaim, allocation: &AllocationResult) -> i64 {
    let devices = allocation.devices.as_ref();
    let results = devices.and_then(|devices| devices.results.as_deref());
    let is_served = |name: &str| results.into_iter().flatten().any(|one| one.request == name);
    let served = alternatives(claim).filter(|(name, _)| is_served(name));
    served.map(|(_, place)| ALTERNATIVES_MAX - place).sum()
}
