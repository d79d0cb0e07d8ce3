//! Keeps fencing away from the store's quorum.
//!
//! A member that responds is never powered off, so concurrent fences cannot add up to a loss of the quorum.

use std::collections::BTreeSet;

use controllers::node::{CONTROL_PLANE_LABEL, Node};

use super::plan::Blocked;

/// A member of the store.
#[derive(Debug, Clone)]
pub struct Member {
    /// Its ID.
    pub id: u64,
    /// Its name, and the hosts of its URLs other than loopback.
    pub aliases: Vec<String>,
    /// False for a learner.
    pub is_voter: bool,
    /// It responded to this master's latest probe.
    pub is_connected: bool,
}

impl Member {
    fn runs_on(&self, node: &Node) -> bool {
        let addresses = node.status.addresses.iter().map(|one| one.address.as_str());
        let mut names = addresses.chain([node.name()]);
        names.any(|name| {
            self.aliases
                .iter()
                .any(|alias| alias.eq_ignore_ascii_case(name))
        })
    }
}

/// Checks that the node's member, if it has one, is known and does not respond to this master.
pub(super) fn check_member(node: &Node, members: &[Member]) -> Result<(), Blocked> {
    let own: Vec<_> = members.iter().filter(|one| one.runs_on(node)).collect();
    if own.iter().any(|one| one.is_connected) {
        Err(Blocked::MemberResponds)
    } else if own.is_empty() && node.has_label(CONTROL_PLANE_LABEL) {
        Err(Blocked::MemberUnknown)
    } else {
        Ok(())
    }
}

/// Checks that the store can do without the node's machine.
pub(super) fn check(
    node: &Node,
    members: &[Member],
    acknowledging: &BTreeSet<u64>,
) -> Result<(), Blocked> {
    let healthy = || members.iter().filter(|one| acknowledging.contains(&one.id));
    let voters = members.iter().filter(|one| one.is_voter).count();
    if healthy().any(|one| one.runs_on(node)) {
        Err(Blocked::MemberResponds)
    } else if healthy().filter(|one| one.is_voter).count() <= voters / 2 {
        Err(Blocked::QuorumUnknown)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_silent_member_beside_a_quorum_is_fenced() {
        let named = |name: &str| json!({"metadata": {"name": name}});
        let by_address =
            json!({"status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
        let labelled = json!({"metadata": {"name": "x", "labels": {CONTROL_PLANE_LABEL: ""}}});
        // V and L are voters and learners that respond; v is a silent voter; only the store's leader hears p.
        // H responds, but acknowledges no entries.
        for (node, states, expected) in [
            (named("worker"), "V", Ok(())),
            (named("m0"), "vVV", Ok(())),
            (named("m0"), "VVV", Err(Blocked::MemberResponds)),
            (named("m0"), "pVV", Err(Blocked::MemberResponds)),
            (named("m0"), "vpV", Ok(())),
            (named("m0"), "vHV", Err(Blocked::QuorumUnknown)),
            (named("m0"), "HVV", Err(Blocked::MemberResponds)),
            (by_address, "VVv", Err(Blocked::MemberResponds)),
            (named("m0"), "vVLL", Err(Blocked::QuorumUnknown)),
            (named("worker"), "", Err(Blocked::QuorumUnknown)),
            (labelled, "VVV", Err(Blocked::MemberUnknown)),
        ] {
            let numbered = || (0u64..).zip(states.chars());
            let healthy = numbered().filter(|(_, state)| "VLp".contains(*state));
            let healthy: BTreeSet<u64> = healthy.map(|(id, _)| id).collect();
            let members = numbered().map(|(at, state)| Member {
                id: at,
                aliases: vec![format!("M{at}"), format!("192.0.2.{at}")],
                is_voter: state != 'L',
                is_connected: state.is_uppercase(),
            });
            let members: Vec<_> = members.collect();
            let node: Node = client::from_value(node).unwrap();
            let checked = check_member(&node, &members).and(check(&node, &members, &healthy));
            assert_eq!(checked, expected, "{states}");
            let unknown = check(&node, &members, &BTreeSet::new());
            assert_eq!(unknown, Err(Blocked::QuorumUnknown));
        }
    }
}
