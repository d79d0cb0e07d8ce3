//! Partitions between members. Clients reach every host throughout.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use futures::future::try_join_all;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::Injection;
use crate::kubernetes::cluster::{Cluster, Host};

/// The direction from one host to another, by their indexes.
pub(super) type Link = (usize, usize);

/// The links that are cut, each with the number of faults that cut it.
#[derive(Default)]
pub(super) struct Firewall(Mutex<BTreeMap<Link, usize>>);

impl Firewall {
    /// Cuts the links `cut` and releases the links `release`, atomically for each receiver.
    pub(super) async fn update(
        &self,
        cluster: &Cluster,
        cut: &[Link],
        release: &[Link],
    ) -> Result<()> {
        let mut counts = self.0.lock().await;
        cut.iter()
            .for_each(|link| *counts.entry(*link).or_default() += 1);
        release
            .iter()
            .for_each(|link| *counts.entry(*link).or_insert(1) -= 1);
        counts.retain(|_, count| *count > 0);
        let (network, hosts) = (cluster.network()?, cluster.hosts());
        let receivers: BTreeSet<usize> = cut.iter().chain(release).map(|link| link.1).collect();
        let updates = receivers.into_iter().map(|to| {
            let senders = counts.keys().filter(|link| link.1 == to).map(|link| link.0);
            let (host, rules) = (hosts[to], network.blocking_rules(senders));
            async move { host.run("nft", &[&rules]).await }
        });
        try_join_all(updates.collect::<Vec<_>>()).await.map(drop)
    }
}

impl Injection<'_> {
    /// Cuts links for some time.
    pub(super) async fn cut_for(&self, links: &[Link], time: Duration) -> Result<()> {
        self.firewall.update(self.cluster, links, &[]).await?;
        tokio::time::sleep(time).await;
        self.firewall.update(self.cluster, &[], links).await
    }

    /// Cuts links while the fault lasts, and lists them.
    pub(super) async fn cut(&self, links: &[Link]) -> Result<Value> {
        self.cut_for(links, self.lasts).await?;
        let hosts = self.cluster.hosts();
        let name = |(from, to): &Link| format!("{} > {}", hosts[*from].name, hosts[*to].name);
        Ok(json!({"dropped": links.iter().map(name).collect::<Vec<_>>()}))
    }
}

pub(super) fn indexes(hosts: &[&Host]) -> Vec<usize> {
    hosts.iter().map(|host| host.index).collect()
}

pub(super) fn links(from: &[usize], to: &[usize]) -> Vec<Link> {
    let pairs = from
        .iter()
        .flat_map(|from| to.iter().map(|to| (*from, *to)));
    pairs.collect()
}

pub(super) fn both_ways(left: &[usize], right: &[usize]) -> Vec<Link> {
    [links(left, right), links(right, left)].concat()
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
