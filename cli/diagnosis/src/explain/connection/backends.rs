//! A Service's translation of a connection. No IO.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use anyhow::{Result, bail};
use api::values::ip;
use network_policy::Protocol;
use serde_json::Value;

use super::facts::{End, Owner};
use super::target::{Port, Query};
use crate::enforcement::addresses;
use crate::explain::facts::{Object, items, text};

/// The way into a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entry {
    ClusterIp,
    NodePort,
    /// An external IP or a load balancer's address.
    External,
}

/// The port that the client dials.
pub(super) struct Frontend {
    pub(super) protocol: Protocol,
    pub(super) number: u16,
    /// Its name in EndpointSlices; `None` if the number is not translated.
    name: Option<String>,
}

/// How a connection to an address or a node enters a Service, if it does.
pub(super) fn entry(service: &Object, end: &End, query: &Query) -> Option<Entry> {
    let mut external = addresses(&service.spec()["externalIPs"]);
    let balancers = items(&service.status()["loadBalancer"]["ingress"]).iter();
    // Nodes do not translate the address of a balancer that is a proxy.
    let balancers = balancers.filter(|one| one["ipMode"] != "Proxy");
    external.extend(balancers.filter_map(|one| ip::parse(text(&one["ip"]))));
    let dialed = end.addresses(false);
    let serves = |entry| frontend(service, entry, query).is_ok();
    if addresses(&service.spec()["clusterIPs"])
        .iter()
        .any(|one| dialed.contains(one))
    {
        Some(Entry::ClusterIp)
    } else if external.iter().any(|one| dialed.contains(one)) && serves(Entry::External) {
        Some(Entry::External)
    } else {
        (end.node().is_some() && serves(Entry::NodePort)).then_some(Entry::NodePort)
    }
}

pub(super) fn frontend(service: &Object, entry: Entry, query: &Query) -> Result<Frontend> {
    let (name, spec) = (service.name(), service.spec());
    if spec["type"] == "ExternalName" {
        bail!(
            "Service {name} is a DNS alias of {}: use an address of that name, or the Service behind it",
            spec["externalName"]
        );
    }
    if let (Port::Number(number), Entry::ClusterIp, "None") =
        (&query.port, entry, text(&spec["clusterIP"]))
    {
        return Ok(Frontend {
            protocol: query.protocol.unwrap_or(Protocol::Tcp),
            number: *number,
            name: None,
        });
    }
    let field = if entry == Entry::NodePort {
        "nodePort"
    } else {
        "port"
    };
    let matching = items(&spec["ports"]).iter().filter_map(|port| {
        let (protocol, number) = (
            Protocol::parse(text(&port["protocol"]))?,
            port_number(&port[field])?,
        );
        let is_wanted = match &query.port {
            Port::Number(wanted) => number == *wanted,
            Port::Name(wanted) => entry != Entry::NodePort && port["name"] == *wanted,
        };
        (is_wanted && query.protocol.is_none_or(|wanted| wanted == protocol)).then(|| Frontend {
            protocol,
            number,
            name: Some(text(&port["name"]).into()),
        })
    });
    if let Some(frontend) = matching.min_by_key(|one| one.protocol != Protocol::Tcp) {
        return Ok(frontend);
    }
    let ports = items(&spec["ports"])
        .iter()
        .map(|port| format!("{}/{}", port["port"], text(&port["protocol"])));
    bail!(
        "Service {name} has no such port, only: {}",
        Vec::from_iter(ports).join(", ")
    )
}

/// Whether an endpoint on another node than the translating one sees that node's address.
pub(super) fn is_masqueraded(service: &Object, entry: Entry, source: &End) -> bool {
    match entry {
        // A node without a given address is already evaluated with the one that pods see.
        _ if matches!(source.owner, Owner::Node(_)) && source.address.is_none() => false,
        Entry::ClusterIp => source.node().is_none() && service.spec()["clusterIP"] != "None",
        Entry::NodePort | Entry::External => service.spec()["externalTrafficPolicy"] != "Local",
    }
}

/// Whether the translating node uses only its own endpoints.
pub(super) fn is_node_local(service: &Object, entry: Entry, source: &End) -> bool {
    match entry {
        Entry::ClusterIp => service.spec()["internalTrafficPolicy"] == "Local",
        Entry::NodePort | Entry::External => {
            source.node().is_none() && service.spec()["externalTrafficPolicy"] == "Local"
        }
    }
}

/// The ready endpoints, or else those that terminate and still serve; with a node, only those on it.
pub(super) fn endpoints(
    slices: &[Object],
    frontend: &Frontend,
    node: Option<&str>,
) -> BTreeSet<SocketAddr> {
    let (mut ready, mut terminating) = (BTreeSet::new(), BTreeSet::new());
    for slice in slices {
        let port = match &frontend.name {
            None => Some(frontend.number),
            Some(name) => items(&slice.value["ports"])
                .iter()
                .find(|port| text(&port["name"]) == name.as_str())
                .and_then(|port| port_number(&port["port"])),
        };
        let endpoints = items(&slice.value["endpoints"]).iter();
        for endpoint in endpoints.filter(|one| node.is_none_or(|node| one["nodeName"] == node)) {
            let address = ip::parse(text(&endpoint["addresses"][0]))
                .zip(port)
                .map(SocketAddr::from);
            let conditions = &endpoint["conditions"];
            if conditions["ready"] != false {
                ready.extend(address);
            } else if conditions["serving"] != false && conditions["terminating"] == true {
                terminating.extend(address);
            }
        }
    }
    if ready.is_empty() { terminating } else { ready }
}

pub(super) fn port_number(value: &Value) -> Option<u16> {
    u16::try_from(value.as_u64()?).ok()
}
