//! Partitions between members. Clients reach every host throughout.

use anyhow::Result;
use harness::cluster::{Link, both_ways, links};
use serde_json::{Value, json};

use super::Injection;
use crate::kubernetes::cluster::Host;

impl Injection<'_> {
    /// Cuts the links `cut` and releases the links `release`.
    pub(super) async fn update_links(&self, cut: &[Link], release: &[Link]) -> Result<()> {
        let (cut, release) = (cut.to_vec(), release.to_vec());
        self.on_site(move |site| site.network.update(&cut, &release))
            .await
    }

    /// Cuts links while the fault lasts, and lists them.
    pub(super) async fn cut(&self, links: &[Link]) -> Result<Value> {
        self.update_links(links, &[]).await?;
        self.hold().await;
        self.update_links(&[], links).await?;
        let hosts = self.cluster.hosts();
        let name = |(from, to): &Link| format!("{} > {}", hosts[*from].name, hosts[*to].name);
        Ok(json!({"dropped": links.iter().map(name).collect::<Vec<_>>()}))
    }
}

pub(super) fn indexes(hosts: &[&Host]) -> Vec<usize> {
    hosts.iter().map(|host| host.index).collect()
}

pub(super) async fn isolate(injection: Injection<'_>) -> Result<Value> {
    let others = indexes(&injection.other_members());
    injection
        .cut(&both_ways(&indexes(&injection.hosts), &others))
        .await
}

pub(super) async fn one_way(mut injection: Injection<'_>) -> Result<Value> {
    let mut sides = [
        indexes(&injection.hosts),
        indexes(&injection.other_members()),
    ];
    injection.dice.shuffle(&mut sides);
    injection.cut(&links(&sides[0], &sides[1])).await
}

/// The target is at one end in half of the strikes, since a leader in the middle notices nothing.
pub(super) async fn bridge(mut injection: Injection<'_>) -> Result<Value> {
    let mut members = indexes(&injection.other_members());
    injection.dice.shuffle(&mut members);
    let place = if injection.dice.chance(50) {
        0
    } else {
        members.len() / 2
    };
    members.insert(place, injection.host()?.index);
    injection.cut(&bridge_links(&members)).await
}

pub(super) async fn ring(mut injection: Injection<'_>) -> Result<Value> {
    let mut members = indexes(&injection.cluster.members());
    injection.dice.shuffle(&mut members);
    injection.cut(&ring_links(&members)).await
}

/// Separates the members before the middle one from those after it.
fn bridge_links(members: &[usize]) -> Vec<Link> {
    let middle = (members.len() - 1) / 2;
    both_ways(&members[..middle], &members[middle + 1..])
}

/// Each member receives only from the neighbors that make a majority with it. Of three, that is one neighbor.
fn ring_links(members: &[usize]) -> Vec<Link> {
    let count = members.len();
    let (before, after) = ((count / 2).div_ceil(2), count / 4);
    let cut = (0..count).flat_map(|to| {
        let far = after + 1..count - before;
        far.map(move |distance| (members[(to + distance) % count], members[to]))
    });
    cut.collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The members that each member receives from, itself included.
    fn senders(count: usize, links: fn(&[usize]) -> Vec<Link>) -> Vec<Vec<usize>> {
        let members: Vec<usize> = (0..count).collect();
        let cut = links(&members);
        let of = |to| {
            (0..count)
                .filter(|from| !cut.contains(&(*from, to)))
                .collect()
        };
        (0..count).map(of).collect()
    }

    #[test]
    fn only_the_middle_of_a_bridge_reaches_both_halves() {
        assert_eq!(senders(3, bridge_links), [&[0, 1][..], &[0, 1, 2], &[1, 2]]);
        let five = senders(5, bridge_links);
        assert_eq!(five[1..4], [&[0, 1, 2][..], &[0, 1, 2, 3, 4], &[2, 3, 4]]);
    }

    #[test]
    fn each_member_of_a_ring_has_a_majority_of_its_own() {
        for count in 3..=9 {
            let majorities: BTreeSet<_> = senders(count, ring_links).into_iter().collect();
            assert_eq!(majorities.len(), count);
            assert!(majorities.iter().all(|one| one.len() == count / 2 + 1));
        }
        assert_eq!(senders(5, ring_links)[0], [0, 1, 4]);
    }
}
