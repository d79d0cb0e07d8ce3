//! The parts of a pod that policies depend on.

use std::net::IpAddr;

use api::at::At;
use api::doc::Doc;
use api::values::ip;
use serde::{Deserialize, Serialize};

use crate::{Labels, NamedPort, Protocol};

/// The namespace of the DNS Service and of its pseudo pod.
pub const DNS_NAMESPACE: &str = "kube-system";
/// The name of the DNS Service and of its pseudo pod.
pub const DNS_NAME: &str = "kube-dns";

/// A pod on the pod network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its labels.
    pub labels: Labels,
    /// Its addresses; empty until it has a sandbox.
    pub addresses: Vec<IpAddr>,
    /// The named ports of its containers and sidecars, with their numbers.
    pub ports: Vec<(NamedPort, u16)>,
}

impl Endpoint {
    /// Reads a Pod. `None` for hostNetwork and terminal pods, whose addresses belong to others.
    pub fn from_pod(pod: &Doc) -> Option<Self> {
        let pod = At::root(pod);
        let (metadata, spec, status) = (pod.get("metadata"), pod.get("spec"), pod.get("status"));
        if spec.get("hostNetwork").flag()
            || matches!(status.get("phase").str(), "Succeeded" | "Failed")
        {
            return None;
        }
        let listed = status.get("podIPs").items().map(|entry| entry.get("ip"));
        let mut addresses: Vec<IpAddr> = std::iter::once(status.get("podIP"))
            .chain(listed)
            .filter_map(|address| Some(ip::parse(address.str())?.to_canonical()))
            .collect();
        addresses.dedup();
        let init = spec.get("initContainers").items();
        let sidecars = init.filter(|container| container.get("restartPolicy").str() == "Always");
        let containers = spec.get("containers").items().chain(sidecars);
        let ports = containers.flat_map(|container| container.get("ports").items());
        let labels = metadata.get("labels").items();
        Some(Self {
            namespace: metadata.get("namespace").str().into(),
            name: metadata.get("name").str().into(),
            labels: labels
                .map(|label| (label.key().into(), label.str().into()))
                .collect(),
            addresses,
            ports: ports.filter_map(named_port).collect(),
        })
    }

    /// Cluster DNS, which node agents serve on the Service's addresses, as the CoreDNS pod that policies expect.
    pub fn dns(addresses: Vec<IpAddr>) -> Self {
        let port = |protocol, name: &str| {
            (
                NamedPort {
                    protocol,
                    name: name.into(),
                },
                53,
            )
        };
        Self {
            namespace: DNS_NAMESPACE.into(),
            name: DNS_NAME.into(),
            labels: [("k8s-app".into(), DNS_NAME.into())].into(),
            addresses,
            ports: vec![port(Protocol::Udp, "dns"), port(Protocol::Tcp, "dns-tcp")],
        }
    }

    /// The numbers of a named port. Several containers may use one name.
    pub fn resolve(&self, port: &NamedPort) -> impl Iterator<Item = u16> {
        self.ports
            .iter()
            .filter(move |own| own.0 == *port)
            .map(|own| own.1)
    }
}

fn named_port(port: At<'_>) -> Option<(NamedPort, u16)> {
    let name = Some(port.get("name").str())
        .filter(|name| !name.is_empty())?
        .into();
    let protocol = Protocol::parse(port.get("protocol").str())?;
    let number = u16::try_from(port.get("containerPort").int()).ok()?;
    Some((NamedPort { protocol, name }, number))
}
