//! Finds the pods, nodes and Services behind names and addresses.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, Result, bail, ensure};
use client::path::escape;
use network_policy::{Endpoint, Protocol};

use super::backends::{self, Entry, Frontend};
use super::facts::{Destination, End, Owner};
use super::reader::Reader;
use super::target::{Port, Query, Target};
use crate::enforcement;
use crate::explain::facts::{Object, items, text};
use crate::explain::related::label_selector;
use crate::explain::services::is_node_dns;

/// Each endpoint may take requests for its pod and its node.
const ENDPOINTS_MAX: usize = 200;

pub(super) async fn end(reader: &mut Reader, target: &Target) -> Result<End> {
    let owner = match target {
        Target::Address(address) => return locate(reader, *address).await,
        Target::Service { .. } => bail!("a Service opens no connections: name one of its pods"),
        Target::Node(name) => Owner::Node(Box::new(reader.node(name).await?)),
        Target::Pod { namespace, name } => {
            let pod = reader.get("pods", Some(namespace), name).await?;
            ensure!(
                !text(&pod.status()["podIP"]).is_empty(),
                "pod {target} has no address; see `trireme explain pod {name} -n {namespace}`"
            );
            match pod.spec()["hostNetwork"] == true {
                true => Owner::Node(Box::new(reader.node(text(&pod.spec()["nodeName"])).await?)),
                false => {
                    pod_owner(&pod)?.with_context(|| format!("pod {target} has terminated"))?
                }
            }
        }
    };
    Ok(End {
        owner,
        address: None,
    })
}

/// The receivers of the connection, after the translation by a Service or a host port.
pub(super) async fn destinations(
    reader: &mut Reader,
    source: &End,
    query: &Query,
) -> Result<Vec<Destination>> {
    if let Target::Service { namespace, name } = &query.to {
        let service = reader.get("services", Some(namespace), name).await?;
        let is_exposed = matches!(text(&service.spec()["type"]), "NodePort" | "LoadBalancer");
        let entry = if is_exposed && source.node().is_none() {
            Entry::External
        } else {
            Entry::ClusterIp
        };
        return behind_service(reader, source, query, &service, entry, source.node()).await;
    }
    let end = end(reader, &query.to).await?;
    if end.endpoint().is_none() && !matches!(query.to, Target::Pod { .. }) {
        let services = reader.search("services", None, "").await;
        let found = services
            .iter()
            .find_map(|service| Some((service, backends::entry(service, &end, query)?)));
        if let Some((service, entry)) = found {
            if entry == Entry::NodePort {
                note_remote_translation(reader, source, &end);
            }
            let via = source.node().or(end.node());
            return behind_service(reader, source, query, service, entry, via).await;
        }
        if let Some(destination) = behind_host_port(reader, &end, query).await? {
            note_remote_translation(reader, source, &end);
            return Ok(vec![destination]);
        }
    }
    let (protocol, port) = match &query.port {
        Port::Number(number) => (query.protocol.unwrap_or(Protocol::Tcp), *number),
        Port::Name(name) => {
            let mut ports = end.endpoint().into_iter().flat_map(|pod| &pod.ports);
            let found = ports.find(|(port, _)| {
                port.name == *name && query.protocol.is_none_or(|one| one == port.protocol)
            });
            let (port, number) = found.with_context(|| {
                format!("{} has no port named {name:?} on the pod network", query.to)
            })?;
            (port.protocol, *number)
        }
    };
    Ok(vec![Destination {
        end,
        protocol,
        port,
        is_masqueraded: false,
    }])
}

fn note_remote_translation(reader: &mut Reader, source: &End, node: &End) {
    if source.node().is_some() && source.node() != node.node() {
        reader.caveat(format!(
            "{node} translates this port, so egress policies see that node as the destination, and ingress policies see a node as the source"
        ));
    }
}

/// `via` is the node that translates the connection, if it is known.
async fn behind_service(
    reader: &mut Reader,
    source: &End,
    query: &Query,
    service: &Object,
    entry: Entry,
    via: Option<&str>,
) -> Result<Vec<Destination>> {
    let frontend = backends::frontend(service, entry, query)?;
    let dialed = match query.to {
        Target::Address(address) => Some(address),
        _ => None,
    };
    let (protocol, is_masqueraded) = (
        frontend.protocol,
        backends::is_masqueraded(service, entry, source),
    );
    if is_node_dns(service) {
        let owner = Owner::Dns(Endpoint::dns(enforcement::addresses(
            &service.spec()["clusterIPs"],
        )));
        return Ok(vec![Destination {
            end: End {
                owner,
                address: dialed,
            },
            protocol,
            port: frontend.number,
            is_masqueraded,
        }]);
    }
    let only_on = via.filter(|_| backends::is_node_local(service, entry, source));
    let endpoints = ready_endpoints(reader, service, &frontend, only_on, dialed).await;
    let selected = match label_selector(service) {
        Some(selector) => pod_owners(
            &reader
                .search("pods", service.namespace(), &by_label(&selector))
                .await,
        )?,
        None => Vec::new(),
    };
    let mut destinations = Vec::new();
    for endpoint in endpoints.into_iter().take(ENDPOINTS_MAX) {
        let end = match with_address(&selected, endpoint.ip()) {
            Some(end) => end,
            None => locate(reader, endpoint.ip()).await?,
        };
        // The translating node applies its own pods' policies before it masquerades.
        let is_masqueraded = is_masqueraded && end.node() != via;
        destinations.push(Destination {
            end,
            protocol,
            port: endpoint.port(),
            is_masqueraded,
        });
    }
    Ok(destinations)
}

/// The endpoints in the family of the dialed address. None or too many become a caveat.
async fn ready_endpoints(
    reader: &mut Reader,
    service: &Object,
    frontend: &Frontend,
    only_on: Option<&str>,
    dialed: Option<IpAddr>,
) -> BTreeSet<SocketAddr> {
    let (name, namespace) = (service.name(), service.namespace());
    let of_service = by_label(&format!("kubernetes.io/service-name={name}"));
    let slices = reader
        .search("endpointslices.discovery.k8s.io", namespace, &of_service)
        .await;
    let mut endpoints = backends::endpoints(&slices, frontend, only_on);
    endpoints.retain(|one| dialed.is_none_or(|dialed| dialed.is_ipv4() == one.is_ipv4()));
    match (endpoints.len(), only_on) {
        (0, Some(node)) => reader.caveat(format!(
            "found no ready endpoint on node {node}, and Service {name} has the traffic policy Local"
        )),
        (0, None) => reader.caveat(format!(
            "found no ready endpoint for it; see `trireme explain service {name} -n {}`",
            namespace.unwrap_or_default()
        )),
        (1..=ENDPOINTS_MAX, _) => {}
        (all, _) => reader.caveat(format!(
            "only {ENDPOINTS_MAX} of the Service's {all} endpoints were evaluated"
        )),
    }
    endpoints
}

async fn behind_host_port(
    reader: &mut Reader,
    node: &End,
    query: &Query,
) -> Result<Option<Destination>> {
    let (Some(name), Port::Number(number)) = (node.node(), &query.port) else {
        return Ok(None);
    };
    let protocol = query.protocol.unwrap_or(Protocol::Tcp);
    for pod in reader
        .search("pods", None, &by_field("spec.nodeName", name))
        .await
        .iter()
    {
        let mut ports = items(&pod.spec()["containers"])
            .iter()
            .flat_map(|container| items(&container["ports"]));
        let mapping = ports.find(|port| {
            port["hostPort"] == *number
                && Protocol::parse(text(&port["protocol"])) == Some(protocol)
        });
        if let Some(port) = mapping.and_then(|port| backends::port_number(&port["containerPort"]))
            && let Some(owner) = pod_owner(pod)?
        {
            return Ok(Some(Destination {
                end: End {
                    owner,
                    address: None,
                },
                protocol,
                port,
                is_masqueraded: false,
            }));
        }
    }
    Ok(None)
}

/// The owner of an address.
async fn locate(reader: &mut Reader, address: IpAddr) -> Result<End> {
    let pods = reader
        .search(
            "pods",
            None,
            &by_field("status.podIP", &address.to_string()),
        )
        .await;
    if let Some(end) = with_address(&pod_owners(&pods)?, address) {
        return Ok(end);
    }
    let nodes = reader.nodes().await?;
    if let Some(node) = nodes
        .iter()
        .find(|node| enforcement::has_address(node, address))
    {
        return Ok(End {
            owner: Owner::Node(Box::new(node.clone())),
            address: Some(address),
        });
    }
    // The field selector knows only a pod's first address.
    if let Some(node) = nodes
        .iter()
        .find(|node| enforcement::is_in_pod_range(node, address))
    {
        let pods = reader
            .search("pods", None, &by_field("spec.nodeName", node.name()))
            .await;
        if let Some(end) = with_address(&pod_owners(&pods)?, address) {
            return Ok(end);
        }
        reader.caveat(format!(
            "{address} is in the pod range of node {}, but no pod has it",
            node.name()
        ));
    }
    Ok(End {
        owner: Owner::External,
        address: Some(address),
    })
}

fn by_label(selector: &str) -> String {
    format!("&labelSelector={}", escape(selector))
}

fn by_field(field: &str, value: &str) -> String {
    format!("&fieldSelector={field}%3D{}", escape(value))
}

fn pod_owner(object: &Object) -> Result<Option<Owner>> {
    let pod = Endpoint::from_pod(&enforcement::document(&object.value)?);
    Ok(pod.map(|pod| Owner::Pod {
        pod,
        node: text(&object.spec()["nodeName"]).into(),
    }))
}

fn pod_owners(pods: &[Object]) -> Result<Vec<Owner>> {
    pods.iter()
        .filter_map(|pod| pod_owner(pod).transpose())
        .collect()
}

fn with_address(owners: &[Owner], address: IpAddr) -> Option<End> {
    let owner = owners.iter().find(
        |owner| matches!(owner, Owner::Pod { pod, .. } if pod.addresses.contains(&address)),
    )?;
    Some(End {
        owner: owner.clone(),
        address: Some(address),
    })
}
