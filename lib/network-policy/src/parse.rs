//! Reads a NetworkPolicy document. Stored objects may predate today's validation, so nothing is assumed.

use api::at::At;
use api::doc::Doc;
use api::selector::LabelSelector;
use api::values::ip::Cidr;
use ipnet::IpNet;

use crate::limits::{POLICY_WEIGHT_MAX, weight};
use crate::{IpBlock, NamedPort, Namespaces, Peer, PodSet, Policy, Port, Protocol, Rule, Selector};

/// Why a policy cannot be enforced as written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    /// A part of this kind is malformed.
    #[error("it has an invalid {0}")]
    Invalid(&'static str),
    /// It has this many combinations of peers and ports.
    #[error("it has {0} combinations of peers and ports, and the limit is {max}", max = POLICY_WEIGHT_MAX)]
    TooLarge(usize),
}

impl Policy {
    /// Reads a NetworkPolicy. An invalid or oversized one becomes [`Policy::isolating`].
    pub fn from_doc(doc: &Doc) -> Self {
        let text = |key: &str| doc.root().text(&["metadata", key]);
        Self::parse(doc)
            .unwrap_or_else(|error| Self::isolating(text("namespace"), text("name"), error))
    }

    /// Reads a NetworkPolicy.
    ///
    /// # Errors
    ///
    /// If it is invalid or oversized.
    pub fn parse(doc: &Doc) -> Result<Self, PolicyError> {
        let (metadata, spec) = (At::root(doc).get("metadata"), At::root(doc).get("spec"));
        let namespace = metadata.get("namespace").str();
        let types = spec.get("policyTypes");
        if types
            .items()
            .any(|one| !matches!(one.str(), "Ingress" | "Egress"))
        {
            return Err(PolicyError::Invalid("policy type"));
        }
        let (ingress, egress) = match types.is_empty() {
            true => (true, !spec.get("egress").is_empty()),
            false => (types.contains("Ingress"), types.contains("Egress")),
        };
        let rules = |list, peers| each(spec.get(list), |at| rule(at, peers, namespace));
        let policy = Self {
            namespace: namespace.into(),
            name: metadata.get("name").str().into(),
            pods: selector(spec.get("podSelector"))?,
            ingress: ingress.then(|| rules("ingress", "from")).transpose()?,
            egress: egress.then(|| rules("egress", "to")).transpose()?,
            error: None,
        };
        match weight(&policy) {
            weight if weight > POLICY_WEIGHT_MAX => Err(PolicyError::TooLarge(weight)),
            _ => Ok(policy),
        }
    }
}

fn each<'d, T>(
    list: At<'d>,
    read: impl Fn(At<'d>) -> Result<T, PolicyError>,
) -> Result<Vec<T>, PolicyError> {
    list.items().map(read).collect()
}

fn rule(at: At<'_>, peers: &'static str, namespace: &str) -> Result<Rule, PolicyError> {
    Ok(Rule {
        peers: each(at.get(peers), |at| peer(at, namespace))?,
        ports: each(at.get("ports"), |at| {
            port(at).ok_or(PolicyError::Invalid("port"))
        })?,
    })
}

fn selector(at: At<'_>) -> Result<Selector, PolicyError> {
    let parsed = at.node().map(LabelSelector::from_node).transpose();
    let parsed = parsed.map_err(|_| PolicyError::Invalid("label selector"))?;
    Ok(Selector(parsed.unwrap_or_default()))
}

fn peer(at: At<'_>, namespace: &str) -> Result<Peer, PolicyError> {
    let (namespaces, pods) = (at.get("namespaceSelector"), at.get("podSelector"));
    let namespaces = match (at.has("ipBlock"), namespaces.is_set(), pods.is_set()) {
        (true, false, false) => return block(at.get("ipBlock")).map(Peer::Block),
        (false, true, _) => Namespaces::Selected(selector(namespaces)?),
        (false, false, true) => Namespaces::Named(namespace.into()),
        _ => return Err(PolicyError::Invalid("peer")),
    };
    Ok(Peer::Pods(PodSet::new(namespaces, selector(pods)?)))
}

fn block(at: At<'_>) -> Result<IpBlock, PolicyError> {
    let read = |at: At<'_>| network(at.str()).ok_or(PolicyError::Invalid("ipBlock"));
    let (cidr, mut except) = (read(at.get("cidr"))?, each(at.get("except"), read)?);
    except.retain(|net| net.addr().is_ipv4() == cidr.addr().is_ipv4());
    Ok(IpBlock { cidr, except })
}

/// Accepts the legacy forms too: leading zeros, host bits and IPv4-mapped addresses.
fn network(text: &str) -> Option<IpNet> {
    let cidr = Cidr::parse(text)?;
    let net = IpNet::new(cidr.address, cidr.bits).ok()?.trunc();
    match net.addr().to_canonical() {
        address if address == net.addr() => Some(net),
        mapped => IpNet::new(mapped, cidr.bits.checked_sub(96)?).ok(),
    }
}

fn port(at: At<'_>) -> Option<Port> {
    let protocol = Protocol::parse(at.get("protocol").str())?;
    let (port, end) = (at.get("port"), at.get("endPort"));
    let number = |at: At<'_>| u16::try_from(at.opt_int()?).ok();
    let (first, last) = match (port.is_set(), port.str(), end.is_set()) {
        (false, _, false) => (0, u16::MAX),
        (true, "", false) => (number(port)?, number(port)?),
        (true, name, false) => {
            return Some(Port::Named(NamedPort {
                protocol,
                name: name.into(),
            }));
        }
        (_, _, true) => (number(port)?, number(end)?),
    };
    (first <= last).then_some(Port::Range {
        protocol,
        first,
        last,
    })
}
