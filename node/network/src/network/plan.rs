//! The routes and tunnel peers that a node needs to reach the pods of all others.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use node_base::config::{Config, PodNetwork};

use super::Family;
use super::views::NodeNetwork;
use super::wireguard::peers::{Encryption, KeyOwners};

pub(super) type Mac = [u8; 6];

/// The wanted state of one node's pod network.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Plan {
    /// The node's own ranges; never empty.
    pub(super) pod_cidrs: Vec<IpNet>,
    /// The destinations that pods reach without masquerading.
    pub(super) cluster_cidrs: Vec<IpNet>,
    /// Gateways by destination. The node's own ranges have none and are unreachable, so that
    /// packets for an unassigned address do not follow the default route. Protected ranges have none either.
    pub(super) routes: BTreeMap<IpNet, Option<IpAddr>>,
    pub(super) tunnel: Option<Tunnel>,
    pub(super) encryption: Encryption,
}

/// The VXLAN device. A node's address on it is the network address of its pod CIDR, which IPAM
/// never assigns, and its MAC address derives from that, so nodes need to publish nothing.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Tunnel {
    pub(super) mac: Mac,
    /// The MAC addresses of the gateways.
    pub(super) neighbours: BTreeSet<(IpAddr, Mac)>,
    /// The forwarding database: the node address behind each MAC address.
    pub(super) peers: BTreeSet<(IpAddr, Mac)>,
}

/// Returns `None` while the node has no pod CIDR.
pub(super) fn plan<'a>(
    config: &Config,
    node_ips: &[IpAddr],
    own: &NodeNetwork,
    others: impl IntoIterator<Item = &'a NodeNetwork>,
) -> Option<Plan> {
    let underlay = Family::of(*node_ips.first()?);
    let mut tunnel = Tunnel {
        mac: mac(own.pod_cidrs.first()?),
        ..Tunnel::default()
    };
    let is_vxlan = config.pod_network == PodNetwork::Vxlan;
    let mut routes: BTreeMap<_, _> = own.pod_cidrs.iter().map(|cidr| (*cidr, None)).collect();
    let others = Vec::from_iter(others);
    let members = others.iter().map(|node| &node.wireguard);
    let owners = KeyOwners::new(members.chain([&own.wireguard]));
    let mut encryption = Encryption::new(&own.wireguard, &owners);
    let address_of = |node: &NodeNetwork, family: Family| {
        let address = node.addresses.iter().copied().find(|it| family.has(*it));
        address.filter(|it| !it.is_loopback() && !node_ips.contains(it))
    };
    for node in &others {
        for cidr in &node.pod_cidrs {
            if !is_routable(own, cidr) || routes.contains_key(cidr) {
                continue;
            }
            if own.wireguard.must_encrypt_with(&node.wireguard) {
                encryption.protect(*cidr, &node.wireguard, address_of(node, underlay), &owners);
                routes.insert(*cidr, None);
                continue;
            }
            let family = Family::of(cidr.addr());
            let transport = if is_vxlan { underlay } else { family };
            let Some(address) = address_of(node, transport) else {
                continue;
            };
            if is_vxlan {
                let mac = mac(&node.pod_cidrs[0]);
                tunnel.neighbours.insert((cidr.network(), mac));
                tunnel.peers.insert((address, mac));
            }
            routes.insert(*cidr, Some(if is_vxlan { cidr.network() } else { address }));
        }
    }
    let mut plan = Plan {
        pod_cidrs: own.pod_cidrs.clone(),
        cluster_cidrs: Vec::new(),
        routes,
        tunnel: is_vxlan.then_some(tunnel),
        encryption,
    };
    plan.derive_cluster_cidrs(config);
    Some(plan)
}

impl Plan {
    /// Traffic to a range without a route leaves the cluster, and is masqueraded.
    pub(super) fn derive_cluster_cidrs(&mut self, config: &Config) {
        let configured = config.cluster_cidrs.iter().chain(&self.pod_cidrs);
        let all = configured.chain(self.routes.keys());
        self.cluster_cidrs = IpNet::aggregate(&all.copied().collect());
    }
}

/// Whether another node's range is of a family in use here, and does not capture this node's pods.
fn is_routable(own: &NodeNetwork, cidr: &IpNet) -> bool {
    let same_family = |own: &IpNet| own.addr().is_ipv4() == cidr.addr().is_ipv4();
    let overlaps = |own: &IpNet| own.contains(cidr) || cidr.contains(own);
    own.pod_cidrs.iter().any(same_family) && !own.pod_cidrs.iter().any(overlaps)
}

/// A locally administered unicast address. IPv6 prefixes are folded into 40 bits, which keeps
/// apart all that differ within 40 adjacent bits, as the ranges of one cluster do.
fn mac(cidr: &IpNet) -> Mac {
    let bits = match cidr.network() {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    };
    let [.., a, b, c, d, e] = (bits ^ (bits >> 40) ^ (bits >> 80) ^ (bits >> 120)).to_be_bytes();
    [0x0e, a, b, c, d, e]
}
