//! The place of the accept rule for forwarded traffic in firewalld 2.
//!
//! It rejects packets separately for each pair of zones, so a rule before its last rejection misses
//! those that leave through an interface of a zone. The links of pods are in the default zone, and
//! all their packets pass that zone's chain first.

use super::placement::{Chains, Step};
use crate::network::nft::Verdict;

pub(super) const TABLE: &str = "firewalld";
const FORWARD_PREFIX: &str = "filter_FWD_";
const POLICY_PREFIX: &str = "filter_FWD_policy_";

/// The end of the default zone's forward chain. `chains` are those that are called unconditionally.
/// `None` in firewalld 1, where that chain has the rejection itself.
pub(super) fn default_zone_end(chains: &Chains) -> Option<(&str, usize)> {
    let (zone, steps) = chains.iter().find(|(name, _)| {
        name.starts_with(FORWARD_PREFIX)
            && !name.starts_with(POLICY_PREFIX)
            && chains.contains_key(&format!("{name}_allow"))
    })?;
    let is_expected = |step: &Step| matches!(step, Step::Own | Step::Always(Verdict::Jump(_)));
    steps
        .iter()
        .all(is_expected)
        .then_some((zone.as_str(), steps.len()))
}

/// Whether a policy runs after the zone, so that an accept in the zone would override it.
/// `verdicts` are those of all the table's rules, in order.
pub(super) fn has_later_policy(zone: &str, verdicts: &[Verdict]) -> bool {
    verdicts.windows(2).any(|pair| match pair {
        [Verdict::Jump(first), Verdict::Jump(next)] => {
            first == zone && next.starts_with(POLICY_PREFIX)
        }
        _ => false,
    })
}
