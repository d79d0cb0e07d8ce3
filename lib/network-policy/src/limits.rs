//! Bounds on the work that one namespace's policies cause on masters and nodes.

use std::borrow::Borrow;
use std::collections::BTreeSet;

use crate::{Namespaces, Peer, PodSet, Policy, Rule};

/// The largest [`weight`] of one policy.
pub(crate) const POLICY_WEIGHT_MAX: usize = 10_000;
/// The largest [`weight`] of a namespace's policies together.
const NAMESPACE_WEIGHT_MAX: usize = 20_000;
/// The largest weight of a namespace's distinct sets that may have to scan all pods of the cluster.
const SCAN_WEIGHT_MAX: usize = 1_000;
/// The most policies of one namespace.
pub const POLICIES_MAX: usize = 1_000;
/// The most members of a namespace's distinct sets together. All pods of the largest dual-stack cluster fit three times.
pub const MEMBERS_MAX: usize = 1_000_000;
/// The most label comparisons that computing a namespace's distinct sets may take.
pub const COMPARISONS_MAX: usize = 50_000_000;
/// The name of the substitute for policies beyond a namespace's limits. No stored policy can have it.
pub const OVER_LIMIT: &str = "(over limit)";

/// Takes a namespace's policies, ordered by name, until they exceed its limits. If they do, the second result is the
/// isolating substitute for the rest.
pub fn within_limits<P: Borrow<Policy>>(
    policies: impl IntoIterator<Item = P>,
) -> (Vec<P>, Option<Policy>) {
    let (mut kept, mut total) = (Vec::new(), 0);
    let (mut scanning, mut scans) = (BTreeSet::new(), 0);
    for next in policies {
        let policy: &Policy = next.borrow();
        total += weight(policy);
        policy.visit_sets(|id, pods, _| {
            if pods.namespaces().single().is_none() && scanning.insert(id) {
                scans += set_weight(pods);
            }
        });
        let limits = [
            (kept.len() + 1, POLICIES_MAX, "policies"),
            (
                total,
                NAMESPACE_WEIGHT_MAX,
                "combinations of peers and ports",
            ),
            (
                scans,
                SCAN_WEIGHT_MAX,
                "values in selectors that span namespaces",
            ),
        ];
        if let Some((_, limit, unit)) = limits.iter().find(|(used, limit, _)| used > limit) {
            let error = format!(
                "the namespace has more than {limit} {unit}, so {:?} and the policies after it allow nothing",
                policy.name
            );
            return (
                kept,
                Some(Policy::isolating(&policy.namespace, OVER_LIMIT, error)),
            );
        }
        kept.push(next);
    }
    (kept, None)
}

/// The combinations of peers and ports. Each exception of a block and each value of a selector counts as a peer.
pub(crate) fn weight(policy: &Policy) -> usize {
    let rules = policy.ingress.iter().chain(&policy.egress).flatten();
    rules
        .map(rule_weight)
        .fold(policy.pods.weight(), usize::saturating_add)
}

fn set_weight(set: &PodSet) -> usize {
    let namespaces = match set.namespaces() {
        Namespaces::Named(_) => 0,
        Namespaces::Selected(selector) => selector.weight(),
    };
    (namespaces + set.pods().weight()).max(1)
}

fn rule_weight(rule: &Rule) -> usize {
    let peers = rule.peers.iter().map(|peer| match peer {
        Peer::Block(block) => 1 + block.except.len(),
        Peer::Pods(set) => set_weight(set),
    });
    peers
        .sum::<usize>()
        .max(1)
        .saturating_mul(rule.ports.len().max(1))
}
