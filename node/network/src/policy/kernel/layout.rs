//! The fixed part of the table, and the elements that attach a pod to it.
//!
//! ```text
//! prerouting        from a pod's link without a route back over it: goto deny-egress
//! input, forward    VXLAN only between nodes; accept known connections; goto from-pod
//! forward-ingress   accept known connections; address vmap @ingress-ip; deny the rest of the range
//! output            no new TCP flow without a SYN to @isolated-ip
//! from-pod          link vmap @egress-links; deny the rest of the pod range
//! pods-N            jump isolated; jump to each policy-N; goto deny-egress or deny-ingress
//! policy-N          ip saddr @peers-N-ip tcp dport 80 accept
//! deny-ingress      count in @denied-ingress-ip-ports; drop
//! ```
//!
//! Ingress has a base chain of its own, so that an accept for egress does not skip it. The node's
//! own traffic to its pods is subject to no policy. Egress is keyed by link, since a pod also
//! has a link-local address. Policies see addresses after Service translation.

use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;
use network_policy::Direction;
use node_base::ports::Protocol;

use super::{LocalPod, Network, denials};
use crate::network::netlink::LOOPBACK;
use crate::network::nft::Statement::{
    Between, HasAnyBit, HasNoBit, InSet, Is, LinkIs, VerdictByMap, Within,
};
use crate::network::nft::{
    Field, Hook, Object, Rule, SetKind, Statement, Table, Tuple, Value, Verdict,
};
use crate::network::{Family, PROBE_PORT, TUNNEL_LINKS, VXLAN_ID, VXLAN_PORT};

pub(super) const TABLE: Table = Table {
    family: None,
    name: "trireme-policy",
};
pub(super) const DIRECTIONS: [Direction; 2] = [Direction::Egress, Direction::Ingress];
/// The chain that applies in both directions to a pod that is isolated in either.
pub(super) const ISOLATED: &str = "isolated";

/// Before connection tracking, so that a forged packet cannot alter a connection's state.
const SOURCE_CHECK_PRIORITY: i32 = -310;
/// Before the pod network's marks: `network::firewall` takes later chains for host firewalls.
pub(super) const EGRESS_PRIORITY: i32 = -145;
const INGRESS_PRIORITY: i32 = EGRESS_PRIORITY + 1;
/// Before the service proxy: a NAT chain that translates a flow hides it from later ones.
const OUTPUT_PRIORITY: i32 = -145;

const ICMPV6: u32 = 58;
const NEIGHBOUR_SOLICITATION: u32 = 135;
const NEIGHBOUR_ADVERTISEMENT: u32 = 136;
const LINK_LOCAL: IpNet =
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0)), 10);

const ACCEPT: Statement = Statement::ACCEPT;
const TRANSLATED: Statement = HasAnyBit(Field::ConnectionStatus, Field::DNAT);

/// The inputs whose change replaces the table.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Settings {
    pub(super) pod_ranges: Vec<IpNet>,
    /// Those that local pods use. Peers' other addresses are not loaded.
    pub(super) families: Vec<Family>,
    pub(super) is_audit: bool,
    filters_vxlan: bool,
}

impl Settings {
    pub(super) fn new(network: &Network, pods: &[LocalPod], is_audit: bool) -> Self {
        let addresses = pods
            .iter()
            .flat_map(|local| local.pod.addresses.iter().copied());
        let addresses = network.pod_ranges.iter().map(IpNet::addr).chain(addresses);
        let is_used = |family: &Family| addresses.clone().any(|it| family.has(it));
        Self {
            pod_ranges: network.pod_ranges.clone(),
            families: Family::ALL.into_iter().filter(is_used).collect(),
            is_audit,
            filters_vxlan: network.has_vxlan && !network.nodes.is_empty(),
        }
    }

    /// The table's only source of drops. A drop, unlike a rejection, lets a client succeed with a
    /// retransmission if its address reaches this node late.
    fn discard(&self) -> Statement {
        if self.is_audit {
            ACCEPT
        } else {
            Statement::DROP
        }
    }

    fn reset(&self) -> Statement {
        if self.is_audit {
            ACCEPT
        } else {
            Statement::RejectWithReset
        }
    }
}

pub(super) fn direction_name(direction: Direction) -> &'static str {
    match direction {
        Direction::Egress => "egress",
        Direction::Ingress => "ingress",
    }
}

/// The contents of a table without pods and nodes.
pub(super) fn base(settings: &Settings) -> Vec<Object> {
    let mut objects = vec![
        Object::set("links", vec![Field::InputLinkName], SetKind::Plain),
        Object::set(
            "egress-links",
            vec![Field::InputLinkName],
            SetKind::Verdicts,
        ),
    ];
    for ip in Family::ALL {
        let (source, destination) = (Field::Source(ip), Field::Destination(ip));
        objects.extend([
            Object::set(
                &format!("ingress-{ip}"),
                vec![destination],
                SetKind::Verdicts,
            ),
            Object::set(
                &format!("hairpins-{ip}"),
                vec![source, destination],
                SetKind::Plain,
            ),
            Object::set(&format!("isolated-{ip}"), vec![destination], SetKind::Plain),
            Object::set(&format!("nodes-{ip}"), vec![source], SetKind::Plain),
        ]);
    }
    for direction in DIRECTIONS {
        let (sets, mut rules) = denials::recorder(direction);
        if direction == Direction::Ingress {
            let port = Is(Field::DestinationPort, PROBE_PORT.into());
            rules.insert(
                0,
                vec![Statement::protocol(Protocol::Tcp), port, settings.reset()],
            );
        }
        // A rule of its own, which also holds when the sets are full.
        rules.push(vec![settings.discard()]);
        objects.extend(sets);
        objects.push(Object::chain(0, &deny_chain(direction), rules));
    }
    objects.push(isolated(settings));
    objects.extend(source_check());
    objects.extend(vxlan());
    objects.extend(egress(settings));
    objects.push(ingress(settings));
    objects.push(output(settings));
    objects
}

/// The rules of a pod that the policies with these chains isolate.
pub(super) fn pod_rules<'a>(
    direction: Direction,
    chains: impl Iterator<Item = &'a String>,
) -> Vec<Rule> {
    let mut rules = vec![vec![Statement::jump(ISOLATED)]];
    rules.extend(chains.map(|chain| vec![Statement::jump(chain)]));
    rules.push(vec![deny(direction)]);
    rules
}

/// The verdicts are in the order of [`DIRECTIONS`]. Only a pod that no policy selects has `Accept`.
pub(super) fn pod_elements(local: &LocalPod, [egress, ingress]: [Verdict; 2]) -> Vec<Object> {
    let link = Tuple::link(&local.link);
    let mut elements = vec![
        Object::element("links", link.clone(), None),
        Object::element("egress-links", link, Some(Value::Verdict(egress))),
    ];
    for &address in &local.pod.addresses {
        let (ip, verdict) = (Family::of(address), Value::Verdict(ingress.clone()));
        elements.extend([
            Object::element(&format!("ingress-{ip}"), address.into(), Some(verdict)),
            Object::element(
                &format!("hairpins-{ip}"),
                Tuple::from(address).address(address),
                None,
            ),
        ]);
        if ingress != Verdict::Accept {
            elements.push(Object::element(
                &format!("isolated-{ip}"),
                address.into(),
                None,
            ));
        }
    }
    elements
}

pub(super) fn node_element(address: IpAddr) -> Object {
    Object::element(
        &format!("nodes-{}", Family::of(address)),
        address.into(),
        None,
    )
}

fn deny_chain(direction: Direction) -> String {
    format!("deny-{}", direction_name(direction))
}

fn deny(direction: Direction) -> Statement {
    Statement::goto(&deny_chain(direction))
}

fn accept_known() -> Rule {
    vec![
        HasAnyBit(Field::ConnectionState, Field::ESTABLISHED | Field::RELATED),
        ACCEPT,
    ]
}

/// Denies the addresses of the node's range that no pod is known to have.
fn deny_unknown(
    settings: &Settings,
    field: fn(Family) -> Field,
    direction: Direction,
) -> Vec<Rule> {
    let rule = |range: &IpNet| {
        let ip = Family::of(range.addr());
        vec![
            Statement::family(ip),
            Within(field(ip), vec![*range]),
            deny(direction),
        ]
    };
    settings.pod_ranges.iter().map(rule).collect()
}

fn isolated(settings: &Settings) -> Object {
    // A pod always reaches itself, also through its Service.
    let hairpin = |ip| {
        let ends = vec![Field::Source(ip), Field::Destination(ip)];
        vec![
            Statement::family(ip),
            InSet(ends, format!("hairpins-{ip}")),
            ACCEPT,
        ]
    };
    let mut rules = Vec::from(Family::ALL.map(hairpin));
    // Late packets of closed connections would be reported as denied.
    rules.push(vec![
        HasAnyBit(Field::ConnectionState, Field::INVALID),
        settings.discard(),
    ]);
    // The server's next packet would recreate a deleted flow in the opposite direction.
    rules.push(vec![
        HasAnyBit(Field::ConnectionState, Field::NEW),
        Statement::protocol(Protocol::Tcp),
        HasNoBit(Field::TcpFlags, Field::SYN),
        settings.reset(),
    ]);
    Object::chain(0, ISOLATED, rules)
}

/// Keeps a server on the node from recreating a pod's deleted flow as the node's own. A NAT chain
/// sees only the first packet of a flow, so the others cost nothing.
fn output(settings: &Settings) -> Object {
    let rule = |ip| {
        vec![
            Statement::family(ip),
            InSet(vec![Field::Destination(ip)], format!("isolated-{ip}")),
            Statement::protocol(Protocol::Tcp),
            HasNoBit(Field::TcpFlags, Field::SYN),
            settings.reset(),
        ]
    };
    Hook::Output.nat(OUTPUT_PRIORITY, Family::ALL.map(rule).into())
}

fn source_check() -> [Object; 2] {
    // These sources are never forwarded, and neighbour discovery needs them.
    let exempt = |range| {
        vec![
            Statement::family(Family::V6),
            Within(Field::Source(Family::V6), vec![range]),
            ACCEPT,
        ]
    };
    let forged = vec![
        exempt(LINK_LOCAL),
        exempt(Family::V6.unspecified().into()),
        vec![deny(Direction::Egress)],
    ];
    // In this order, a valid packet costs one lookup instead of two.
    let check = vec![
        Is(Field::ReversePath, 0),
        InSet(vec![Field::InputLinkName], "links".into()),
        Statement::goto("foreign-source"),
    ];
    [
        Object::chain(1, "foreign-source", forged),
        Hook::Prerouting.filter(SOURCE_CHECK_PRIORITY, vec![check]),
    ]
}

/// A tunnel packet can claim any inner source, and masquerading gives a pod's packets the address
/// of a node. The sending node knows only the published addresses, so no other accepts them.
/// Nor does it know where another node's Service leads, so translated packets are denied too.
fn vxlan() -> [Object; 2] {
    let (mut input, mut forward) = (vec![vec![TRANSLATED, deny(Direction::Ingress)]], Vec::new());
    for ip in Family::ALL {
        let is_node = |field| InSet(vec![field], format!("nodes-{ip}"));
        let (from_node, to_node) = (is_node(Field::Source(ip)), is_node(Field::Destination(ip)));
        let between_nodes = vec![Statement::family(ip), from_node, to_node.clone(), ACCEPT];
        input.push(between_nodes.clone());
        forward.push(vec![
            Statement::family(ip),
            to_node.clone(),
            TRANSLATED,
            deny(Direction::Egress),
        ]);
        forward.push(between_nodes);
        forward.push(vec![
            Statement::family(ip),
            to_node,
            deny(Direction::Egress),
        ]);
    }
    input.push(vec![deny(Direction::Ingress)]);
    [
        Object::chain(1, "vxlan-input", input),
        Object::chain(1, "vxlan-forward", forward),
    ]
}

/// The first rules of a base chain: they filter VXLAN and accept known connections.
fn preamble(settings: &Settings, vxlan_chain: &str) -> Vec<Rule> {
    if !settings.filters_vxlan {
        return vec![accept_known()];
    }
    let vxlan = |condition| {
        vec![
            Statement::protocol(Protocol::Udp),
            Is(Field::DestinationPort, VXLAN_PORT.into()),
            condition,
            Statement::jump(vxlan_chain),
        ]
    };
    vec![
        // The machine may have other VXLAN networks on the same port.
        vxlan(Is(Field::VxlanId, VXLAN_ID)),
        accept_known(),
        // Pods are denied any ID: with `UDP_SEGMENT`, rules see only the first of many datagrams.
        vxlan(InSet(vec![Field::InputLinkName], "links".into())),
        vxlan(LinkIs(Field::InputLinkName, TUNNEL_LINKS.into())),
        vxlan(TRANSLATED),
    ]
}

fn egress(settings: &Settings) -> [Object; 3] {
    let mut input = preamble(settings, "vxlan-input");
    let mut forward = preamble(settings, "vxlan-forward");
    input.extend([
        // The node has addresses in the pod range too.
        vec![Is(Field::InputLink, LOOPBACK), ACCEPT],
        vec![
            Statement::family(Family::V6),
            Is(Field::Protocol, ICMPV6),
            Between(
                Field::IcmpType,
                NEIGHBOUR_SOLICITATION,
                NEIGHBOUR_ADVERTISEMENT,
            ),
            ACCEPT,
        ],
        vec![Statement::goto("from-pod")],
    ]);
    forward.push(vec![Statement::goto("from-pod")]);
    let mut rules = vec![vec![VerdictByMap(
        vec![Field::InputLinkName],
        "egress-links".into(),
    )]];
    rules.extend(deny_unknown(settings, Field::Source, Direction::Egress));
    [
        Object::chain(2, "from-pod", rules),
        Hook::Input.filter(EGRESS_PRIORITY, input),
        Hook::Forward.filter(EGRESS_PRIORITY, forward),
    ]
}

fn ingress(settings: &Settings) -> Object {
    let dispatch = |ip| {
        vec![
            Statement::family(ip),
            VerdictByMap(vec![Field::Destination(ip)], format!("ingress-{ip}")),
        ]
    };
    let mut rules = vec![accept_known()];
    rules.extend(Family::ALL.map(dispatch));
    rules.extend(deny_unknown(
        settings,
        Field::Destination,
        Direction::Ingress,
    ));
    Hook::Forward
        .filter(INGRESS_PRIORITY, rules)
        .named("forward-ingress")
}
