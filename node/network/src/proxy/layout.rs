//! The nftables layout: one table per family, in which a Service is only elements of maps.
//!
//! ```text
//! map services               address . protocol . port : goto services-tcp-2
//! chain services-tcp-2       random mod 2 == 0 dnat to address . port map @services-tcp-slot-1
//!                            dnat to address . port map @services-tcp-slot-0
//! map services-tcp-slot-0    address . port : endpoint address . endpoint port
//! ```
//!
//! Chains are shared by all frontends with the same protocol and number of endpoints. Node ports
//! and the `Local` external policy have maps and chains of the same shape. Only affinity, source
//! ranges and long lists of endpoints need chains of their own. A chain's name determines its
//! rules, so chains are created and deleted but never changed.
//!
//! Everything hangs off NAT hooks, so only the first packet of a connection is looked at.

use std::hash::Hash;
use std::net::SocketAddr;

use ipnet::IpNet;
use node_base::ports::Protocol;

use super::service::{Affinity, Backend, Frontend, Kind};
use crate::network::nft::Statement::{HasAnyBit, InSet, Is, IsNot, Outside, VerdictByMap, Within};
use crate::network::nft::{
    self, Field, Hook, Object, Rule, SetKind, Statement, Table, Tuple, Value, Verdict,
};
use crate::network::{Family, MASQUERADE_MARK};

/// A shared chain has a rule and a map per endpoint; beyond this, one lookup in a chain of the
/// Service's own is cheaper.
pub(super) const MAX_SHARED_SLOTS: usize = 32;

const MARK: Statement = Statement::SetMarkBits(MASQUERADE_MARK);

pub(super) fn table(family: Family) -> Table<'static> {
    Table {
        family: Some(family),
        name: "trireme-proxy",
    }
}

/// The address ranges in the fixed rules of one family.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Ranges {
    /// Sources that are pods; empty if unknown.
    pub(super) pods: Vec<IpNet>,
    /// The Service ranges that overlap no network of the machine.
    pub(super) services: Vec<IpNet>,
    /// The destinations of node ports; empty for all.
    pub(super) node_ports: Vec<IpNet>,
}

/// A verdict map with its endpoint maps and chains.
#[derive(Clone, Copy)]
struct Lookup {
    is_node_port: bool,
    /// For external clients under `externalTrafficPolicy: Local`, whose address is preserved.
    is_local: bool,
}

impl Lookup {
    fn name(self) -> &'static str {
        match (self.is_node_port, self.is_local) {
            (false, false) => "services",
            (false, true) => "local-services",
            (true, false) => "node-ports",
            (true, true) => "local-node-ports",
        }
    }
}

/// The contents of a table without Services.
pub(super) fn base(ip: Family, ranges: &Ranges) -> Vec<Object> {
    let (source, destination) = (Field::Source(ip), Field::Destination(ip));
    let port = || vec![Field::Protocol, Field::DestinationPort];
    let frontend = || [vec![destination], port()].concat();
    let pods = Some(ranges.pods.clone()).filter(|pods| !pods.is_empty());
    let not_pod = pods.map(|pods| Outside(source, pods));
    let if_external = |then| {
        let rest = [IsNot(Field::SourceType, Field::LOCAL), then];
        Rule::from_iter(not_pod.clone().into_iter().chain(rest))
    };
    let refuse = vec![
        vec![
            Statement::protocol(Protocol::Tcp),
            Statement::RejectWithReset,
        ],
        vec![Statement::RejectAsUnreachable(ip)],
    ];
    let node_ports = vec![
        if_external(VerdictByMap(port(), "local-node-ports".into())),
        vec![VerdictByMap(port(), "node-ports".into())],
    ];
    let mut services = vec![
        vec![VerdictByMap(frontend(), "source-ranges".into())],
        if_external(VerdictByMap(frontend(), "local-services".into())),
        vec![VerdictByMap(frontend(), "services".into())],
    ];
    services.extend(refusals(ip, ranges));
    let mut to_node = vec![
        Outside(destination, vec![ip.loopback()]),
        Is(Field::DestinationType, Field::LOCAL),
    ];
    if !ranges.node_ports.is_empty() {
        to_node.push(Within(destination, ranges.node_ports.clone()));
    }
    to_node.push(Statement::goto("node-ports"));
    services.push(to_node);
    let postrouting = vec![
        vec![
            HasAnyBit(Field::ConnectionStatus, Field::DNAT),
            InSet(vec![source, destination], "hairpins".into()),
            MARK,
        ],
        // The mark is cleared, or the VXLAN packet around this one would inherit it.
        vec![
            HasAnyBit(Field::Mark, MASQUERADE_MARK),
            Statement::FlipMarkBits(MASQUERADE_MARK),
            Statement::Masquerade,
        ],
    ];
    let needs_mark = not_pod.unwrap_or(Is(Field::SourceType, Field::LOCAL));
    vec![
        Object::set("services", frontend(), SetKind::Verdicts),
        Object::set("local-services", frontend(), SetKind::Verdicts),
        Object::set("node-ports", port(), SetKind::Verdicts),
        Object::set("local-node-ports", port(), SetKind::Verdicts),
        Object::set("source-ranges", frontend(), SetKind::Verdicts),
        Object::set("cluster-ips", vec![destination], SetKind::Plain),
        Object::set("hairpins", vec![source, destination], SetKind::Plain),
        Object::chain(0, "refuse", refuse),
        Object::chain(0, "mark-unless-pod", vec![vec![needs_mark, MARK]]),
        Object::chain(0, "node-ports", node_ports),
        Object::chain(1, "services", services),
        Hook::Prerouting.nat(-100, vec![vec![Statement::goto("services")]]),
        Hook::Output.nat(-100, vec![vec![Statement::goto("services")]]),
        Hook::Postrouting.nat(100, postrouting),
    ]
}

/// The rules for connections into a Service range that match no frontend.
///
/// They outlast the agent, and the machine may join or route to a network in the range at any
/// time. So only pods are refused an address that no Service has.
fn refusals(ip: Family, ranges: &Ranges) -> Vec<Rule> {
    if ranges.services.is_empty() {
        return Vec::new();
    }
    let in_range = Within(Field::Destination(ip), ranges.services.clone());
    let mut rules = vec![vec![
        in_range.clone(),
        InSet(vec![Field::Destination(ip)], "cluster-ips".into()),
        IsNot(Field::DestinationType, Field::LOCAL),
        Statement::goto("refuse"),
    ]];
    if !ranges.pods.is_empty() {
        let from_pod = Within(Field::Source(ip), ranges.pods.clone());
        rules.push(vec![from_pod, in_range, Statement::goto("refuse")]);
    }
    rules
}

/// Everything that a frontend adds to its family's table.
pub(super) fn objects(frontend: Frontend, backend: &Backend) -> Vec<Object> {
    let mut builder = Builder {
        ip: Family::of(frontend.address),
        frontend,
        backend,
        objects: Vec::new(),
    };
    builder.build();
    builder.objects
}

/// Whether several frontends can need the object. The elements of maps belong to one.
pub(super) fn is_shared(object: &Object) -> bool {
    !matches!(object, Object::Element(element) if element.value.is_some())
}

/// The frontend's key in the verdict maps.
pub(super) fn key(frontend: Frontend) -> Tuple {
    let Frontend { protocol, port, .. } = frontend;
    address(frontend).protocol(protocol).port(port)
}

/// The start of the frontend's keys, which is empty for a node port.
fn address(frontend: Frontend) -> Tuple {
    match frontend.is_node_port() {
        true => Tuple::default(),
        false => frontend.address.into(),
    }
}

/// A part of a name that stands for a value.
fn digest(value: impl Hash) -> String {
    format!("{:016x}", nft::digest(value))
}

struct Builder<'a> {
    ip: Family,
    frontend: Frontend,
    backend: &'a Backend,
    objects: Vec<Object>,
}

impl Builder<'_> {
    fn build(&mut self) {
        let (backend, is_node_port) = (self.backend, self.frontend.is_node_port());
        let lookup = |is_local| Lookup {
            is_node_port,
            is_local,
        };
        match backend.kind {
            Kind::ClusterDns => return self.verdict(lookup(false).name(), Verdict::Accept),
            Kind::ClusterIp => self.element("cluster-ips", address(self.frontend), None),
            _ => {}
        }
        self.dispatch(lookup(false), &backend.endpoints);
        if let Some(local) = &backend.local {
            self.dispatch(lookup(true), local);
        }
        if let Some(ranges) = &backend.source_ranges {
            let rule = match ranges.to_vec() {
                ranges if ranges.is_empty() => vec![Statement::DROP],
                ranges => vec![Outside(Field::Source(self.ip), ranges), Statement::DROP],
            };
            let chain = self.chain(0, format!("sources-{}", digest(ranges)), vec![rule]);
            self.verdict("source-ranges", Verdict::Jump(chain));
        }
        for address in backend.hairpins.iter() {
            self.element("hairpins", Tuple::from(*address).address(*address), None);
        }
    }

    fn dispatch(&mut self, lookup: Lookup, endpoints: &[SocketAddr]) {
        if endpoints.is_empty() {
            let verdict = match self.backend.has_endpoints {
                true => Verdict::Drop,
                false => Verdict::Goto("refuse".into()),
            };
            return self.verdict(lookup.name(), verdict);
        }
        let mut chain = match self.backend.affinity {
            Some(affinity) => self.sticky_chain(affinity, lookup, endpoints),
            None if endpoints.len() > MAX_SHARED_SLOTS => self.own_chain(lookup, endpoints),
            None => self.shared_chain(lookup, endpoints),
        };
        // Under the `Cluster` external policy even a pod is masqueraded: it may be on another node.
        if self.backend.kind != Kind::ClusterIp && self.backend.local.is_none() {
            let rules = vec![vec![MARK, Statement::goto(&chain)]];
            chain = self.chain(2, format!("external-{chain}"), rules);
        }
        self.verdict(lookup.name(), Verdict::Goto(chain));
    }

    /// The first rules of a chain that selects an endpoint.
    fn preamble(lookup: Lookup) -> Vec<Rule> {
        Vec::from_iter((!lookup.is_local).then(|| vec![Statement::jump("mark-unless-pod")]))
    }

    /// A packet that is in this chain during a commit may find a slot empty. It then takes a lower
    /// one, or is dropped and sent again: it never starts a connection without translation.
    fn shared_chain(&mut self, lookup: Lookup, endpoints: &[SocketAddr]) -> String {
        let (ip, Frontend { protocol, port, .. }) = (self.ip, self.frontend);
        let prefix = format!("{}-{protocol}", lookup.name());
        let mut fields = Vec::from_iter((!lookup.is_node_port).then_some(Field::Destination(ip)));
        fields.push(Field::DestinationPort);
        let mut rules = Self::preamble(lookup);
        for (slot, endpoint) in endpoints.iter().enumerate().rev() {
            let map = format!("{prefix}-slot-{slot}");
            (self.objects).push(Object::set(&map, fields.clone(), SetKind::Endpoints(ip)));
            let key = address(self.frontend).port(port);
            self.element(&map, key, Some((*endpoint).into()));
            let mut rule =
                Rule::from_iter((slot > 0).then_some(Is(Field::Random(slot as u32 + 1), 0)));
            rule.push(Statement::protocol(protocol));
            rule.push(Statement::DnatByMap(ip, fields.clone(), map));
            rules.push(rule);
        }
        rules.push(vec![Statement::DROP]);
        self.chain(1, format!("{prefix}-{}", endpoints.len()), rules)
    }

    fn own_chain(&mut self, lookup: Lookup, endpoints: &[SocketAddr]) -> String {
        let mut rules = Self::preamble(lookup);
        rules.push(vec![
            Statement::protocol(self.frontend.protocol),
            Statement::DnatAtRandom(self.ip, endpoints.to_vec()),
        ]);
        rules.push(vec![Statement::DROP]);
        self.chain(1, format!("endpoints-{}", digest(&rules)), rules)
    }

    /// Each endpoint remembers its recent clients in a set, which lives as long as the endpoint.
    fn sticky_chain(
        &mut self,
        affinity: Affinity,
        lookup: Lookup,
        endpoints: &[SocketAddr],
    ) -> String {
        let (client, protocol) = (Field::Source(self.ip), self.frontend.protocol);
        let seconds = affinity.seconds;
        let mut rules = Self::preamble(lookup);
        let mut choices = Vec::new();
        for endpoint in endpoints {
            let name = format!("endpoint-{}", digest((affinity, endpoint)));
            (self.objects).push(Object::set(
                &name,
                vec![client],
                SetKind::Recent { seconds },
            ));
            // Two rules, so that a full set does not keep the connection from its endpoint.
            let remember = vec![Statement::Remember(client, name.clone())];
            let translate = vec![Statement::protocol(protocol), Statement::Dnat(*endpoint)];
            rules.push(vec![
                InSet(vec![client], name.clone()),
                Statement::goto(&name),
            ]);
            choices.push(Verdict::Goto(self.chain(
                0,
                name,
                vec![remember, translate],
            )));
        }
        rules.push(vec![Statement::VerdictAtRandom(choices)]);
        self.chain(1, format!("affinity-{}", digest(&rules)), rules)
    }

    fn chain(&mut self, level: u8, name: String, rules: Vec<Rule>) -> String {
        self.objects.push(Object::chain(level, &name, rules));
        name
    }

    fn element(&mut self, set: &str, key: Tuple, value: Option<Value>) {
        self.objects.push(Object::element(set, key, value));
    }

    fn verdict(&mut self, map: &str, verdict: Verdict) {
        self.element(map, key(self.frontend), Some(Value::Verdict(verdict)));
    }
}
