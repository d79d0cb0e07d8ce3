//! The load balancer class that publishes the nodes' own addresses, where their service proxies then accept the
//! Service's ports. Nothing is allocated, so there is no finalizer.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use api::values::ip;
use async_trait::async_trait;
use client::announcement::{self, FORWARDS_FOR};
use client::{Informer, Key, Packed, Queue, Subscription, View, errors};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::local::{self, plan::families};
use super::service::plan::serves;
use crate::context::Context;
use crate::controller::{Again, Controller, Error};
use crate::manifests::ingress::{NODE_LABEL, OFF};
use crate::node::Node;
use crate::note::{self, Note};
use crate::service_endpoints::{namespace_of, service_of, spec_of};

/// The `spec.loadBalancerClass`.
pub const CLASS: &str = "trireme.io/node-addresses";
/// Such a Service can take any port of the nodes, 22 included, so only administrators may have one.
const NAMESPACE: &str = "kube-system";
/// Per family. Every node has rules for each address, and ingress controllers copy all into each Ingress.
const ADDRESSES_MAX: usize = 256;
/// The default TCP ports of the store, the API and the node agent. A Service that took one of the first three could
/// not be deleted again.
const RESERVED_PORTS: [i32; 4] = [2379, 2380, 6443, 10250];

/// The reason why a Service of the class gets no addresses.
#[derive(Debug, PartialEq, thiserror::Error)]
enum Rejection {
    #[error("is allowed only in {NAMESPACE}")]
    Namespace,
    #[error("cannot serve port {0}, which the cluster itself uses")]
    ReservedPort(i32),
}

/// The controller. The key `None` stands for all Services of the class.
pub(crate) struct NodeAddresses {
    context: Context,
    queue: Queue<Option<Key>>,
    services: Informer<Service>,
    nodes: Informer<Node>,
    slices: Informer<Packed<EndpointSlice>>,
    _subscriptions: [Subscription; 3],
}

#[async_trait]
impl Controller for NodeAddresses {
    type Key = Option<Key>;

    fn start(context: &Context, queue: &Queue<Option<Key>>) -> Self {
        let services = context.informers.of::<Service>();
        let nodes = context.informers.of::<Node>();
        let slices = context.informers.of::<Packed<EndpointSlice>>();
        let subscriptions = [
            services.wake(queue, |old, new| {
                let service = new.or(old).filter(|service| has_class(service))?;
                Some(Some(Key::of(&**service)))
            }),
            nodes.wake(queue, |old, new| {
                let state = |node: &Arc<Node>| {
                    (
                        serves(node),
                        forwards(node),
                        node.is_ready(),
                        addresses_of(node),
                    )
                };
                (old.map(state) != new.map(state)).then_some(None)
            }),
            slices.wake(queue, |old, new| {
                let slice = new.or(old)?;
                (namespace_of(&slice.metadata) == NAMESPACE).then(|| service_of(&**slice))
            }),
        ];
        Self {
            context: context.clone(),
            queue: queue.clone(),
            services,
            nodes,
            slices,
            _subscriptions: subscriptions,
        }
    }

    fn workers(&self) -> usize {
        1
    }

    async fn sync(&self, key: &Option<Key>) -> Result<Again, Error> {
        let Some(key) = key else {
            let services = self.services.in_namespace(NAMESPACE);
            for service in services.iter().filter(|service| has_class(service)) {
                self.queue.add(Some(Key::of(&**service)));
            }
            return Ok(Again::Done);
        };
        // Forwarders are planned last and written first, so that an address which moves to one is never unpublished.
        let service = self.services.get(&key.namespace, &key.name);
        let service = service.filter(|service| has_class(service));
        let planned = service.map(|service| (self.addresses(&service), service));
        let live = Api::<Service>::namespaced(self.context.client.clone(), &key.namespace);
        for cached in self.services.in_namespace(&key.namespace) {
            // The cache may lack the last write, and so show an address that the forwarder no longer has.
            if &*key.namespace == NAMESPACE
                && has_class(&cached)
                && cached.annotation(FORWARDS_FOR) == Some(&*key.name)
                && let Some(forwarder) = live.get_opt(cached.name()).await?.filter(has_class)
            {
                self.publish(&forwarder, self.addresses(&forwarder)).await?;
            }
        }
        if let Some((addresses, service)) = planned {
            errors::if_unchanged(self.publish(&service, addresses).await)?;
        }
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<Option<Key>> {
        vec![None]
    }
}

impl NodeAddresses {
    fn addresses(&self, service: &Service) -> BTreeSet<IpAddr> {
        match validate(service) {
            Ok(()) => self.choose(service),
            Err(rejection) => {
                let message = format!("The load balancer class {CLASS} {rejection}");
                let warning = Note::warning("SyncLoadBalancerFailed", message);
                note::tell(&self.context.events, service, [warning]);
                BTreeSet::new()
            }
        }
    }

    fn choose(&self, service: &Service) -> BTreeSet<IpAddr> {
        let mut offered = self.offered(service);
        let other = service.annotation(FORWARDS_FOR);
        if let Some(other) = other.and_then(|name| self.services.get(NAMESPACE, name)) {
            // An address leaves only when the other Service has it and keeps it.
            let kept = self.offered(&other);
            for address in announcement::addresses(&other).filter(|one| kept.contains(one)) {
                offered.remove(&address);
            }
        }
        let current = BTreeSet::from_iter(announcement::addresses(service));
        plan(&offered, &current, &families(service))
    }

    /// The addresses of the nodes that can serve a Service.
    fn offered(&self, service: &Service) -> BTreeSet<IpAddr> {
        let is_forwarder = service.annotation(FORWARDS_FOR).is_some();
        let mut nodes = self.nodes.list();
        nodes.retain(|node| serves(node) && (!is_forwarder || forwards(node)));
        let key = Key::of(service);
        let names = BTreeSet::from_iter(local::candidates(service, &key, &nodes, &self.slices));
        let chosen = nodes.iter().filter(|node| names.contains(node.name()));
        let mut offered = BTreeSet::from_iter(chosen.flat_map(|node| addresses_of(node)));
        if self.has_unreadable() {
            offered.extend(announcement::addresses(service));
        }
        offered
    }

    /// Also removes the announcer that a copy of a pool's Service names: that node would answer ARP for all others.
    async fn publish(&self, service: &Service, planned: BTreeSet<IpAddr>) -> kube::Result<()> {
        let current = BTreeSet::from_iter(announcement::addresses(service));
        if planned == current && announcement::announcer(service).is_none() {
            return Ok(());
        }
        let entry = |address| json!({"ip": ip::canonical(address), "ipMode": "VIP"});
        let ingress = Vec::from_iter(planned.into_iter().map(entry));
        let patch = Patch::Merge(json!({
            "metadata": {
                "resourceVersion": service.metadata.resource_version,
                "annotations": {(announcement::ANNOUNCED_BY): null},
            },
            "status": {"loadBalancer": {"ingress": ingress}},
        }));
        let api = Api::<Service>::namespaced(
            self.context.client.clone(),
            namespace_of(&service.metadata),
        );
        api.patch_status(service.name(), &PatchParams::default(), &patch)
            .await?;
        Ok(())
    }

    /// Whether a published address may belong to an object that the caches lack.
    fn has_unreadable(&self) -> bool {
        let slices = self.slices.unreadable();
        !self.nodes.unreadable().is_empty()
            || slices
                .iter()
                .any(|slice| namespace_of(&slice.metadata) == NAMESPACE)
    }
}

fn has_class(service: &Service) -> bool {
    spec_of(service).load_balancer_class.as_deref() == Some(CLASS)
}

fn forwards(node: &Node) -> bool {
    node.label(NODE_LABEL) != Some(OFF)
}

fn validate(service: &Service) -> Result<(), Rejection> {
    if namespace_of(&service.metadata) != NAMESPACE {
        return Err(Rejection::Namespace);
    }
    let ports = spec_of(service).ports.iter().flatten();
    let reserved = ports
        .filter(|port| matches!(port.protocol.as_deref(), None | Some("TCP")))
        .find(|port| RESERVED_PORTS.contains(&port.port));
    reserved.map_or(Ok(()), |port| Err(Rejection::ReservedPort(port.port)))
}

/// Both types count: behind one-to-one NAT, clients use the external address and packets arrive at the internal one.
fn addresses_of(node: &Node) -> Vec<IpAddr> {
    let addresses = node.status.addresses.iter();
    addresses
        .filter(|one| matches!(&*one.type_, "InternalIP" | "ExternalIP"))
        .filter_map(|one| ip::parse(&one.address))
        .filter(|address| ip::is_global_unicast(*address))
        .collect()
}

/// The addresses to publish for each family (`true` is IPv6). At the limit, those that clients may know stay.
fn plan(
    offered: &BTreeSet<IpAddr>,
    current: &BTreeSet<IpAddr>,
    families: &[bool],
) -> BTreeSet<IpAddr> {
    let mut planned = BTreeSet::new();
    for is_v6 in families {
        let ordered = offered
            .intersection(current)
            .chain(offered.difference(current));
        let of_family = ordered
            .copied()
            .filter(|address| address.is_ipv6() == *is_v6);
        planned.extend(of_family.take(ADDRESSES_MAX));
    }
    planned
}
