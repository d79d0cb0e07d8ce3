//! Decides one direction of one connection. A connection needs its source's egress and its destination's ingress.
//!
//! Callers apply the exemptions that need no policy: replies, a pod's traffic to itself, and that from its own node.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::{
    Direction, Endpoint, Labels, Member, NamedPort, Peer, PodSet, Policy, Port, Protocol, Rule,
    State,
};

/// The first packet of a connection, after Service translation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flow {
    /// The client.
    pub source: IpAddr,
    /// The server.
    pub destination: IpAddr,
    /// `None` for other protocols, such as ICMP. Only rules without ports allow those.
    pub protocol: Option<Protocol>,
    /// The destination port.
    pub port: u16,
}

/// Resolves peer selectors: a node's [`State`] by its address sets, [`Pods`] by labels.
pub trait Peers {
    /// Whether one of the pods has the address.
    fn has_address(&self, pods: &PodSet, address: IpAddr) -> bool;

    /// Whether one of the pods has the address, and this number for a named port.
    fn has_port(&self, pods: &PodSet, port: &NamedPort, address: IpAddr, number: u16) -> bool;
}

/// Peers as objects. The two ends of a flow are enough.
#[derive(Debug, Clone, Copy)]
pub struct Pods<'a> {
    /// The pods.
    pub pods: &'a [Endpoint],
    /// The labels of their namespaces. No selector matches a pod whose namespace is missing.
    pub namespaces: &'a BTreeMap<String, Labels>,
}

/// The policies that isolate a pod in one direction, each with the results of its rules, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict<'p>(pub Vec<(&'p Policy, Vec<RuleMatch>)>);

/// The parts of a rule that match a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RuleMatch {
    /// The other end is one of its peers.
    pub peer: bool,
    /// The destination port is one of its ports. An egress rule's named port matches only on its peers.
    pub port: bool,
}

/// Whether the policies let a flow leave or reach `pod`. Those that do not select the pod are skipped.
pub fn allows<'p>(
    policies: impl IntoIterator<Item = &'p Policy>,
    direction: Direction,
    pod: &Endpoint,
    flow: &Flow,
    peers: &impl Peers,
) -> bool {
    let mut isolating = isolating(policies, direction, pod).peekable();
    isolating.peek().is_none()
        || isolating
            .flat_map(|(_, rules)| rules)
            .any(|rule| match_rule(rule, direction, pod, flow, peers).allows())
}

/// The same as [`allows`], with the result of every rule.
pub fn evaluate<'p>(
    policies: impl IntoIterator<Item = &'p Policy>,
    direction: Direction,
    pod: &Endpoint,
    flow: &Flow,
    peers: &impl Peers,
) -> Verdict<'p> {
    let result = |rule: &Rule| match_rule(rule, direction, pod, flow, peers);
    let policies = isolating(policies, direction, pod);
    Verdict(
        policies
            .map(|(policy, rules)| (policy, rules.iter().map(result).collect()))
            .collect(),
    )
}

impl Flow {
    /// The address that the rules of a direction compare with their peers.
    pub fn peer(&self, direction: Direction) -> IpAddr {
        match direction {
            Direction::Ingress => self.source,
            Direction::Egress => self.destination,
        }
    }
}

impl Verdict<'_> {
    /// Whether no policy isolates the pod, or a rule allows the flow.
    pub fn is_allowed(&self) -> bool {
        self.0.is_empty()
            || self
                .0
                .iter()
                .flat_map(|(_, rules)| rules)
                .any(RuleMatch::allows)
    }
}

impl RuleMatch {
    /// Whether the rule allows the flow.
    pub fn allows(&self) -> bool {
        self.peer && self.port
    }
}

impl Peers for State {
    fn has_address(&self, pods: &PodSet, address: IpAddr) -> bool {
        self.contains(pods.id(), address.into())
    }

    fn has_port(&self, pods: &PodSet, port: &NamedPort, address: IpAddr, number: u16) -> bool {
        self.contains(
            pods.port_id(port),
            Member {
                address,
                port: Some(number),
            },
        )
    }
}

impl Pods<'_> {
    fn is_member(&self, pod: &Endpoint, set: &PodSet, address: IpAddr) -> bool {
        pod.addresses.contains(&address)
            && self
                .namespaces
                .get(&pod.namespace)
                .is_some_and(|labels| set.matches(pod, labels))
    }
}

impl Peers for Pods<'_> {
    fn has_address(&self, pods: &PodSet, address: IpAddr) -> bool {
        self.pods
            .iter()
            .any(|pod| self.is_member(pod, pods, address))
    }

    fn has_port(&self, pods: &PodSet, port: &NamedPort, address: IpAddr, number: u16) -> bool {
        self.pods.iter().any(|pod| {
            self.is_member(pod, pods, address) && pod.resolve(port).any(|own| own == number)
        })
    }
}

fn isolating<'p>(
    policies: impl IntoIterator<Item = &'p Policy>,
    direction: Direction,
    pod: &Endpoint,
) -> impl Iterator<Item = (&'p Policy, &'p [Rule])> {
    policies.into_iter().filter_map(move |policy| {
        let rules = policy.rules(direction)?;
        policy.selects(pod).then_some((policy, rules))
    })
}

fn match_rule(
    rule: &Rule,
    direction: Direction,
    pod: &Endpoint,
    flow: &Flow,
    peers: &impl Peers,
) -> RuleMatch {
    let address = flow.peer(direction);
    let is_peer = |peer: &Peer| match peer {
        Peer::Pods(pods) => peers.has_address(pods, address),
        Peer::Block(block) => block.contains(address),
    };
    let is_port = |port: &Port| match (port, direction) {
        (
            Port::Range {
                protocol,
                first,
                last,
            },
            _,
        ) => flow.protocol == Some(*protocol) && (*first..=*last).contains(&flow.port),
        (Port::Named(port), _) if flow.protocol != Some(port.protocol) => false,
        (Port::Named(port), Direction::Ingress) => pod.resolve(port).any(|own| own == flow.port),
        (Port::Named(port), Direction::Egress) => is_peer_port(rule, port, flow, peers),
    };
    RuleMatch {
        peer: rule.peers.is_empty() || rule.peers.iter().any(is_peer),
        port: rule.ports.is_empty() || rule.ports.iter().any(is_port),
    }
}

/// Resolves an egress rule's named port on the destination. It uses only the sets of [`Policy::sets`].
fn is_peer_port(rule: &Rule, port: &NamedPort, flow: &Flow, peers: &impl Peers) -> bool {
    let among = |pods: &PodSet| peers.has_port(pods, port, flow.destination, flow.port);
    if rule.peers.is_empty() {
        return among(&PodSet::all());
    }
    rule.peers.iter().any(|peer| match peer {
        Peer::Pods(pods) => among(pods),
        Peer::Block(block) => block.contains(flow.destination) && among(&PodSet::all()),
    })
}
