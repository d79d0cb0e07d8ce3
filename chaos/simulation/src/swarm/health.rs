//! Which majorities must serve, derived from the injected faults alone and never from what the members report.

use std::collections::{BTreeMap, BTreeSet};

pub type Hosts = BTreeSet<usize>;

/// The faults that are on.
#[derive(Default)]
pub struct Faults {
    pub down: Hosts,
    pub suspended: Hosts,
    /// Hosts with a hung or full disk.
    pub impaired: Hosts,
    /// Hosts with a slow disk, and the milliseconds of a sync.
    pub slow: BTreeMap<usize, u64>,
    /// The same for all other hosts. That is no fault of any of them, so they must serve.
    pub slow_everywhere: Option<u64>,
    /// Hosts with a wrong clock.
    pub skewed: Hosts,
    /// Hosts whose disk has returned errors. They may stop.
    pub failing: Hosts,
    /// Those of them on which reads kept failing. They may have taken that for a bad sector.
    pub unreadable: Hosts,
    /// Hosts with damaged files. They may stop too.
    pub damaged: Hosts,
    /// The host that was wiped or rolled back.
    pub reverted: Option<usize>,
    pub links: BTreeSet<(usize, usize)>,
    /// Hosts that the clients or the nodes cannot reach.
    pub unreachable: Hosts,
    pub is_delayed: bool,
}

impl Faults {
    /// The hosts that have a fault of their own.
    pub fn hosts(&self) -> Hosts {
        let sets = [
            &self.down,
            &self.suspended,
            &self.impaired,
            &self.skewed,
            &self.failing,
            &self.damaged,
            &self.unreachable,
        ];
        let others = self.slow.keys().chain(&self.reverted);
        sets.into_iter().flatten().chain(others).copied().collect()
    }

    /// All sets of hosts that have no fault, none between them, and a majority of each set of `voters`.
    pub fn healthy_majorities(&self, voters: &BTreeSet<Hosts>) -> Vec<Hosts> {
        let all: Hosts = voters.iter().flatten().copied().collect();
        let mut cliques = vec![Hosts::new()];
        for host in &all - &self.hosts() {
            let is_cut = |peer: &usize| {
                self.links.contains(&(host, *peer)) || self.links.contains(&(*peer, host))
            };
            let open = cliques.iter().filter(|clique| !clique.iter().any(is_cut));
            let larger: Vec<Hosts> = open.map(|clique| clique | &Hosts::from([host])).collect();
            cliques.extend(larger);
        }
        cliques.retain(|clique| {
            !clique.is_empty()
                && voters
                    .iter()
                    .all(|set| (set & clique).len() > set.len() / 2)
        });
        cliques
    }
}

#[test]
fn a_majority_needs_healthy_hosts_and_links() {
    let voters = BTreeSet::from([Hosts::from_iter(0..5)]);
    let mut faults = Faults::default();
    faults.links.extend([(0, 3), (4, 0)]);
    faults.impaired.insert(1);
    assert_eq!(faults.healthy_majorities(&voters), [Hosts::from([2, 3, 4])]);
    faults.down.insert(2);
    assert!(faults.healthy_majorities(&voters).is_empty());
}
