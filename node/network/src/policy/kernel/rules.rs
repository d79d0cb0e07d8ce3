//! Compiles one policy to a chain per direction, with a rule for each peer and port.
//!
//! The chains do not depend on pods. Only numbers and hashes reach the kernel, never users' text.

use std::collections::{BTreeMap, BTreeSet};

use network_policy::{Direction, NamedPort, Peer, PodSet, Policy, Port, SetId};
use node_base::ports::Protocol;

use super::layout::DIRECTIONS;
use super::peers::{self, Key};
use crate::network::Family;
use crate::network::nft::Statement::{Between, InSet, Is, Outside, Within};
use crate::network::nft::{Field, Object, Rule, Statement, digest};

/// A block with more exceptions looks them up in a constant set.
const MAX_INLINE_EXCEPTIONS: usize = 8;

/// The size of a policy's chains, and the objects that they refer to.
#[derive(Debug, Default)]
pub(super) struct Summary {
    /// The name of the chain of each direction that allows something.
    pub(super) chains: BTreeMap<Direction, String>,
    pub(super) peer_sets: BTreeMap<SetId, Key>,
    /// The named ports of ingress rules; see [`local_port_set`].
    pub(super) local_ports: BTreeSet<NamedPort>,
    pub(super) rules: usize,
    pub(super) constant_sets: usize,
}

/// One alternative of a rule's peers.
enum Peers<'a> {
    Any,
    Pods(Family, &'a PodSet),
    Ranges(Family, Vec<Statement>),
}

struct Compiler<'a> {
    namespace: &'a str,
    direction: Direction,
    families: &'a [Family],
    summary: &'a mut Summary,
}

pub(super) fn compile(policy: &Policy, families: &[Family]) -> (Vec<Object>, Summary) {
    let (mut chains, mut summary) = (Vec::new(), Summary::default());
    for direction in DIRECTIONS {
        let mut compiler = Compiler {
            namespace: &policy.namespace,
            direction,
            families,
            summary: &mut summary,
        };
        let source = policy.rules(direction).unwrap_or_default();
        let rules: Vec<Rule> = source.iter().flat_map(|rule| compiler.rule(rule)).collect();
        if rules.is_empty() {
            continue;
        }
        let has_set =
            |it: &&Statement| matches!(it, Within(_, all) | Outside(_, all) if all.len() > 1);
        summary.constant_sets += rules.iter().flatten().filter(has_set).count();
        summary.rules += rules.len();
        let name = format!(
            "policy-{:016x}",
            digest((&policy.namespace, &policy.name, direction))
        );
        chains.push(Object::chain(0, &name, rules));
        summary.chains.insert(direction, name);
    }
    (chains, summary)
}

/// The set of a namespace's local pods, each with its number for a named port.
pub(super) fn local_port_set(namespace: &str, port: &NamedPort, ip: Family) -> String {
    format!("ports-{:016x}-{ip}", digest((namespace, port)))
}

pub(super) fn wire_protocol(protocol: network_policy::Protocol) -> Protocol {
    match protocol {
        network_policy::Protocol::Tcp => Protocol::Tcp,
        network_policy::Protocol::Udp => Protocol::Udp,
        network_policy::Protocol::Sctp => Protocol::Sctp,
    }
}

impl Compiler<'_> {
    fn rule(&mut self, rule: &network_policy::Rule) -> Vec<Rule> {
        let mut rules = Vec::new();
        for peers in self.alternatives(&rule.peers) {
            if rule.ports.is_empty() {
                rules.push(self.match_peers(&peers));
            }
            for port in &rule.ports {
                match port {
                    Port::Named(port) => rules.extend(self.match_named(&peers, port)),
                    Port::Range {
                        protocol,
                        first,
                        last,
                    } => {
                        let mut rule = self.match_peers(&peers);
                        rule.push(Statement::protocol(wire_protocol(*protocol)));
                        rule.extend(match_range(*first, *last));
                        rules.push(rule);
                    }
                }
            }
        }
        rules
            .iter_mut()
            .for_each(|rule| rule.push(Statement::ACCEPT));
        rules
    }

    fn peer_address(&self, ip: Family) -> Field {
        match self.direction {
            Direction::Ingress => Field::Source(ip),
            Direction::Egress => Field::Destination(ip),
        }
    }

    /// Blocks without exceptions are merged, so a long list of them costs one lookup.
    fn alternatives<'p>(&self, peers: &'p [Peer]) -> Vec<Peers<'p>> {
        if peers.is_empty() {
            return vec![Peers::Any];
        }
        let (mut alternatives, mut whole) = (Vec::new(), Vec::new());
        for peer in peers {
            match peer {
                Peer::Pods(pods) => {
                    alternatives.extend(self.families.iter().map(|ip| Peers::Pods(*ip, pods)))
                }
                Peer::Block(block) if block.except.is_empty() => whole.push(block.cidr),
                Peer::Block(block) => {
                    let ip = Family::of(block.cidr.addr());
                    let (field, except) = (self.peer_address(ip), ip.ranges(&block.except));
                    let mut tests = vec![Within(field, vec![block.cidr])];
                    match except.len() > MAX_INLINE_EXCEPTIONS {
                        true => tests.push(Outside(field, except)),
                        false => tests.extend(except.iter().map(|it| Outside(field, vec![*it]))),
                    }
                    alternatives.push(Peers::Ranges(ip, tests));
                }
            }
        }
        for ip in Family::ALL {
            let ranges = ip.ranges(&whole);
            if !ranges.is_empty() {
                alternatives.push(Peers::Ranges(
                    ip,
                    vec![Within(self.peer_address(ip), ranges)],
                ));
            }
        }
        alternatives
    }

    fn match_peers(&mut self, peers: &Peers) -> Rule {
        match peers {
            Peers::Any => Vec::new(),
            Peers::Pods(ip, pods) => {
                let set = self.peer_set(pods.id(), Key::Address, *ip);
                vec![
                    Statement::family(*ip),
                    InSet(vec![self.peer_address(*ip)], set),
                ]
            }
            Peers::Ranges(ip, tests) => [vec![Statement::family(*ip)], tests.clone()].concat(),
        }
    }

    /// A named port resolves on the destination: a local pod for ingress, a peer for egress.
    fn match_named(&mut self, peers: &Peers, port: &NamedPort) -> Vec<Rule> {
        let mut rules = Vec::new();
        for &ip in self.families {
            let mut rule = match peers {
                Peers::Pods(own, _) | Peers::Ranges(own, _) if *own != ip => continue,
                Peers::Any => vec![Statement::family(ip)],
                // Redundant for egress to pods, but the check of flows needs their address set.
                _ => self.match_peers(peers),
            };
            let set = match (peers, self.direction) {
                (_, Direction::Ingress) => {
                    self.summary.local_ports.insert(port.clone());
                    local_port_set(self.namespace, port, ip)
                }
                (Peers::Pods(_, pods), _) => {
                    self.peer_set(pods.port_id(port), Key::AddressAndPort, ip)
                }
                _ => self.peer_set(PodSet::all().port_id(port), Key::AddressAndPort, ip),
            };
            rule.push(Statement::protocol(wire_protocol(port.protocol)));
            rule.push(InSet(Key::AddressAndPort.fields(ip), set));
            rules.push(rule);
        }
        rules
    }

    fn peer_set(&mut self, id: SetId, key: Key, ip: Family) -> String {
        self.summary.peer_sets.insert(id, key);
        peers::set_name(id, ip)
    }
}

fn match_range(first: u16, last: u16) -> Option<Statement> {
    match (first, last) {
        (0, u16::MAX) => None,
        _ if first == last => Some(Is(Field::DestinationPort, first.into())),
        _ => Some(Between(Field::DestinationPort, first.into(), last.into())),
    }
}
