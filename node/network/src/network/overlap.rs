//! Finds the pod ranges whose routes and addresses would cut the machine off from its own networks,
//! its gateway or the masters.

use std::io;
use std::net::IpAddr;

use ipnet::IpNet;

use super::routes::Routes;
use super::{links, netlink};

/// The bridges of flannel, kubenet and kube-router, which keep a pod range until the next reboot.
const POD_BRIDGES: [&str; 3] = ["cni0", "cbr0", "kube-bridge"];

/// Something that the machine must keep reaching.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(super) enum Reserved {
    #[error("the network {0} of {1}")]
    Network(IpNet, String),
    #[error("the node's address {0}")]
    Node(IpAddr),
    #[error("the default gateway {0}")]
    Gateway(IpAddr),
    #[error("the master {0}")]
    Master(IpAddr),
    #[error("the name server {0}")]
    NameServer(IpAddr),
    #[error("the address {0} of a node")]
    OtherNode(IpAddr),
}

impl Reserved {
    pub(super) fn network(&self) -> Option<IpNet> {
        match self {
            Self::Network(network, _) => Some(*network),
            _ => None,
        }
    }
}

/// A pod range that must not be configured.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("the pod range {range} overlaps {reserved}")]
pub(super) struct Overlap {
    pub(super) range: IpNet,
    reserved: Reserved,
}

/// The networks of the machine's links, and its default gateways.
pub(super) async fn reserved_by_machine(routes: &Routes) -> io::Result<Vec<Reserved>> {
    let mut reserved = Vec::new();
    for (address, message) in netlink::addresses().await? {
        if netlink::has_network(&message) {
            let network =
                IpNet::new(address, message.header.prefix_len).map_err(io::Error::other)?;
            let link = links::name(message.header.index)?;
            let is_leftover = POD_BRIDGES.contains(&link.as_str())
                && !links::has_ports(message.header.index).await?;
            if link != links::DEVICE && !is_leftover {
                reserved.push(Reserved::Network(network.trunc(), link));
                reserved.push(Reserved::Node(address));
            }
        }
    }
    reserved.extend(routes.default_gateways().map(Reserved::Gateway));
    Ok(reserved)
}

/// A network that is wider than the whole cluster range, such as a flat 10.0.0.0/8, is no overlap:
/// the range is carved out of it. If no range of `cluster` contains `range`, the cluster's may be
/// as small as `range` itself.
pub(super) fn find(range: IpNet, cluster: &[IpNet], reserved: &[Reserved]) -> Option<Overlap> {
    let cluster = cluster.iter().find(|cluster| cluster.contains(&range));
    let cluster_bits = cluster.unwrap_or(&range).prefix_len();
    let found = reserved.iter().find(|reserved| match reserved {
        Reserved::Network(network, _) => {
            network.prefix_len() >= cluster_bits
                && (network.contains(&range) || range.contains(network))
        }
        Reserved::Node(address)
        | Reserved::Gateway(address)
        | Reserved::Master(address)
        | Reserved::NameServer(address)
        | Reserved::OtherNode(address) => range.contains(address),
    });
    found.cloned().map(|reserved| Overlap { range, reserved })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_must_leave_networks_and_vital_addresses_alone() {
        let network = |text: &str| Reserved::Network(text.parse().unwrap(), "eth0".into());
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let range: IpNet = "10.244.1.0/24".parse().unwrap();
        for (reserved, overlaps) in [
            (network("10.244.1.0/24"), true),
            (network("10.244.1.128/25"), true),
            (network("10.244.0.0/16"), false),
            (network("10.244.2.0/24"), false),
            (network("10.0.0.0/8"), false),
            (network("fd00::/64"), false),
            (Reserved::Node(ip("10.244.1.7")), true),
            (Reserved::Gateway(ip("10.244.1.1")), true),
            (Reserved::Master(ip("10.244.1.9")), true),
            (Reserved::Master(ip("10.244.2.9")), false),
        ] {
            let reserved = [reserved];
            assert_eq!(
                find(range, &[], &reserved).is_some(),
                overlaps,
                "{reserved:?}"
            );
        }
        for (cluster, lan, overlaps) in [
            ("10.244.0.0/16", "10.244.0.0/16", true),
            ("10.244.0.0/16", "10.244.0.0/22", true),
            ("10.0.0.0/8", "10.240.0.0/12", true),
            ("10.244.0.0/20", "10.244.0.0/16", false),
            ("172.16.0.0/12", "10.244.0.0/16", false),
        ] {
            let found = find(range, &[cluster.parse().unwrap()], &[network(lan)]);
            assert_eq!(found.is_some(), overlaps, "{cluster} and {lan}");
        }
    }
}
