//! Translates one Service into frontends and the endpoints behind them, as one node sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use client::announcement::FORWARDS_FOR;
use client::{Key, View};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use node_base::ports::{Protocol, port_number};

use super::endpoints::{Candidates, Choice, Endpoints, Locality, avoid_unreachable, candidates};
use crate::network::Family;
use crate::network::views::{HEADLESS_LABEL, SliceView, cluster_ips, parsed};

const PROXY_NAME_LABEL: &str = "service.kubernetes.io/service-proxy-name";
const DEFAULT_AFFINITY_SECONDS: i32 = 10_800;
const MAX_AFFINITY_SECONDS: i32 = 86_400;

/// Addresses, ports and endpoints multiply. These limits keep one Service from exhausting the
/// node's memory or stalling the updates of all others.
const MAX_FRONTENDS: usize = 20_000;
const MAX_SLOTS: usize = 100_000;
/// With affinity, every endpoint needs a chain and a set.
const MAX_AFFINITY_SLOTS: usize = 2_000;
const MAX_SOURCE_RANGES: usize = 5_000;

/// Where clients connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Frontend {
    /// Unspecified for a node port.
    pub(super) address: IpAddr,
    pub(super) protocol: Protocol,
    pub(super) port: u16,
}

impl Frontend {
    pub(super) fn is_node_port(&self) -> bool {
        self.address.is_unspecified()
    }
}

/// The kinds of frontend, in the order in which they win a conflict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// Served by the agent itself, without translation.
    ClusterDns,
    ClusterIp,
    NodePort,
    LoadBalancer,
    ExternalIp,
}

/// The handling of connections to a frontend.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Backend {
    pub(super) kind: Kind,
    pub(super) endpoints: Endpoints,
    /// Under `externalTrafficPolicy: Local`, the endpoints for clients outside the cluster.
    pub(super) local: Option<Endpoints>,
    /// Whether any node has a usable endpoint. If so, a connection that finds none here is dropped
    /// rather than rejected, so that the client retries.
    pub(super) has_endpoints: bool,
    pub(super) affinity: Option<Affinity>,
    /// The only clients that are admitted.
    pub(super) source_ranges: Option<Arc<[IpNet]>>,
    /// The endpoints that may run on this node, and so may be connected to themselves.
    pub(super) hairpins: Arc<[IpAddr]>,
    /// For UDP: the endpoints whose existing flows stay valid.
    pub(super) serving: Option<Endpoints>,
}

/// `ClientIP` session affinity, which all frontends of a Service port share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Affinity {
    pub(super) cluster_ip: Frontend,
    pub(super) seconds: u32,
}

/// The node's view of a Service.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Translation {
    pub(super) frontends: BTreeMap<Frontend, Backend>,
    /// The health check node port and the number of ready endpoints on this node.
    pub(super) health_check: Option<(u16, usize)>,
    /// Frontends, endpoints or source ranges were left out because of a limit.
    pub(super) is_truncated: bool,
}

/// Translates a Service, ignoring the `excluded` endpoints.
pub(super) fn translate(
    service: &Service,
    slices: &[Arc<SliceView>],
    excluded: &BTreeSet<SocketAddr>,
    locality: &Locality,
) -> Translation {
    let mut translation = Translation::default();
    let has_label = |name| (service.metadata.labels.iter()).any(|all| all.contains_key(name));
    let is_ignored = has_label(PROXY_NAME_LABEL) || has_label(HEADLESS_LABEL);
    let Some(spec) = service.spec.as_ref().filter(|_| !is_ignored) else {
        return translation;
    };
    let is_dns = locality.serves_dns && Key::of(service) == crate::dns::service_key();
    let mut by_port = candidates(slices, excluded);
    for candidates in by_port.values_mut() {
        avoid_unreachable(candidates, locality);
    }
    let ports = spec.ports.as_deref().unwrap_or_default();
    let cluster_ips = cluster_ips(service);
    let mut budget = MAX_FRONTENDS;
    for cluster_ip in &cluster_ips {
        let family = Family::of(*cluster_ip);
        let mut external = external_addresses(service, spec, family);
        if service.annotation(FORWARDS_FOR).is_some() {
            // Any node can report any address, and would divert this node's connections to it.
            external.retain(|(kind, ip)| {
                *kind != Kind::LoadBalancer || locality.published.contains(ip)
            });
        }
        // Every port keeps its cluster IP and node port before any gets an external address.
        let share = MAX_FRONTENDS / cluster_ips.len() / ports.len().max(1);
        translation.is_truncated |= external.len() > share.saturating_sub(2);
        external.truncate(share.saturating_sub(2));
        let mut ranges = source_ranges(spec, family, &external, locality);
        if let Some(ranges) = &mut ranges {
            translation.is_truncated |= ranges.len() > MAX_SOURCE_RANGES;
            ranges.truncate(MAX_SOURCE_RANGES);
        }
        let ranges = ranges.map(Arc::from);
        for port in ports {
            let frontends = frontends(spec, port, *cluster_ip, &external);
            let Some(&(_, primary)) = frontends.first() else {
                continue;
            };
            let Some(left) = budget.checked_sub(frontends.len()) else {
                translation.is_truncated = true;
                break;
            };
            budget = left;
            let affinity = affinity(spec, primary);
            let slots = match affinity {
                Some(_) => MAX_AFFINITY_SLOTS,
                None => MAX_SLOTS / frontends.len(),
            };
            let limit = (slots / ports.len() / cluster_ips.len()).max(1);
            let name = port.name.as_deref().unwrap_or_default();
            let candidates = by_port.get(&(name, primary.protocol, family));
            let choice = Choice::new(candidates.unwrap_or(&Candidates::new()), locality, limit);
            translation.is_truncated |= choice.is_truncated;
            for (kind, frontend) in frontends {
                let is_dns = is_dns && kind == Kind::ClusterIp && frontend.port == crate::dns::PORT;
                let kind = if is_dns { Kind::ClusterDns } else { kind };
                let backend = Backend {
                    affinity,
                    source_ranges: ranges.clone().filter(|_| kind == Kind::LoadBalancer),
                    ..choice.backend(spec, kind, frontend.protocol)
                };
                translation.frontends.entry(frontend).or_insert(backend);
            }
        }
    }
    translation.health_check = health_check(spec, &by_port, locality);
    translation
}

fn external_addresses(
    service: &Service,
    spec: &ServiceSpec,
    family: Family,
) -> Vec<(Kind, IpAddr)> {
    let status = service.status.as_ref();
    let ingress = status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    // In `Proxy` mode traffic must pass the load balancer, which delivers it to a node port.
    let virtual_ips = (ingress.into_iter().flatten())
        .filter(|_| spec.type_.as_deref() == Some("LoadBalancer"))
        .filter(|ingress| ingress.ip_mode.as_deref() != Some("Proxy"))
        .filter_map(|ingress| ingress.ip.as_ref());
    let of_kind = |kind, addresses: Vec<IpAddr>| addresses.into_iter().map(move |ip| (kind, ip));
    of_kind(Kind::LoadBalancer, parsed(virtual_ips))
        .chain(of_kind(
            Kind::ExternalIp,
            parsed(spec.external_ips.iter().flatten()),
        ))
        .filter(|(_, ip)| family.has(*ip) && !ip.is_unspecified() && !ip.is_loopback())
        .collect()
}

/// A Service that lists only malformed ranges, or only those of the other family, admits nobody.
fn source_ranges(
    spec: &ServiceSpec,
    family: Family,
    external: &[(Kind, IpAddr)],
    locality: &Locality,
) -> Option<Vec<IpNet>> {
    let listed = spec.load_balancer_source_ranges.as_ref();
    let mut ranges: Vec<IpNet> = parsed(listed.filter(|listed| !listed.is_empty())?);
    // A node that holds the load balancer's address uses it as the source of its own connections.
    let admits = |address| ranges.iter().any(|range| range.contains(address));
    if locality.node_ips.iter().any(admits) {
        let own = external
            .iter()
            .filter(|(kind, _)| *kind == Kind::LoadBalancer);
        ranges.extend(own.map(|(_, address)| IpNet::from(*address)));
    }
    Some(family.ranges(&ranges))
}

/// The frontends of a port, the cluster IP first; none if the port is malformed.
fn frontends(
    spec: &ServiceSpec,
    port: &ServicePort,
    cluster_ip: IpAddr,
    external: &[(Kind, IpAddr)],
) -> Vec<(Kind, Frontend)> {
    let protocol = Protocol::parse(port.protocol.as_deref());
    let (Some(protocol), Some(number)) = (protocol, port_number(port.port)) else {
        return Vec::new();
    };
    let at = |address, port| Frontend {
        address,
        protocol,
        port,
    };
    let has_node_ports = matches!(spec.type_.as_deref(), Some("NodePort" | "LoadBalancer"));
    let node_port = port.node_port.filter(|_| has_node_ports);
    let any = Family::of(cluster_ip).unspecified();
    let mut frontends = vec![(Kind::ClusterIp, at(cluster_ip, number))];
    frontends.extend((node_port.and_then(port_number)).map(|port| (Kind::NodePort, at(any, port))));
    frontends.extend(external.iter().map(|(kind, ip)| (*kind, at(*ip, number))));
    frontends
}

fn affinity(spec: &ServiceSpec, cluster_ip: Frontend) -> Option<Affinity> {
    let config = spec.session_affinity_config.as_ref();
    let seconds = config.and_then(|config| config.client_ip.as_ref()?.timeout_seconds);
    let seconds = seconds.unwrap_or(DEFAULT_AFFINITY_SECONDS);
    (spec.session_affinity.as_deref() == Some("ClientIP")).then_some(Affinity {
        cluster_ip,
        seconds: seconds.clamp(1, MAX_AFFINITY_SECONDS).unsigned_abs(),
    })
}

fn health_check<K>(
    spec: &ServiceSpec,
    by_port: &BTreeMap<K, Candidates>,
    locality: &Locality,
) -> Option<(u16, usize)> {
    let port = port_number(spec.health_check_node_port?)?;
    let ready = (by_port.values().flat_map(Candidates::values))
        .filter(|endpoint| endpoint.is_ready && endpoint.node.as_deref() == Some(locality.node));
    let addresses: BTreeSet<_> = ready.map(|endpoint| endpoint.address).collect();
    // A dual-stack pod counts once.
    let v4 = addresses.iter().filter(|address| address.is_ipv4()).count();
    Some((port, v4.max(addresses.len() - v4)))
}

impl Choice {
    fn backend(&self, spec: &ServiceSpec, kind: Kind, protocol: Protocol) -> Backend {
        let is_local = |policy: &Option<String>| policy.as_deref() == Some("Local");
        let (endpoints, local) = match kind {
            Kind::ClusterIp if is_local(&spec.internal_traffic_policy) => (&self.local, None),
            Kind::ClusterIp | Kind::ClusterDns => (&self.cluster, None),
            _ if is_local(&spec.external_traffic_policy) => (&self.cluster, Some(&self.local)),
            _ => (&self.cluster, None),
        };
        Backend {
            kind,
            endpoints: endpoints.clone(),
            local: local.cloned(),
            has_endpoints: !self.cluster.is_empty(),
            affinity: None,
            source_ranges: None,
            hairpins: self.hairpins.clone(),
            serving: (protocol == Protocol::Udp).then(|| self.serving.clone()),
        }
    }
}
