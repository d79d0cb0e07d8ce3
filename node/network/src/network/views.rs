//! Compact, parsed views of Nodes and EndpointSlices, of which every agent holds all. Malformed
//! addresses and ports are left out here, so that they never reach a rule or a record.
//!
//! Masters send only the fields of the projections in [`super::watches`]. To read another field, add a projection.

use std::net::IpAddr;
use std::str::FromStr;

use api::values::ip::CLUSTER_CIDR_ANNOTATION;
use client::pod_encryption::PROBLEM_ANNOTATION;
use client::{Index, Informer, Key, View};
use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeAddress, NodeSpec, Service};
use k8s_openapi::api::discovery::v1 as discovery;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use node_base::ports::{Protocol, port_number};
use serde::{Deserialize, Serialize};

use super::Family;
use super::wireguard::peers::Member;

/// Marks Services and EndpointSlices that proxies ignore.
pub(crate) const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";
pub(super) const PRIVATE_ADDRESS_ANNOTATION: &str = "trireme.io/private-address";
pub(super) const PRIVATE_ADDRESSES_MAX: usize = 16;
const SERVICE_LABEL: &str = "kubernetes.io/service-name";
const TRIGGER_ANNOTATION: &str = "endpoints.kubernetes.io/last-change-trigger-time";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
const SCALE_DOWN_TAINT: &str = "ToBeDeletedByClusterAutoscaler";

/// The values that parse.
pub(crate) fn parsed<'a, T: FromStr>(texts: impl IntoIterator<Item = &'a String>) -> Vec<T> {
    let values = texts.into_iter().map(|text| text.trim().parse());
    values.filter_map(Result::ok).collect()
}

/// The cluster IPs of a Service; none if it is headless or an ExternalName.
pub(crate) fn cluster_ips(service: &Service) -> Vec<IpAddr> {
    match &service.spec {
        Some(spec) if spec.type_.as_deref() != Some("ExternalName") => match &spec.cluster_ips {
            Some(addresses) if !addresses.is_empty() => parsed(addresses),
            _ => parsed(&spec.cluster_ip),
        },
        _ => Vec::new(),
    }
}

/// The metadata fields that an informer needs.
fn identity(metadata: ObjectMeta) -> ObjectMeta {
    ObjectMeta {
        name: metadata.name,
        namespace: metadata.namespace,
        uid: metadata.uid,
        resource_version: metadata.resource_version,
        ..ObjectMeta::default()
    }
}

/// A port of a Service or an EndpointSlice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Port {
    pub(crate) name: String,
    pub(crate) protocol: Protocol,
    pub(crate) number: u16,
}

impl Port {
    pub(crate) fn parse(name: Option<&str>, protocol: Option<&str>, number: i32) -> Option<Self> {
        Some(Self {
            name: name.unwrap_or_default().into(),
            protocol: Protocol::parse(protocol)?,
            number: port_number(number)?,
        })
    }
}

/// A Node.
#[derive(Debug, Clone, Deserialize)]
#[serde(from = "WireNode")]
pub struct NodeView {
    pub(crate) metadata: ObjectMeta,
    pub(crate) network: NodeNetwork,
    pub(crate) zone: Option<String>,
    /// The node is being deleted or scaled down.
    pub(crate) is_leaving: bool,
    /// Its condition `Ready` is false or unknown.
    pub(crate) is_down: bool,
    pub(crate) is_hollow: bool,
    pub(crate) wireguard_problem: Option<String>,
}

client::view!(NodeView, Node);

/// The inputs of the routes to a node's pods.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NodeNetwork {
    pub(crate) pod_cidrs: Vec<IpNet>,
    /// The ranges that `pod_cidrs` were allocated from, if the allocator recorded them.
    pub(crate) cluster_cidrs: Vec<IpNet>,
    /// Internal addresses, then external ones.
    pub(crate) addresses: Vec<IpAddr>,
    /// The machine's own addresses, if NAT maps the first of `addresses` to one of them.
    pub(crate) private_addresses: Vec<IpAddr>,
    pub(crate) wireguard: Member,
}

impl NodeNetwork {
    /// Whether pod traffic between the two nodes passes WireGuard.
    pub(crate) fn encrypts_with(&self, other: &Self) -> bool {
        self.wireguard.must_encrypt_with(&other.wireguard)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WireNode {
    metadata: ObjectMeta,
    spec: NodeSpec,
    status: WireNodeStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WireNodeStatus {
    addresses: Vec<NodeAddress>,
    conditions: Vec<WireCondition>,
    #[serde(rename = "nodeInfo")]
    info: WireNodeInfo,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WireNodeInfo {
    container_runtime_version: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WireCondition {
    r#type: String,
    status: String,
}

impl From<WireNode> for NodeView {
    fn from(mut node: WireNode) -> Self {
        let of_type = |kind: &'static str| {
            let addresses = node.status.addresses.iter();
            addresses.filter_map(move |found| (found.type_ == kind).then_some(&found.address))
        };
        let pod_cidrs: Vec<IpNet> = match &node.spec.pod_cidrs {
            Some(cidrs) => parsed(cidrs),
            None => parsed(&node.spec.pod_cidr),
        };
        let mut taints = node.spec.taints.iter().flatten();
        let mut conditions = node.status.conditions.iter();
        let wireguard = Member::of(&node.metadata);
        let annotations = node.metadata.annotations.take().unwrap_or_default();
        let list = |key: &str| {
            annotations
                .get(key)
                .into_iter()
                .flat_map(|list| list.split(','))
        };
        let labels = node.metadata.labels.take();
        Self {
            network: NodeNetwork {
                pod_cidrs: pod_cidrs.iter().map(IpNet::trunc).collect(),
                cluster_cidrs: list(CLUSTER_CIDR_ANNOTATION)
                    .filter_map(|it| it.trim().parse().ok())
                    .collect(),
                addresses: parsed(of_type("InternalIP").chain(of_type("ExternalIP"))),
                private_addresses: list(PRIVATE_ADDRESS_ANNOTATION)
                    .take(PRIVATE_ADDRESSES_MAX)
                    .filter_map(|it| it.parse().ok())
                    .collect(),
                wireguard,
            },
            is_down: conditions.any(|it| it.r#type == "Ready" && it.status != "True"),
            is_hollow: (node.status.info.container_runtime_version).starts_with("hollow://"),
            wireguard_problem: annotations.get(PROBLEM_ANNOTATION).cloned(),
            zone: labels.and_then(|mut labels| labels.remove(ZONE_LABEL)),
            is_leaving: node.metadata.deletion_timestamp.is_some()
                || taints.any(|taint| taint.key == SCALE_DOWN_TAINT),
            metadata: identity(node.metadata),
        }
    }
}

/// An EndpointSlice.
#[derive(Debug, Clone, Deserialize)]
#[serde(from = "discovery::EndpointSlice")]
pub struct SliceView {
    pub(crate) metadata: ObjectMeta,
    pub(crate) service: Option<Key>,
    pub(crate) is_headless: bool,
    pub(crate) ports: Box<[Port]>,
    pub(crate) endpoints: Box<[Endpoint]>,
    /// Its family, and the time of the change to a pod or Service that caused this version.
    pub(crate) trigger: Option<(Family, Timestamp)>,
}

client::view!(SliceView, discovery::EndpointSlice);

/// An endpoint with an IP address.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    pub(crate) address: IpAddr,
    pub(crate) is_ready: bool,
    pub(crate) is_serving: bool,
    pub(crate) is_terminating: bool,
    pub(crate) node: Option<Box<str>>,
    pub(crate) hostname: Option<Box<str>>,
    pub(crate) hints: Option<Box<Hints>>,
}

/// The zones and nodes whose traffic an endpoint should receive.
#[derive(Debug, Clone)]
pub(crate) struct Hints {
    pub(crate) zones: Vec<String>,
    pub(crate) nodes: Vec<String>,
}

impl SliceView {
    /// The slices of a Service, under the text of its key.
    pub(crate) fn by_service(informer: &Informer<Self>) -> Index<Self> {
        informer.index("service", |slice| {
            slice.service.iter().map(Key::to_string).collect()
        })
    }
}

impl From<discovery::EndpointSlice> for SliceView {
    fn from(slice: discovery::EndpointSlice) -> Self {
        let label = |name| slice.metadata.labels.as_ref()?.get(name);
        let ports = slice.ports.iter().flatten().filter_map(|port| {
            Port::parse(port.name.as_deref(), port.protocol.as_deref(), port.port?)
        });
        let has_addresses = slice.address_type != "FQDN";
        let endpoints = slice.endpoints.iter().flatten().filter(|_| has_addresses);
        Self {
            service: label(SERVICE_LABEL).map(|name| Key::new(slice.namespace(), name)),
            is_headless: label(HEADLESS_LABEL).is_some(),
            ports: ports.collect(),
            endpoints: endpoints.filter_map(Endpoint::parse).collect(),
            trigger: trigger(&slice),
            metadata: identity(slice.metadata),
        }
    }
}

fn trigger(slice: &discovery::EndpointSlice) -> Option<(Family, Timestamp)> {
    let family = match slice.address_type.as_str() {
        "IPv4" => Family::V4,
        "IPv6" => Family::V6,
        _ => return None,
    };
    let annotations = slice.metadata.annotations.as_ref()?;
    Some((family, annotations.get(TRIGGER_ANNOTATION)?.parse().ok()?))
}

impl Endpoint {
    fn parse(endpoint: &discovery::Endpoint) -> Option<Self> {
        let conditions = endpoint.conditions.clone().unwrap_or_default();
        let hints = endpoint.hints.clone().map(|hints| {
            let zones = hints.for_zones.into_iter().flatten();
            let nodes = hints.for_nodes.into_iter().flatten();
            Box::new(Hints {
                zones: zones.map(|zone| zone.name).collect(),
                nodes: nodes.map(|node| node.name).collect(),
            })
        });
        Some(Self {
            address: endpoint.addresses.first()?.parse().ok()?,
            is_ready: conditions.ready.unwrap_or(true),
            is_serving: conditions.serving.unwrap_or(true),
            is_terminating: conditions.terminating.unwrap_or(false),
            node: endpoint.node_name.as_deref().map(Box::from),
            hostname: endpoint.hostname.as_deref().map(Box::from),
            hints,
        })
    }
}
