//! The addresses of the machine on which node ports are served.

use std::net::IpAddr;

use ipnet::IpNet;
use node_base::config::NodePortAddresses;

use crate::network::Family;

/// Empty if the family is not restricted.
pub(super) fn ranges(
    setting: &NodePortAddresses,
    family: Family,
    node_ips: &[IpAddr],
) -> Vec<IpNet> {
    let all: Vec<IpNet> = match setting {
        NodePortAddresses::Primary => node_ips.iter().copied().map(IpNet::from).collect(),
        NodePortAddresses::Within(ranges) => ranges.clone(),
    };
    family.ranges(&all)
}

pub(super) fn is_served(setting: &NodePortAddresses, address: IpAddr, node_ips: &[IpAddr]) -> bool {
    let ranges = ranges(setting, Family::of(address), node_ips);
    ranges.is_empty() || ranges.iter().any(|range| range.contains(&address))
}
