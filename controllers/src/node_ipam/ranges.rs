//! The cluster's pod ranges as Nodes record them, and how many nodes they have room for. No IO.

use api::values::ip::{CLUSTER_CIDR_ANNOTATION, Cidr};
use serde::Serialize;

use crate::node::Node;

/// Whether all of `inner` is in `outer`.
pub fn covers(outer: &Cidr, inner: &Cidr) -> bool {
    outer.plain_bits() <= inner.plain_bits() && outer.contains(inner.network())
}

/// Whether two ranges share an address.
pub fn overlap(one: &Cidr, other: &Cidr) -> bool {
    covers(one, other) || covers(other, one)
}

/// Whether one of the ranges covers `inner`.
pub fn any_covers(ranges: &[Cidr], inner: &Cidr) -> bool {
    ranges.iter().any(|range| covers(range, inner))
}

/// The valid entries of a comma-separated list.
pub fn parse(list: &str) -> Vec<Cidr> {
    list.split(',')
        .map(str::trim)
        .filter_map(Cidr::parse)
        .collect()
}

/// The IP families in the order of their first ranges; `true` is IPv6.
pub fn families(ranges: &[Cidr]) -> Vec<bool> {
    let mut families = Vec::from_iter(ranges.iter().map(Cidr::is_v6));
    families.dedup();
    families.truncate(2);
    families
}

/// A node's podCIDRs.
pub fn blocks(node: &Node) -> Vec<Cidr> {
    node.pod_cidrs()
        .into_iter()
        .filter_map(Cidr::parse)
        .collect()
}

/// The wanted annotation of a node. The range that it was allocated from stays, and comes first if the cluster no longer
/// lists it: the agent compares that one with its own networks.
pub(super) fn annotation(node: &Node, cluster: &[Cidr]) -> String {
    let current = Vec::from_iter(cluster.iter().map(Cidr::canonical));
    let (blocks, mut former) = (blocks(node), recorded(node));
    former.retain(|range| blocks.iter().any(|block| covers(range, block)));
    let mut all = Vec::from_iter(former.iter().map(Cidr::canonical));
    all.retain(|range| !current.contains(range));
    all.extend(current);
    all.join(",")
}

fn recorded(node: &Node) -> Vec<Cidr> {
    parse(node.annotation(CLUSTER_CIDR_ANNOTATION).unwrap_or_default())
}

/// The use of the ranges of the IP family with the least room.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Usage {
    /// That family's ranges.
    pub ranges: Vec<String>,
    /// The number of nodes that they have room for.
    pub capacity: u64,
    /// The number of nodes that have a block of them, or wait for one.
    pub nodes: u64,
}

impl Usage {
    /// From some or all of `total` nodes. Without `configured` ranges those that the nodes record count, if there are any.
    pub fn of(sample: &[Node], total: usize, configured: Option<&[Cidr]>) -> Option<Usage> {
        let rooms = sample.iter().flat_map(|node| {
            let ranges = configured.map_or_else(|| recorded(node), <[_]>::to_vec);
            blocks(node)
                .into_iter()
                .filter_map(move |block| room(&ranges, &block))
        });
        let (capacity, ranges) = rooms.min_by_key(|(capacity, _)| *capacity)?;
        let elsewhere = sample.iter().map(blocks).filter(|blocks| {
            !blocks.is_empty() && !blocks.iter().any(|block| any_covers(&ranges, block))
        });
        Some(Usage {
            nodes: total.saturating_sub(elsewhere.count() * total / sample.len()) as u64,
            ranges: ranges.iter().map(Cidr::canonical).collect(),
            capacity,
        })
    }
}

/// How many blocks like this one fit, and into which of the ranges.
fn room(ranges: &[Cidr], block: &Cidr) -> Option<(u64, Vec<Cidr>)> {
    let mut widest = ranges.to_vec();
    widest.retain(|range| {
        let is_wider = |other: &Cidr| other.bits < range.bits && covers(other, range);
        range.is_v6() == block.is_v6() && !ranges.iter().any(is_wider)
    });
    let bits = widest
        .iter()
        .filter_map(|range| block.bits.checked_sub(range.bits));
    let capacity = bits
        .map(|bits| 2_u64.saturating_pow(bits.into()))
        .reduce(u64::saturating_add)?;
    Some((capacity, widest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(blocks: &str, ranges: &str) -> Node {
        let mut node = Node::default();
        node.spec.pod_cidrs = blocks.split_terminator(',').map(String::from).collect();
        node.metadata.annotations = Some([(CLUSTER_CIDR_ANNOTATION.into(), ranges.into())].into());
        node
    }

    #[test]
    fn a_node_learns_new_ranges_and_keeps_its_own() {
        for (cluster, wanted) in [
            ("10.0.0.0/16,10.9.0.0/16", "10.0.0.0/16,10.9.0.0/16"),
            ("10.0.0.0/15", "10.0.0.0/16,10.0.0.0/15"),
            ("10.9.0.0/16", "10.0.0.0/16,10.9.0.0/16"),
        ] {
            for before in ["10.0.0.0/16,10.5.0.0/16", wanted] {
                assert_eq!(
                    annotation(&node("10.0.1.0/24", before), &parse(cluster)),
                    wanted
                );
            }
        }
    }

    #[test]
    fn configured_ranges_override_missing_and_former_ones() {
        for recorded in ["", "10.0.0.0/12,10.0.0.0/23"] {
            let usage = Usage::of(
                &[node("10.0.1.0/24", recorded)],
                2,
                Some(&parse("10.0.0.0/23")),
            );
            assert_eq!(usage.map(|it| (it.capacity, it.nodes)), Some((2, 2)));
        }
    }

    #[test]
    fn a_sample_of_nodes_with_foreign_blocks_stands_for_all() {
        let sample = [node("172.16.0.0/24", ""), node("172.16.1.0/24", "")];
        let usage = Usage::of(&sample, 1100, Some(&parse("10.244.0.0/16")));
        assert_eq!(usage.map(|it| (it.capacity, it.nodes)), Some((256, 0)));
    }

    #[test]
    fn the_family_with_the_least_room_counts() {
        for (blocks, ranges, wanted) in [
            ("10.0.1.0/24", "10.0.0.0/16,10.9.0.0/22", Some((260, 2))),
            ("10.0.1.0/24", "10.0.0.0/16,10.0.0.0/15", Some((512, 2))),
            (
                "10.0.1.0/24,fd00::/64",
                "10.0.0.0/16,fd00::/60",
                Some((16, 2)),
            ),
            ("fd00::/128", "::/0", Some((u64::MAX, 2))),
            ("10.0.1.0/24", "nonsense", None),
        ] {
            let sample = [node(blocks, ranges), node("", ""), node("192.0.2.0/24", "")];
            assert_eq!(
                Usage::of(&sample, 3, None).map(|it| (it.capacity, it.nodes)),
                wanted,
                "{ranges}"
            );
        }
    }
}
