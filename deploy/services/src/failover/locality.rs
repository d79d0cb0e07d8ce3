//! The controllers and the scheduler follow the store's leader, since their work is a chain of dependent writes.
//!
//! A master in that leader's region asks for the Leases that masters of other regions hold. Any healthy master asks
//! for those of a master whose store member is impaired, for example by a wrong clock.

use std::collections::BTreeSet;
use std::time::Duration;

use client::election::Replaceable;
use raft_store::member::{Member, Topology, TopologyMember};
use seams::{Duty, Tasks};
use tokio::sync::watch;
use tokio::time::sleep;

/// How long the store's leader must have been the same.
const STABLE: Duration = Duration::from_secs(10);
/// The other masters of its region wait longer, so that the leader itself goes first.
const NEIGHBOUR_DELAY: Duration = Duration::from_secs(2);
/// Without labels, a member from this round trip on counts as being in another region.
const REMOTE_MICROS: u64 = 20_000;
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The masters whose Leases this one should hold instead.
pub fn replaceable(member: &Member, tasks: &Tasks) -> Replaceable {
    let (sender, receiver) = watch::channel(BTreeSet::new());
    let member = member.clone();
    let duty = Duty::new("leader-locality", "keep the Leases near the store's leader").optional();
    tasks.keep(duty, move |_, evidence| {
        let (member, sender) = (member.clone(), sender.clone());
        let watching = async move {
            let mut leaders = member.leader_watch();
            loop {
                sender.send_replace(BTreeSet::new());
                let leader = *leaders.borrow_and_update();
                tokio::select! {
                    () = publish(&member, leader, &sender) => {}
                    changed = leaders.changed() => if changed.is_err() { return },
                }
            }
        };
        evidence.each_poll(watching)
    });
    receiver
}

async fn publish(member: &Member, leader: Option<u64>, sender: &watch::Sender<BTreeSet<String>>) {
    let Some(leader) = leader else {
        return std::future::pending().await;
    };
    let clock = &member.seams().clock;
    let stable_at = clock.now() + STABLE + NEIGHBOUR_DELAY * u32::from(leader != member.id());
    let leader = format!("{leader:016x}");
    loop {
        let unstable_for = stable_at.saturating_duration_since(clock.now());
        let mut names = member.impaired_peers();
        if member.is_impaired() {
            names.clear();
        } else if unstable_for.is_zero() {
            names.extend(remote_members(&member.topology(), &leader));
        }
        sender.send_if_modified(|known| std::mem::replace(known, names.clone()) != names);
        let pause = match unstable_for.is_zero() {
            true => clock.until_tick(POLL_INTERVAL),
            false => unstable_for.min(POLL_INTERVAL),
        };
        sleep(pause).await;
    }
}

/// The members in other regions than the reporting one, if that is in the region of `leader`.
fn remote_members(topology: &Topology, leader: &str) -> BTreeSet<String> {
    let find = |id: &str| topology.members.iter().find(|member| member.id == id);
    let Some((own, leader)) = find(&topology.id).zip(find(leader)) else {
        return BTreeSet::new();
    };
    if is_remote(own, leader) != Some(false) {
        return BTreeSet::new();
    }
    // Without labels, a member may be far from this one and still as near to the leader.
    let to_leader = leader.round_trip_micros.unwrap_or_default();
    let is_farther = |other: &TopologyMember| {
        let has_labels = own.placement.region.is_some() && other.placement.region.is_some();
        has_labels || other.round_trip_micros > Some(to_leader * 3)
    };
    let members = topology.members.iter();
    let remote = members.filter(|other| is_remote(own, other) == Some(true) && is_farther(other));
    remote.map(|member| member.name.clone()).collect()
}

/// By the labels if both have one, or else by the round trip; `None` until that is measured.
fn is_remote(own: &TopologyMember, other: &TopologyMember) -> Option<bool> {
    match (&own.placement.region, &other.placement.region) {
        _ if own.id == other.id => Some(false),
        (Some(own), Some(other)) => Some(own != other),
        _ => Some(other.round_trip_micros? >= REMOTE_MICROS),
    }
}

#[cfg(test)]
mod tests {
    use raft_store::member::Placement;

    use super::*;

    #[test]
    fn a_master_beside_the_store_leader_replaces_those_of_other_regions() {
        // The view of x: the regions of x, y and z, the milliseconds to y and z, and the store's leader.
        for (regions, millis, leader, wanted) in [
            ("abc", [2, 5], "x", "yz"),
            ("abc", [30, 70], "y", ""),
            ("aab", [1, 30], "y", "z"),
            ("aaa", [30, 30], "x", ""),
            ("---", [1, 19], "x", ""),
            ("---", [1, 30], "x", "z"),
            ("---", [1, 30], "y", "z"),
            ("---", [1, 30], "z", ""),
            ("---", [15, 30], "y", ""),
            ("a-b", [30, 70], "x", "yz"),
            ("abc", [30, 70], "removed", ""),
        ] {
            let times = [None, Some(millis[0] * 1000), Some(millis[1] * 1000)];
            let members = "xyz".chars().zip(regions.chars()).zip(times);
            let members = members.map(|((name, region), round_trip_micros)| TopologyMember {
                id: name.into(),
                name: name.into(),
                placement: Placement {
                    region: (region != '-').then(|| region.into()),
                    ..Placement::default()
                },
                round_trip_micros,
                ..TopologyMember::default()
            });
            let topology = Topology {
                id: "x".into(),
                members: members.collect(),
                ..Topology::default()
            };
            let found: String = remote_members(&topology, leader).into_iter().collect();
            assert_eq!(found, wanted, "{regions} {millis:?} {leader}");
        }
    }
}
