//! The typed form of a NetworkPolicy. Rules, peers and ports keep the document's order.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::{Endpoint, PodSet, Selector, SetId, SetSpec};

/// One NetworkPolicy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The pods of the namespace that it applies to.
    pub pods: Selector,
    /// `None` unless it isolates for ingress. An empty list allows nothing.
    pub ingress: Option<Vec<Rule>>,
    /// `None` unless it isolates for egress. An empty list allows nothing.
    pub egress: Option<Vec<Rule>>,
    /// Why the stored policy was replaced by [`Policy::isolating`], if it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The direction of a connection, seen from the pod that a policy applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Direction {
    /// To the pod.
    Ingress,
    /// From the pod.
    Egress,
}

/// Allows connections that match one of the peers and one of the ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// Empty: any address.
    pub peers: Vec<Peer>,
    /// Empty: any protocol and port.
    pub ports: Vec<Port>,
}

/// The other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Peer {
    /// `podSelector`, `namespaceSelector`, or both.
    Pods(PodSet),
    /// `ipBlock`.
    Block(IpBlock),
}

/// A range of addresses. Parsed blocks have no host bits, and exceptions only of their own family.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BlockText", into = "BlockText")]
pub struct IpBlock {
    /// The range.
    pub cidr: IpNet,
    /// Ranges that are left out. They may overlap.
    pub except: Vec<IpNet>,
}

#[derive(Serialize, Deserialize)]
struct BlockText {
    cidr: String,
    except: Vec<String>,
}

/// Destination ports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Port {
    /// Ports by number; 0 to 65535 if the policy names only the protocol.
    Range {
        /// The protocol.
        protocol: Protocol,
        /// The lowest port.
        first: u16,
        /// The highest port.
        last: u16,
    },
    /// A container port of the destination pod.
    Named(NamedPort),
}

/// The name and protocol of a container port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NamedPort {
    /// The protocol.
    pub protocol: Protocol,
    /// The name.
    pub name: String,
}

/// The protocols that a policy can name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Policy {
    /// The substitute for an unusable policy: it isolates every pod of the namespace in both directions and allows
    /// nothing. Other policies still allow their traffic.
    pub fn isolating(namespace: &str, name: &str, error: impl fmt::Display) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
            pods: Selector::default(),
            ingress: Some(Vec::new()),
            egress: Some(Vec::new()),
            error: Some(error.to_string()),
        }
    }

    /// Whether it applies to a pod.
    pub fn selects(&self, pod: &Endpoint) -> bool {
        self.namespace == pod.namespace && self.pods.matches(&pod.labels)
    }

    /// The rules of a direction; `None` unless it isolates in that direction.
    pub fn rules(&self, direction: Direction) -> Option<&[Rule]> {
        match direction {
            Direction::Ingress => self.ingress.as_deref(),
            Direction::Egress => self.egress.as_deref(),
        }
    }

    /// The sets that a node gets with this policy: the addresses of each pod peer, and for each named port of an
    /// egress rule the addresses and ports of each peer. There, [`PodSet::all`] stands in for a block or for no peers.
    pub fn sets(&self) -> BTreeMap<SetId, SetSpec> {
        let mut sets = BTreeMap::new();
        self.visit_sets(|id, pods, port| {
            sets.entry(id).or_insert_with(|| SetSpec {
                pods: pods.clone(),
                port: port.cloned(),
            });
        });
        sets
    }

    /// Visits each use of one of the [`Policy::sets`], without copying selectors.
    pub(crate) fn visit_sets(&self, mut visit: impl FnMut(SetId, &PodSet, Option<&NamedPort>)) {
        let mut add = |pods: &PodSet, port: Option<&NamedPort>| {
            visit(
                port.map_or(pods.id(), |port| pods.port_id(port)),
                pods,
                port,
            );
        };
        for rule in self.ingress.iter().chain(&self.egress).flatten() {
            for pods in rule.peers.iter().filter_map(Peer::pods) {
                add(pods, None);
            }
        }
        for rule in self.egress.iter().flatten() {
            for port in &rule.ports {
                let Port::Named(port) = port else { continue };
                let all = PodSet::all();
                if rule.peers.is_empty() {
                    add(&all, Some(port));
                }
                for peer in &rule.peers {
                    add(peer.pods().unwrap_or(&all), Some(port));
                }
            }
        }
    }
}

impl Peer {
    /// The pods, unless it is a block.
    pub fn pods(&self) -> Option<&PodSet> {
        match self {
            Self::Pods(pods) => Some(pods),
            Self::Block(_) => None,
        }
    }
}

impl IpBlock {
    /// Whether an address is in the range and in no exception.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.cidr.contains(&address) && !self.except.iter().any(|net| net.contains(&address))
    }
}

impl TryFrom<BlockText> for IpBlock {
    type Error = ipnet::AddrParseError;

    fn try_from(text: BlockText) -> Result<Self, Self::Error> {
        let except = text.except.iter().map(|net| net.parse::<IpNet>());
        Ok(Self {
            cidr: text.cidr.parse()?,
            except: except.collect::<Result<_, _>>()?,
        })
    }
}

impl From<IpBlock> for BlockText {
    fn from(block: IpBlock) -> Self {
        Self {
            cidr: block.cidr.to_string(),
            except: block.except.iter().map(ToString::to_string).collect(),
        }
    }
}

impl Protocol {
    /// Parses the API's spelling. The empty string is TCP, the API's default.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "" | "TCP" => Some(Self::Tcp),
            "UDP" => Some(Self::Udp),
            "SCTP" => Some(Self::Sctp),
            _ => None,
        }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "TCP",
            Self::Udp => "UDP",
            Self::Sctp => "SCTP",
        })
    }
}
