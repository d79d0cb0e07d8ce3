//! Chooses the master that does the cluster-wide work of the store's leader. A witness can lead, but runs no such task.

use std::collections::BTreeSet;

use raft_store::member::{Member, Topology};

/// Whether this master leads the store, or stands in for a witness that does. Two masters may believe so for a moment,
/// so the work must be idempotent.
pub(crate) fn is_coordinator(member: &Member) -> bool {
    let Some(leader) = member.leader() else {
        return false;
    };
    let (topology, silent) = (member.topology(), member.silent_watch().borrow().clone());
    member.is_leader() || is_deputy(&topology, &format!("{leader:016x}"), &silent)
}

/// The masters under a witness do not reach each other, so they go by its list of the `silent` members.
fn is_deputy(topology: &Topology, leader: &str, silent: &BTreeSet<String>) -> bool {
    let voters = topology.members.iter().filter(|one| one.voter);
    let (witnesses, masters): (Vec<_>, Vec<_>) = voters.partition(|one| one.placement.witness);
    let deputy = masters
        .into_iter()
        .min_by_key(|one| (silent.contains(&one.name), &one.id));
    witnesses.iter().any(|one| one.id == leader) && deputy.is_some_and(|one| one.id == topology.id)
}

#[cfg(test)]
mod tests {
    use raft_store::member::{Placement, TopologyMember};

    use super::*;

    #[test]
    fn one_responding_voter_stands_in_for_a_witness() {
        let members = ["learner", "m1", "m2", "witness"].map(|name| TopologyMember {
            id: name.into(),
            name: name.into(),
            voter: name != "learner",
            placement: Placement {
                witness: name == "witness",
                ..Placement::default()
            },
            ..TopologyMember::default()
        });
        for (leader, silent, expected) in [
            ("witness", "", vec!["m1"]),
            ("witness", "m1", vec!["m2"]),
            ("m2", "", vec![]),
        ] {
            let mut deputies = vec!["learner", "m1", "m2"];
            deputies.retain(|&id| {
                let topology = Topology {
                    id: id.into(),
                    members: members.to_vec(),
                    ..Topology::default()
                };
                is_deputy(&topology, leader, &[silent.into()].into())
            });
            assert_eq!(deputies, expected, "{leader} {silent}");
        }
    }
}
