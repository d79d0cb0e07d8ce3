//! Keeps fencing away from the store's quorum.
//!
//! A member that responds is never powered off, so concurrent fences cannot add up to a loss of the quorum.

use controllers::node::Node;

use super::plan::Blocked;

const ROLE_LABEL: &str = "node-role.kubernetes.io/control-plane";

/// A member of the store.
#[derive(Debug, Clone)]
pub struct Member {
    /// Its name, and the hosts of its URLs other than loopback.
    pub aliases: Vec<String>,
    /// False for a learner.
    pub is_voter: bool,
    /// It responded to this master's latest probe.
    pub is_connected: bool,
    /// The store's leader reports it silent or impaired.
    pub is_silent: bool,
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

/// Checks that the store can do without the node's machine.
pub(super) fn check(node: &Node, members: Option<&[Member]>) -> Result<(), Blocked> {
    let members = members.ok_or(Blocked::QuorumUnknown)?;
    let own: Vec<_> = members.iter().filter(|one| one.runs_on(node)).collect();
    let voters = || members.iter().filter(|one| one.is_voter);
    if own.iter().any(|one| one.is_connected || !one.is_silent) {
        Err(Blocked::MemberResponds)
    } else if own.is_empty() && node.has_label(ROLE_LABEL) {
        Err(Blocked::MemberUnknown)
    } else if voters().filter(|one| one.is_connected).count() <= voters().count() / 2 {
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
        let labelled = json!({"metadata": {"name": "x", "labels": {ROLE_LABEL: ""}}});
        // V and L are voters and learners that respond; v is a silent voter; only the store's leader hears p.
        for (node, states, expected) in [
            (named("worker"), "V", Ok(())),
            (named("m0"), "vVV", Ok(())),
            (named("m0"), "VVV", Err(Blocked::MemberResponds)),
            (named("m0"), "pVV", Err(Blocked::MemberResponds)),
            (by_address, "VVv", Err(Blocked::MemberResponds)),
            (named("m0"), "vVLL", Err(Blocked::QuorumUnknown)),
            (named("worker"), "", Err(Blocked::QuorumUnknown)),
            (labelled, "VVV", Err(Blocked::MemberUnknown)),
        ] {
            let members = states.char_indices().map(|(at, state)| Member {
                aliases: vec![format!("M{at}"), format!("192.0.2.{at}")],
                is_voter: state != 'L',
                is_connected: state.is_uppercase(),
                is_silent: state == 'v',
            });
            let members: Vec<_> = members.collect();
            let node: Node = client::from_value(node).unwrap();
            assert_eq!(check(&node, Some(&members)), expected, "{states}");
            assert_eq!(check(&node, None), Err(Blocked::QuorumUnknown));
        }
    }
}
