//! The input of a connection's explanation.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use anyhow::{Result, ensure};
use controllers::node::Node;
use network_policy::report::Report;
use network_policy::{Direction, Endpoint, Flow, Labels, Policy, Protocol};

use crate::enforcement::{self, Enforcer, Setting};

/// Unreadable objects have no entry in the maps.
#[derive(Default)]
pub(super) struct Facts {
    pub(super) routes: Vec<Route>,
    /// By namespace.
    pub(super) policies: BTreeMap<String, Policies>,
    pub(super) namespaces: BTreeMap<String, Labels>,
    pub(super) setting: Option<Setting>,
    pub(super) nodes: BTreeMap<String, NodeState>,
    /// Reasons why the routes may be wrong or incomplete.
    pub(super) caveats: Vec<String>,
    /// The requests that failed.
    pub(super) unreadable: Vec<String>,
}

pub(super) struct Policies {
    pub(super) all: Vec<Policy>,
    /// The highest resourceVersion among them.
    pub(super) revision: u64,
}

pub(super) struct NodeState {
    pub(super) enforcer: Enforcer,
    pub(super) report: Option<Report>,
}

/// One way that the connection can take: to one endpoint, in one IP family.
pub(super) struct Route {
    pub(super) source: End,
    pub(super) destination: Destination,
    pub(super) flow: Flow,
}

#[derive(Clone)]
pub(super) struct Destination {
    pub(super) end: End,
    pub(super) protocol: Protocol,
    pub(super) port: u16,
    /// It may see the address of a forwarding node in place of the client's.
    pub(super) is_masqueraded: bool,
}

#[derive(Clone)]
pub(super) struct End {
    pub(super) owner: Owner,
    /// Set if only this one of the owner's addresses is meant.
    pub(super) address: Option<IpAddr>,
}

#[derive(Clone)]
pub(super) enum Owner {
    Pod {
        pod: Endpoint,
        node: String,
    },
    /// The agent's DNS server: peers select it like a pod, but no policy isolates it.
    Dns(Endpoint),
    /// Also a pod with `hostNetwork`.
    Node(Box<Node>),
    External,
}

/// A route for each destination and each IP family that it shares with the source.
pub(super) fn routes(source: &End, destinations: &[Destination]) -> Result<Vec<Route>> {
    let mut routes = Vec::new();
    for destination in destinations {
        let is_to_pod = matches!(destination.end.owner, Owner::Pod { .. });
        let (sources, targets) = (
            source.addresses(is_to_pod),
            destination.end.addresses(false),
        );
        routes.extend([true, false].into_iter().filter_map(|is_ipv4| {
            let pick = |all: &[IpAddr]| all.iter().copied().find(|one| one.is_ipv4() == is_ipv4);
            let flow = Flow {
                source: pick(&sources)?,
                destination: pick(&targets)?,
                protocol: Some(destination.protocol),
                port: destination.port,
            };
            Some(Route {
                source: source.clone(),
                destination: destination.clone(),
                flow,
            })
        }));
    }
    ensure!(
        destinations.is_empty() || !routes.is_empty(),
        "the two ends have no IP family in common"
    );
    Ok(routes)
}

impl Route {
    /// The end whose policies apply in a direction, and its peer.
    pub(super) fn ends(&self, direction: Direction) -> (&End, &End) {
        match direction {
            Direction::Egress => (&self.source, &self.destination.end),
            Direction::Ingress => (&self.destination.end, &self.source),
        }
    }
}

impl End {
    /// The pod that peer selectors see.
    pub(super) fn endpoint(&self) -> Option<&Endpoint> {
        match &self.owner {
            Owner::Pod { pod, .. } | Owner::Dns(pod) => Some(pod),
            Owner::Node(_) | Owner::External => None,
        }
    }

    pub(super) fn node(&self) -> Option<&str> {
        match &self.owner {
            Owner::Pod { node, .. } => Some(node.as_str()),
            Owner::Node(node) => Some(node.name()),
            Owner::Dns(_) | Owner::External => None,
        }
    }

    pub(super) fn addresses(&self, is_client_of_pod: bool) -> Vec<IpAddr> {
        match (&self.owner, self.address) {
            (_, Some(address)) => vec![address],
            (Owner::Pod { pod, .. } | Owner::Dns(pod), _) => pod.addresses.clone(),
            (Owner::Node(node), _)
                if is_client_of_pod
                    && node.annotation(enforcement::POD_NETWORK) == Some("vxlan") =>
            {
                enforcement::overlay_addresses(node).collect()
            }
            (Owner::Node(node), _) => enforcement::host_addresses(node).collect(),
            (Owner::External, _) => Vec::new(),
        }
    }
}

impl fmt::Display for End {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.owner {
            Owner::Pod { pod, .. } => write!(out, "{}/{}", pod.namespace, pod.name),
            Owner::Dns(_) => out.write_str("dns"),
            Owner::Node(node) => write!(out, "node/{}", node.name()),
            Owner::External => out.write_str("external"),
        }
    }
}
