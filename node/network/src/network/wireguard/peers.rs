//! Decides which nodes are reached over WireGuard, and with which keys. No IO.
//!
//! Each node writes its own annotations, so they are parsed here and never passed on as text.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::pod_encryption::{ENDPOINT_ANNOTATION, KEY_ANNOTATION, MODE_ANNOTATION, Mode};
use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::PORT;

const REGION_LABEL: &str = "topology.kubernetes.io/region";

/// A public or private Curve25519 key. It converts to and from base64.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Key([u8; 32]);

/// The part of a Node that encryption depends on.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Member {
    name: String,
    created: Option<Timestamp>,
    region: Option<String>,
    pub(in crate::network) mode: Option<Mode>,
    pub(super) key: Option<Key>,
    endpoint: Option<Result<SocketAddr, Problem>>,
}

/// The wanted state of one node's encryption.
#[derive(Debug, Default, PartialEq)]
pub(in crate::network) struct Encryption {
    pub(in crate::network) mode: Mode,
    /// The ranges that must not be reached in plain text. Those of no peer are unreachable.
    pub(in crate::network) protected: BTreeSet<IpNet>,
    pub(in crate::network) peers: BTreeMap<Key, Peer>,
    pub(super) problem: Option<Problem>,
}

#[derive(Debug, Clone, PartialEq)]
pub(in crate::network) struct Peer {
    pub(super) node: String,
    pub(super) ranges: BTreeSet<IpNet>,
    /// Without one, the peer must connect first.
    pub(in crate::network) endpoint: Option<SocketAddr>,
}

/// A fault of the node's own Node.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(super) enum Problem {
    #[error("the older node {0} has the same WireGuard key, so no node accepts this one")]
    DuplicateKey(String),
    #[error("the annotation {ENDPOINT_ANNOTATION} is ignored: it must be a routable IP:PORT")]
    InvalidEndpoint,
}

impl Key {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let bytes: [u8; 32] = STANDARD.decode(text).ok()?.try_into().ok()?;
        // To `wg`, zero means no key.
        (bytes != [0; 32]).then_some(Self(bytes))
    }
}

impl TryFrom<String> for Key {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("not a WireGuard key")
    }
}

impl From<Key> for String {
    fn from(key: Key) -> Self {
        STANDARD.encode(key.0)
    }
}

/// Keeps private keys out of logs.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

impl Member {
    pub(in crate::network) fn of(node: &ObjectMeta) -> Self {
        let annotation = |key: &str| node.annotations.as_ref()?.get(key).map(String::as_str);
        let region = node
            .labels
            .as_ref()
            .and_then(|labels| labels.get(REGION_LABEL));
        Self {
            name: node.name.clone().unwrap_or_default(),
            created: node.creation_timestamp.as_ref().map(|time| time.0),
            region: region.filter(|region| !region.is_empty()).cloned(),
            mode: annotation(MODE_ANNOTATION).map(Mode::of_stored),
            key: annotation(KEY_ANNOTATION).and_then(Key::parse),
            endpoint: annotation(ENDPOINT_ANNOTATION).map(|text| {
                let parsed = text.parse::<SocketAddr>().ok();
                let usable = parsed.and_then(|it| endpoint(it.ip(), it.port()));
                usable.ok_or(Problem::InvalidEndpoint)
            }),
        }
    }

    /// Symmetric, so that both ends agree while a change of the mode spreads.
    pub(in crate::network) fn must_encrypt_with(&self, other: &Self) -> bool {
        match self.mode.max(other.mode).unwrap_or_default() {
            Mode::Off => false,
            Mode::Regions => self.region.is_none() || self.region != other.region,
            Mode::All => true,
        }
    }
}

fn endpoint(address: IpAddr, port: u16) -> Option<SocketAddr> {
    let address = address.to_canonical();
    let is_special = address.is_loopback() || address.is_unspecified() || address.is_multicast();
    (!is_special && port != 0).then_some(SocketAddr::new(address, port))
}

/// The name of the oldest Node with each key. A second peer with that key would take its ranges.
pub(in crate::network) struct KeyOwners<'a>(BTreeMap<Key, &'a str>);

impl<'a> KeyOwners<'a> {
    pub(in crate::network) fn new(members: impl Iterator<Item = &'a Member>) -> Self {
        let mut members =
            Vec::from_iter(members.filter_map(|it| Some((it.created, it.name.as_str(), it.key?))));
        members.sort_unstable();
        let mut owners = BTreeMap::new();
        for (_, name, key) in members {
            owners.entry(key).or_insert(name);
        }
        Self(owners)
    }

    /// The other node that owns the member's key.
    fn rival(&self, member: &Member) -> Option<&'a str> {
        self.0
            .get(&member.key?)
            .copied()
            .filter(|owner| *owner != member.name)
    }
}

impl Encryption {
    pub(in crate::network) fn new(own: &Member, owners: &KeyOwners) -> Self {
        let mode = own.mode.unwrap_or_default();
        let duplicate = owners
            .rival(own)
            .map(|owner| Problem::DuplicateKey(owner.into()));
        let problem = duplicate.or_else(|| own.endpoint.clone()?.err());
        Self {
            mode,
            problem: problem.filter(|_| mode != Mode::Off),
            ..Self::default()
        }
    }

    /// Adds a range of another node, whose usable `address` may be unknown.
    pub(in crate::network) fn protect(
        &mut self,
        range: IpNet,
        node: &Member,
        address: Option<IpAddr>,
        owners: &KeyOwners,
    ) {
        self.protected.insert(range);
        if let Some(key) = node.key
            && self.mode != Mode::Off
            && owners.rival(node).is_none()
        {
            let annotated = node.endpoint.clone().and_then(Result::ok);
            let peer = self.peers.entry(key).or_insert_with(|| Peer {
                node: node.name.clone(),
                ranges: BTreeSet::new(),
                endpoint: annotated.or_else(|| endpoint(address?, PORT)),
            });
            peer.ranges.insert(range);
        }
    }

    /// Gives up a range that belongs to the machine's own networks.
    pub(in crate::network) fn withhold(&mut self, range: &IpNet) {
        self.protected.remove(range);
        self.peers.retain(|_, peer| {
            peer.ranges.remove(range);
            !peer.ranges.is_empty()
        });
    }

    /// The ranges that are routed over the device.
    pub(in crate::network) fn routed(&self) -> impl Iterator<Item = &IpNet> {
        self.peers.values().flat_map(|peer| &peer.ranges)
    }
}
