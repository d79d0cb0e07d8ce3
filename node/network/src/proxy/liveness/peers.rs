//! Groups endpoints by peer: the address of their node that lies on the same path as they do. A node
//! is several peers if it has endpoints of both families, or on both the pod and the host network.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use client::View;
use node_base::config::{Config, PodNetwork};
use node_base::ports::Protocol;
use seams::Rng;

use crate::network::views::{NodeNetwork, NodeView, SliceView};
use crate::network::{Family, PROBE_PORT};

#[derive(Default)]
pub(super) struct Peers {
    pub(super) by_address: BTreeMap<IpAddr, Peer>,
    /// The address of each endpoint's peer.
    pub(super) by_endpoint: HashMap<IpAddr, IpAddr>,
}

pub(super) struct Peer {
    pub(super) node: String,
    /// The control plane knows that its node is down.
    pub(super) is_down: bool,
    /// One port for each address.
    pub(super) endpoints: Vec<SocketAddr>,
}

impl Peers {
    pub(super) fn new(config: &Config, nodes: &[Arc<NodeView>], slices: &[Arc<SliceView>]) -> Self {
        let mut peers = Self::default();
        // The addresses of hollow nodes are made up, and may belong to unrelated machines.
        let real = nodes.iter().filter(|node| !node.is_hollow);
        let mut nodes: HashMap<_, _> = real.map(|node| (node.name(), node)).collect();
        let Some(own) = nodes.remove(config.name.as_str()) else {
            return peers;
        };
        for slice in slices.iter().filter(|slice| !slice.is_headless) {
            // Another protocol's port will do: a refused connection is an answer too.
            let Some(port) = slice
                .ports
                .iter()
                .min_by_key(|it| it.protocol != Protocol::Tcp)
            else {
                continue;
            };
            for endpoint in slice
                .endpoints
                .iter()
                .filter(|it| it.is_ready || it.is_serving)
            {
                if !peers.by_endpoint.contains_key(&endpoint.address)
                    && let Some(name) = endpoint.node.as_deref()
                    && let Some(node) = nodes.get(name)
                    && let Some(address) =
                        peer_address(config, &own.network, &node.network, endpoint.address)
                {
                    peers.by_endpoint.insert(endpoint.address, address);
                    let peer = peers.by_address.entry(address).or_insert_with(|| Peer {
                        node: name.into(),
                        is_down: node.is_down,
                        endpoints: Vec::new(),
                    });
                    peer.endpoints
                        .push(SocketAddr::new(endpoint.address, port.number));
                }
            }
        }
        peers
    }
}

impl Peer {
    pub(super) fn any_endpoint(&self, rng: &dyn Rng) -> Option<SocketAddr> {
        let index = rng.below(self.endpoints.len() as u64);
        self.endpoints.get(index as usize).copied()
    }
}

/// A target behind a peer that answers whatever NetworkPolicies say of `endpoint`.
pub(super) fn unfiltered_target(config: &Config, peer: IpAddr, endpoint: SocketAddr) -> SocketAddr {
    match config.pod_network {
        PodNetwork::None => SocketAddr::new(peer, config.port),
        _ => SocketAddr::new(endpoint.ip(), PROBE_PORT),
    }
}

/// `None` if the endpoint is not on the node that it names, or the node has no usable address.
fn peer_address(
    config: &Config,
    own: &NodeNetwork,
    node: &NodeNetwork,
    endpoint: IpAddr,
) -> Option<IpAddr> {
    let of_node = node
        .addresses
        .iter()
        .find(|it| Family::of(endpoint).has(**it));
    let address = if node.addresses.contains(&endpoint) {
        endpoint
    } else if config.pod_network == PodNetwork::None {
        *of_node?
    } else {
        let range = node.pod_cidrs.iter().find(|it| it.contains(&endpoint))?;
        match config.pod_network == PodNetwork::Vxlan || own.encrypts_with(node) {
            true => range.network(),
            false => *of_node?,
        }
    };
    // Nodes behind different NATs can have the same address.
    let is_own =
        address.is_loopback() || address.is_unspecified() || own.addresses.contains(&address);
    (!is_own && !address.is_multicast()).then_some(address)
}

#[cfg(test)]
mod tests {
    use client::pod_encryption::MODE_ANNOTATION;
    use serde_json::json;

    use super::*;
    use crate::network::testing::slice;
    use crate::support::endpoint;

    #[test]
    fn the_peer_is_on_the_path_of_the_endpoint() {
        use PodNetwork::{Direct, Vxlan};
        let node = |n: u8, host: u8, encryption: &str, runtime: &str| -> Arc<NodeView> {
            let address = json!({ "type": "InternalIP", "address": format!("192.0.2.{host}") });
            let node = json!({
                "metadata": { "name": format!("n{n}"), "annotations": { MODE_ANNOTATION: encryption } },
                "spec": { "podCIDRs": [format!("10.0.{n}.0/24"), format!("fd44:{n}::/64")] },
                "status": { "addresses": [address], "nodeInfo": { "containerRuntimeVersion": runtime } },
            });
            Arc::new(client::from_value(node).unwrap())
        };
        let nodes = [
            node(1, 1, "off", ""),
            node(2, 2, "off", ""),
            node(3, 3, "all", ""),
            node(4, 4, "off", "hollow://1.0"),
            node(5, 1, "off", ""),
        ];
        for (network, address, node, expected) in [
            (Vxlan, "10.0.2.7", "n2", Some("10.0.2.0")),
            (Vxlan, "fd44:2::7", "n2", Some("fd44:2::")),
            (Vxlan, "192.0.2.2", "n2", Some("192.0.2.2")),
            (Direct, "10.0.2.7", "n2", Some("192.0.2.2")),
            (Direct, "10.0.3.7", "n3", Some("10.0.3.0")),
            (PodNetwork::None, "10.9.9.9", "n2", Some("192.0.2.2")),
            (Vxlan, "10.9.9.9", "n2", None),
            (Vxlan, "10.0.1.7", "n1", None),
            (Vxlan, "10.0.4.7", "n4", None),
            (Vxlan, "192.0.2.1", "n5", None),
            (Vxlan, "10.0.6.7", "n6", None),
        ] {
            let mut config = Config::new("n1");
            config.pod_network = network;
            let peers = Peers::new(&config, &nodes, &[slice("web", &[endpoint(address, node)])]);
            let found = peers.by_address.keys().next().map(IpAddr::to_string);
            assert_eq!(found.as_deref(), expected, "{address} on {node}");
        }
    }
}
