//! Peer selectors, and the sets of addresses that they resolve to.

use std::fmt;
use std::net::{AddrParseError, IpAddr, SocketAddr};
use std::num::ParseIntError;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{Endpoint, Labels, NamedPort, Selector};

/// A hash of a set's definition, the same on every master. It is displayed as 32 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SetId(u128);

/// The namespaces in which a peer selects pods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Namespaces {
    /// The policy's own.
    Named(String),
    /// Those with matching labels.
    Selected(Selector),
}

/// The pods that a peer selects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodSet {
    id: SetId,
    namespaces: Namespaces,
    pods: Selector,
}

/// The definition of a set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetSpec {
    /// The pods whose addresses it holds.
    pub pods: PodSet,
    /// If set, only pods with this port count, and members have its number.
    pub port: Option<NamedPort>,
}

/// An element of a set. One set holds both IP families.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Member {
    /// A pod's address.
    pub address: IpAddr,
    /// The port's number, in the set of a named port.
    pub port: Option<u16>,
}

impl PodSet {
    /// The pods of some namespaces that a selector matches.
    pub fn new(namespaces: Namespaces, pods: Selector) -> Self {
        let id = SetId::of(&match &namespaces {
            Namespaces::Named(name) => format!("named\n{name}\n{pods}"),
            Namespaces::Selected(selector) => format!("selected\n{selector}\n{pods}"),
        });
        Self {
            id,
            namespaces,
            pods,
        }
    }

    /// All pods of the cluster.
    pub fn all() -> Self {
        Self::new(
            Namespaces::Selected(Selector::default()),
            Selector::default(),
        )
    }

    /// The set of the pods' addresses.
    pub fn id(&self) -> SetId {
        self.id
    }

    /// The set of the pods' addresses, each with its number for a named port.
    pub fn port_id(&self, port: &NamedPort) -> SetId {
        SetId::of(&format!(
            "port\n{}\n{}\n{}",
            self.id, port.protocol, port.name
        ))
    }

    /// The namespaces.
    pub fn namespaces(&self) -> &Namespaces {
        &self.namespaces
    }

    /// The selector of pods within them.
    pub fn pods(&self) -> &Selector {
        &self.pods
    }

    /// Whether it selects a pod, given the labels of the pod's namespace.
    pub fn matches(&self, pod: &Endpoint, namespace_labels: &Labels) -> bool {
        self.namespaces.matches(&pod.namespace, namespace_labels) && self.pods.matches(&pod.labels)
    }
}

impl Namespaces {
    /// The only namespace that can match, if it is named.
    pub fn single(&self) -> Option<&str> {
        match self {
            Self::Named(name) => Some(name.as_str()),
            Self::Selected(selector) => selector.0.exact("kubernetes.io/metadata.name"),
        }
    }

    /// Whether a namespace is one of them.
    pub fn matches(&self, name: &str, labels: &Labels) -> bool {
        match self {
            Self::Named(own) => own == name,
            Self::Selected(selector) => selector.matches(labels),
        }
    }
}

impl SetSpec {
    /// The label comparisons that selecting among this many pods may take.
    pub fn comparisons(&self, pods: usize) -> usize {
        self.pods.pods.weight().max(1).saturating_mul(pods)
    }

    /// The members that a selected pod contributes.
    pub fn members(&self, pod: &Endpoint) -> Vec<Member> {
        let ports = match &self.port {
            Some(port) => pod.resolve(port).map(Some).collect(),
            None => vec![None],
        };
        let addresses = pod.addresses.iter();
        addresses
            .flat_map(|&address| ports.iter().map(move |&port| Member { address, port }))
            .collect()
    }
}

impl SetId {
    /// Nodes derive some IDs themselves, so the hashed texts are part of the protocol.
    fn of(definition: &str) -> Self {
        let hash = Sha256::digest(definition.as_bytes());
        Self(
            hash.iter()
                .take(16)
                .fold(0, |id, byte| (id << 8) | u128::from(*byte)),
        )
    }
}

impl fmt::Display for SetId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl TryFrom<String> for SetId {
    type Error = ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u128::from_str_radix(&text, 16).map(Self)
    }
}

impl From<SetId> for String {
    fn from(id: SetId) -> Self {
        id.to_string()
    }
}

impl From<IpAddr> for Member {
    fn from(address: IpAddr) -> Self {
        Self {
            address,
            port: None,
        }
    }
}

impl TryFrom<String> for Member {
    type Error = AddrParseError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(address.into());
        }
        let socket: SocketAddr = text.parse()?;
        Ok(Self {
            address: socket.ip(),
            port: Some(socket.port()),
        })
    }
}

impl From<Member> for String {
    fn from(member: Member) -> Self {
        match member.port {
            Some(port) => SocketAddr::new(member.address, port).to_string(),
            None => member.address.to_string(),
        }
    }
}
