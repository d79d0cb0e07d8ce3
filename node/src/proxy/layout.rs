//! The nftables layout: one table per family, in which a Service is only elements of maps.
//!
//! ```text
//! map services            address . protocol . port : goto services-tcp-3
//! chain services-tcp-3    dnat to address . port . random mod 3 map @services-tcp
//! map services-tcp        address . port . slot : endpoint address . endpoint port
//! ```
//!
//! Chains are shared by all frontends with the same protocol and number of endpoints. Node ports
//! and the `Local` external policy have maps and chains of the same shape. Only affinity and source
//! ranges need chains of their own. A chain's name determines its rules, so chains are created and
//! deleted but never changed.
//!
//! Everything hangs off NAT hooks, so only the first packet of a connection is looked at.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;

use ipnet::IpNet;

use super::service::{Affinity, Backend, Frontend, Kind};
use crate::network::nft::{Table, list};
use crate::network::views::Protocol;
use crate::network::{Family, MASQUERADE_MARK};

pub(super) fn table(family: Family) -> Table {
    Table {
        family: Some(family),
        name: "trireme-proxy",
        sentinel: "services",
    }
}

/// The address ranges in the fixed rules of one family.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Ranges {
    /// Sources that are pods; empty if unknown.
    pub(super) pods: Vec<IpNet>,
    pub(super) services: Vec<IpNet>,
}

/// Something in a table that a frontend needs. An object refers only to those that sort before it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Object {
    Set {
        name: String,
        definition: String,
    },
    Chain {
        /// A chain jumps only to lower levels.
        level: u8,
        name: String,
        rules: Vec<String>,
    },
    /// An endpoint in a numbered slot of a frontend.
    Slot(Element),
    /// A frontend's entry in a verdict map.
    Verdict(Element),
    Hairpin(Element),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Element {
    pub(super) set: String,
    pub(super) key: String,
    pub(super) value: Option<String>,
}

/// A verdict map with its endpoint maps and chains.
#[derive(Clone, Copy, Hash)]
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

    /// The packet fields that select an endpoint among `count`.
    fn slot_selector(self, ip: Family, protocol: Protocol, count: usize) -> String {
        let port = format!("{protocol} dport . numgen random mod {count}");
        match self.is_node_port {
            true => port,
            false => format!("{ip} daddr . {port}"),
        }
    }
}

fn mark() -> String {
    format!("meta mark set meta mark | {MASQUERADE_MARK:#x}")
}

/// The body of a table without Services.
pub(super) fn base(ip: Family, ranges: &Ranges) -> String {
    let address = ip.address_type();
    let mut maps = String::new();
    for (is_node_port, is_local) in [(false, false), (false, true), (true, false), (true, true)] {
        let lookup = Lookup {
            is_node_port,
            is_local,
        };
        let name = lookup.name();
        let key = match is_node_port {
            true => "inet_proto . inet_service".into(),
            false => format!("{address} . inet_proto . inet_service"),
        };
        maps += &format!("map {name} {{ type {key} : verdict; }}\n");
        // One map per protocol: nft 1.0.6 cannot add a rule for an existing map of `th dport`.
        for protocol in Protocol::ALL {
            let key = lookup.slot_selector(ip, protocol, 1);
            let value = format!("{ip} daddr . {protocol} dport");
            maps += &format!("map {name}-{protocol} {{ typeof {key} : {value}; }}\n");
        }
    }
    let (not_pod, external) = match list(&ranges.pods) {
        pods if pods.is_empty() => ("fib saddr type local".into(), String::new()),
        pods => {
            let not_pod = format!("{ip} saddr != {{ {pods} }}");
            (not_pod.clone(), not_pod)
        }
    };
    let external = format!("{external} fib saddr type != local");
    let unknown_service = match list(&ranges.services) {
        services if services.is_empty() => String::new(),
        services => format!("{ip} daddr {{ {services} }} goto refuse"),
    };
    let loopback = match ip {
        Family::V4 => "127.0.0.0/8",
        Family::V6 => "::1",
    };
    let (port, mark) = ("meta l4proto . th dport", mark());
    // The mark is cleared before masquerading, or the VXLAN packet around this one would inherit it.
    format!(
        "{maps}
        map source-ranges {{ type {address} . inet_proto . inet_service : verdict; }}
        set hairpins {{ type {address} . {address}; }}
        chain refuse {{
            meta l4proto tcp reject with tcp reset
            reject
        }}
        chain mark-unless-pod {{
            {not_pod} {mark}
        }}
        chain node-ports {{
            {external} {port} vmap @local-node-ports
            {port} vmap @node-ports
        }}
        chain services {{
            {ip} daddr . {port} vmap @source-ranges
            {external} {ip} daddr . {port} vmap @local-services
            {ip} daddr . {port} vmap @services
            {unknown_service}
            {ip} daddr != {loopback} fib daddr type local goto node-ports
        }}
        chain prerouting {{
            type nat hook prerouting priority -100
            goto services
        }}
        chain output {{
            type nat hook output priority -100
            goto services
        }}
        chain postrouting {{
            type nat hook postrouting priority 100
            ct status dnat {ip} saddr . {ip} daddr @hairpins {mark}
            meta mark & {MASQUERADE_MARK:#x} != 0 meta mark set meta mark ^ {MASQUERADE_MARK:#x} \
                masquerade fully-random
        }}\n"
    )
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

/// A part of a name that stands for a value.
fn digest(value: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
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
        if backend.kind == Kind::ClusterDns {
            return self.verdict(lookup(false).name(), "accept".into());
        }
        self.dispatch(lookup(false), &backend.endpoints);
        if let Some(local) = &backend.local {
            self.dispatch(lookup(true), local);
        }
        if let Some(ranges) = &backend.source_ranges {
            let rule = match list(ranges.iter()) {
                ranges if ranges.is_empty() => "drop".into(),
                ranges => format!("{} saddr != {{ {ranges} }} drop", self.ip),
            };
            let chain = self.chain(0, format!("sources-{}", digest(ranges)), vec![rule]);
            self.verdict("source-ranges", format!("jump {chain}"));
        }
        self.objects.extend(backend.hairpins.iter().map(|address| {
            Object::Hairpin(Element {
                set: "hairpins".into(),
                key: format!("{address} . {address}"),
                value: None,
            })
        }));
    }

    fn dispatch(&mut self, lookup: Lookup, endpoints: &[SocketAddr]) {
        if endpoints.is_empty() {
            let has_endpoints = self.backend.has_endpoints;
            let verdict = if has_endpoints { "drop" } else { "goto refuse" };
            return self.verdict(lookup.name(), verdict.into());
        }
        let mut chain = match self.backend.affinity {
            Some(affinity) => self.sticky_chain(affinity, lookup, endpoints),
            None => self.random_chain(lookup, endpoints),
        };
        // Under the `Cluster` external policy even a pod is masqueraded: it may be on another node.
        if self.backend.kind != Kind::ClusterIp && self.backend.local.is_none() {
            let rules = vec![format!("{} goto {chain}", mark())];
            chain = self.chain(2, format!("external-{chain}"), rules);
        }
        self.verdict(lookup.name(), format!("goto {chain}"));
    }

    /// The first rules of a chain that selects an endpoint.
    fn preamble(lookup: Lookup) -> Vec<String> {
        Vec::from_iter((!lookup.is_local).then(|| "jump mark-unless-pod".into()))
    }

    fn random_chain(&mut self, lookup: Lookup, endpoints: &[SocketAddr]) -> String {
        let Frontend {
            address,
            protocol,
            port,
        } = self.frontend;
        let (ip, count) = (self.ip, endpoints.len());
        let map = format!("{}-{protocol}", lookup.name());
        for (slot, endpoint) in endpoints.iter().enumerate() {
            self.objects.push(Object::Slot(Element {
                set: map.clone(),
                key: match lookup.is_node_port {
                    true => format!("{port} . {slot}"),
                    false => format!("{address} . {port} . {slot}"),
                },
                value: Some(format!("{} . {}", endpoint.ip(), endpoint.port())),
            }));
        }
        let selector = lookup.slot_selector(ip, protocol, count);
        let mut rules = Self::preamble(lookup);
        rules.push(format!("dnat {ip} to {selector} map @{map}"));
        self.chain(1, format!("{map}-{count}"), rules)
    }

    /// Each endpoint remembers its recent clients in a set, which lives as long as the endpoint.
    fn sticky_chain(
        &mut self,
        affinity: Affinity,
        lookup: Lookup,
        endpoints: &[SocketAddr],
    ) -> String {
        let (ip, protocol, seconds) = (self.ip, self.frontend.protocol, affinity.seconds);
        let mut rules = Self::preamble(lookup);
        let mut slots = Vec::new();
        for (slot, endpoint) in endpoints.iter().enumerate() {
            let name = format!("endpoint-{}", digest((affinity, endpoint)));
            let address = ip.address_type();
            self.objects.push(Object::Set {
                name: name.clone(),
                definition: format!("type {address}; flags dynamic, timeout; timeout {seconds}s;"),
            });
            // Two rules, so that a full set does not keep the connection from its endpoint.
            let remember = format!("update @{name} {{ {ip} saddr }}");
            let translate = format!("meta l4proto {protocol} dnat to {endpoint}");
            rules.push(format!("{ip} saddr @{name} goto {name}"));
            slots.push(format!("{slot} : goto {name}"));
            self.chain(0, name, vec![remember, translate]);
        }
        let (count, slots) = (endpoints.len(), list(slots));
        rules.push(format!("numgen random mod {count} vmap {{ {slots} }}"));
        self.chain(1, format!("affinity-{}", digest(&rules)), rules)
    }

    fn chain(&mut self, level: u8, name: String, rules: Vec<String>) -> String {
        self.objects.push(Object::Chain {
            level,
            name: name.clone(),
            rules,
        });
        name
    }

    fn verdict(&mut self, map: &str, verdict: String) {
        let Frontend {
            address,
            protocol,
            port,
        } = self.frontend;
        // By number, since names depend on /etc/protocols.
        let protocol = match protocol {
            Protocol::Tcp => 6,
            Protocol::Udp => 17,
            Protocol::Sctp => 132,
        };
        self.objects.push(Object::Verdict(Element {
            set: map.into(),
            key: match self.frontend.is_node_port() {
                true => format!("{protocol} . {port}"),
                false => format!("{address} . {protocol} . {port}"),
            },
            value: Some(verdict),
        }));
    }
}
