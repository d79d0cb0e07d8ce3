//! VolumeBinding: scores a node by the share of its storage that the pod's unbound claims would use.

use std::collections::BTreeMap;

use super::{Rated, broken_line};
use crate::cycle::State;
use crate::filters::volume_binding::{plan, sufficient_capacities};
use crate::snapshot::NodeInfo;

/// Bytes of one storage class, wide enough for any sum of quantities.
#[derive(Default)]
struct Usage {
    requested: i128,
    capacity: i128,
}

pub(crate) fn score(rated: &Rated<'_>) -> Option<Vec<i64>> {
    let state = rated.state;
    (state.snapshot.scores_storage && state.binding.has_unbound_claims()).then(|| {
        rated
            .nodes
            .iter()
            .map(|node| score_node(state, node))
            .collect()
    })
}

/// The mean over storage classes. Claims to provision count only if no claim gets an existing volume.
fn score_node(state: &State<'_>, node: &NodeInfo) -> i64 {
    let plan = plan(state, node).unwrap_or_default();
    let mut classes = BTreeMap::<&str, Usage>::new();
    for (volume, claim) in &plan.bindings {
        let usage = classes.entry(&claim.class).or_default();
        usage.requested += i128::from(claim.size.unwrap_or(0));
        usage.capacity += i128::from(volume.size);
    }
    for claim in plan.provisions.iter().filter(|_| plan.bindings.is_empty()) {
        // Upstream takes any sufficient capacity. The largest keeps the decision deterministic.
        let capacities = sufficient_capacities(state.snapshot, claim, &node.node);
        if let Some(largest) = capacities.and_then(|all| all.map(|one| one.available()).max()) {
            let usage = classes.entry(&claim.class).or_default();
            usage.requested += i128::from(claim.size.unwrap_or(0));
            usage.capacity = largest.into();
        }
    }
    let scores = classes.values().map(|usage| {
        let percent = (usage.requested * 100).checked_div(usage.capacity);
        broken_line(
            &state.profile.storage_shape,
            percent.unwrap_or(100).clamp(0, 100) as i64,
        )
    });
    let count = classes.len().max(1) as i64;
    (scores.sum::<i64>() + count / 2) / count
}
