//! Typical first packets of pod traffic, against which host firewalls are checked.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use nix::libc::IFNAMSIZ;
use node_base::ports::Protocol;

use super::{ADMIT_MARK, Traffic};
use crate::network::Family;
use crate::network::netfilter::family_number;
use crate::network::nft::Field;
use crate::network::nft::read::Operand;
use crate::network::plan::Plan;
use crate::network::{VXLAN_PORT, wireguard};

/// Addresses for documentation (RFC 5737 and 3849) stand for the world outside.
const OUTSIDE_V4: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
const OUTSIDE_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
const CLIENT_PORT: u16 = 50_000;
const SERVER_PORT: u16 = 443;
/// A bit of the connection state.
const NEW: u32 = 0x8;

#[derive(Debug, Clone)]
pub(in crate::network) struct Link {
    pub(in crate::network) index: u32,
    pub(in crate::network) name: String,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Path {
    BetweenPods,
    ToDns,
    ToPeer,
    FromPeer,
    ToOutside,
    /// From another node to the UDP port of a tunnel, with the protocol's name.
    Tunnel(&'static str, u16),
}

/// Displays as the traffic that it stands for.
#[derive(Debug, Clone)]
pub(in crate::network) struct Sample {
    pub(super) path: Path,
    /// The node's pod range.
    pub(super) range: IpNet,
    from: (Link, IpAddr),
    /// Unknown for packets to the node itself.
    to: Option<(Link, IpAddr)>,
}

/// `tunnel` is the VXLAN device, and `underlay` the link with the node's address.
pub(in crate::network) fn samples(
    plan: &Plan,
    underlay: Option<&Link>,
    tunnel: Option<&Link>,
    has_dns: bool,
) -> Vec<Sample> {
    let mut samples = Vec::new();
    for &range in &plan.pod_cidrs {
        let mut add = |path, from, to| {
            samples.push(Sample {
                path,
                range,
                from,
                to,
            })
        };
        let (family, pod) = (Family::of(range.addr()), (pod_link(), pod_in(&range)));
        add(Path::BetweenPods, pod.clone(), Some(pod.clone()));
        if has_dns {
            add(Path::ToDns, pod.clone(), None);
        }
        let mut routes = plan.routes.iter();
        let peer = routes.find(|(to, via)| via.is_some() && family.has(to.addr()));
        if let Some((link, (peer, _))) = tunnel.or(underlay).zip(peer) {
            let peer = (link.clone(), pod_in(peer));
            add(Path::ToPeer, pod.clone(), Some(peer.clone()));
            add(Path::FromPeer, peer, Some(pod.clone()));
        }
        if let Some(link) = underlay {
            if let Some((node, _)) = plan.tunnel.as_ref().and_then(|it| it.peers.first()) {
                add(
                    Path::Tunnel("VXLAN", VXLAN_PORT),
                    (link.clone(), *node),
                    None,
                );
            }
            let outside = match family {
                Family::V4 => IpAddr::V4(OUTSIDE_V4),
                Family::V6 => IpAddr::V6(OUTSIDE_V6),
            };
            add(Path::ToOutside, pod, Some((link.clone(), outside)));
        }
    }
    samples
}

/// The traffic with one peer of the WireGuard `device`, inside and outside the tunnel.
pub(in crate::network) fn wireguard_samples(
    plan: &Plan,
    underlay: Option<&Link>,
    device: &Link,
) -> Vec<Sample> {
    let endpoint = plan
        .encryption
        .peers
        .values()
        .find_map(|peer| peer.endpoint);
    let mut samples = Vec::new();
    for &range in &plan.pod_cidrs {
        let family = Family::of(range.addr());
        let mut add = |path, from, to| {
            samples.push(Sample {
                path,
                range,
                from,
                to,
            })
        };
        if let Some(peer) = plan.encryption.routed().find(|to| family.has(to.addr())) {
            let (pod, peer) = ((pod_link(), pod_in(&range)), (device.clone(), pod_in(peer)));
            add(Path::ToPeer, pod.clone(), Some(peer.clone()));
            add(Path::FromPeer, peer, Some(pod));
        }
        if let Some((link, endpoint)) = underlay.zip(endpoint) {
            add(
                Path::Tunnel("WireGuard", wireguard::PORT),
                (link.clone(), endpoint.ip()),
                None,
            );
        }
    }
    samples
}

/// `ptp` names a pod's link `veth` and eight random digits.
fn pod_link() -> Link {
    Link {
        index: u32::MAX,
        name: "veth00000000".into(),
    }
}

fn pod_in(range: &IpNet) -> IpAddr {
    range.hosts().nth(2).unwrap_or(range.addr())
}

impl Sample {
    pub(super) fn family(&self) -> Family {
        Family::of(self.from.1)
    }

    pub(super) fn traffic(&self) -> Traffic {
        match self.path {
            // Both pass the input chains.
            Path::ToDns | Path::Tunnel(..) => Traffic::Dns,
            _ => Traffic::Forwarded,
        }
    }

    /// The bytes that the kernel would load, if they are known.
    pub(super) fn load(&self, operand: Operand) -> Option<Vec<u8>> {
        let (protocol, port, state) = match self.path {
            Path::ToDns => (Protocol::Udp, crate::dns::PORT, Field::UNTRACKED),
            Path::Tunnel(_, port) => (Protocol::Udp, port, NEW),
            _ => (Protocol::Tcp, SERVER_PORT, NEW),
        };
        let number = |value: u32| value.to_ne_bytes().to_vec();
        let name = |link: &Link| -> Vec<u8> {
            link.name
                .bytes()
                .chain([0; IFNAMSIZ])
                .take(IFNAMSIZ)
                .collect()
        };
        Some(match operand {
            Operand::Family => vec![family_number(Some(self.family()))],
            Operand::Protocol => vec![protocol.number()],
            Operand::Mark if matches!(self.path, Path::Tunnel(..)) => number(0),
            Operand::Mark => number(ADMIT_MARK),
            Operand::InputIndex => number(self.from.0.index),
            Operand::InputName => name(&self.from.0),
            Operand::OutputIndex => number(self.to.as_ref()?.0.index),
            Operand::OutputName => name(&self.to.as_ref()?.0),
            Operand::ConnectionState => number(state),
            Operand::ConnectionStatus => number(0),
            Operand::NetworkHeader(bytes) => {
                let header = self.network_header(protocol);
                header.get(bytes)?.iter().copied().collect::<Option<_>>()?
            }
            Operand::TransportHeader(bytes) => {
                let header = [CLIENT_PORT, port].map(u16::to_be_bytes).concat();
                header.get(bytes)?.to_vec()
            }
        })
    }

    /// Only the protocol and the addresses are known.
    fn network_header(&self, protocol: Protocol) -> Vec<Option<u8>> {
        let (protocol_offset, source_offset) = match self.family() {
            Family::V4 => (9, 12),
            Family::V6 => (6, 8),
        };
        let mut header = vec![None; source_offset];
        header[protocol_offset] = Some(protocol.number());
        for (_, address) in std::iter::once(&self.from).chain(&self.to) {
            match address {
                IpAddr::V4(address) => header.extend(address.octets().map(Some)),
                IpAddr::V6(address) => header.extend(address.octets().map(Some)),
            }
        }
        header
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let range = self.range;
        match self.path {
            Path::BetweenPods => write!(f, "traffic between the pods in {range}"),
            Path::ToDns => write!(f, "DNS queries from {range}"),
            Path::ToPeer => write!(f, "traffic from {range} to other nodes' pods"),
            Path::FromPeer => write!(f, "traffic from other nodes' pods to {range}"),
            Path::Tunnel(name, port) => write!(f, "{name} from other nodes to UDP port {port}"),
            Path::ToOutside => write!(f, "traffic from {range} out of the cluster"),
        }
    }
}
