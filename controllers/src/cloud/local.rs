//! Load balancers on bare metal: every Service gets addresses from pools, and one node answers for
//! them in the local network. The node reads the annotation to know that it is the one.

pub mod plan;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use api::values::ip;
use async_trait::async_trait;
use client::announcement::{ANNOUNCED_BY, addresses, announcer};
use client::{Informer, Informers, Key, Packed};
use k8s_openapi::api::core::v1::{LoadBalancerIngress, LoadBalancerStatus, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use seams::lock;

use self::plan::Range;
use super::provider::{Balancer, CloudError, CloudProvider, LoadBalancers};
use crate::endpointslice::topology::is_ready;
use crate::node::Node;
use crate::service_endpoints::{service_of, spec_of};

/// The `spec.loadBalancerClass` of this provider.
pub const CLASS: &str = "trireme.io/local";
/// The prefix of the annotations that this provider writes.
pub const ANNOTATION_PREFIX: &str = "lb.trireme.io/";

/// What addresses there are to give.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Config {
    /// Of either family.
    pub pools: Vec<Range>,
}

/// The provider.
pub struct Local {
    config: Config,
    services: Informer<Service>,
    slices: Informer<Packed<EndpointSlice>>,
    /// What was given and may not be in the cache yet.
    given: Mutex<HashMap<Key, Vec<IpAddr>>>,
}

impl Local {
    /// The provider, on a cluster's informers.
    pub fn new(config: Config, informers: &Informers) -> Local {
        Local {
            config,
            services: informers.of(),
            slices: informers.of(),
            given: Mutex::default(),
        }
    }

    fn given(&self) -> MutexGuard<'_, HashMap<Key, Vec<IpAddr>>> {
        lock(&self.given)
    }

    /// The addresses that others have.
    fn taken(&self, key: &Key) -> BTreeSet<IpAddr> {
        let mut taken = BTreeSet::new();
        for service in self.services.list() {
            if Key::of(&*service) != *key {
                taken.extend(addresses(&service));
            }
        }
        for (other, addresses) in self.given().iter() {
            if other != key {
                taken.extend(addresses);
            }
        }
        taken
    }
}

/// The nodes that may answer: with `externalTrafficPolicy: Local`, those with ready endpoints.
pub(super) fn candidates<'n>(
    service: &Service,
    key: &Key,
    nodes: &'n [Arc<Node>],
    slices: &Informer<Packed<EndpointSlice>>,
) -> Vec<&'n str> {
    let all = plan::alive(nodes);
    if spec_of(service).external_traffic_policy.as_deref() != Some("Local") {
        return all;
    }
    let slices = slices.in_namespace(&key.namespace);
    let slices = slices
        .iter()
        .filter(|slice| service_of(&***slice).as_ref() == Some(key));
    let endpoints = slices.flat_map(|slice| slice.unpack().endpoints.unwrap_or_default());
    let ready: BTreeSet<String> = endpoints
        .filter(is_ready)
        .filter_map(|endpoint| endpoint.node_name)
        .collect();
    let has_endpoints = |node: &&str| ready.contains(*node);
    all.into_iter().filter(has_endpoints).collect()
}

impl CloudProvider for Local {
    fn load_balancers(&self) -> Option<&dyn LoadBalancers> {
        Some(self)
    }
}

#[async_trait]
impl LoadBalancers for Local {
    fn class(&self) -> Option<&str> {
        Some(CLASS)
    }

    fn needs_readiness(&self) -> bool {
        true
    }

    async fn get(&self, service: &Service) -> Result<Option<Balancer>, CloudError> {
        let status = service
            .status
            .as_ref()
            .and_then(|status| status.load_balancer.clone());
        let has_addresses =
            |status: &LoadBalancerStatus| status.ingress.as_ref().is_some_and(|i| !i.is_empty());
        // The API server empties the status of a Service that is no LoadBalancer any more.
        let is_announced = announcer(service).is_some();
        let there = status.as_ref().is_some_and(has_addresses) || is_announced;
        Ok(there.then(|| Balancer {
            status: status.unwrap_or_default(),
            annotations: BTreeMap::new(),
        }))
    }

    async fn ensure(&self, service: &Service, nodes: &[Arc<Node>]) -> Result<Balancer, CloudError> {
        let key = Key::of(service);
        let mut current: Vec<IpAddr> = addresses(service).collect();
        current.extend(self.given().get(&key).into_iter().flatten());
        let taken = self.taken(&key);
        let addresses = plan::addresses(service, &current, &taken, &self.config.pools);
        let addresses = addresses.map_err(CloudError::Other)?;
        self.given().insert(key.clone(), addresses.clone());
        let candidates = candidates(service, &key, nodes, &self.slices);
        let chosen = plan::announcer(&key.to_string(), announcer(service), &candidates);
        let chosen = chosen.unwrap_or_default().to_owned();
        let ingress = addresses.into_iter().map(|address| LoadBalancerIngress {
            ip: Some(ip::canonical(address)),
            ip_mode: Some("VIP".to_owned()),
            ..LoadBalancerIngress::default()
        });
        Ok(Balancer {
            status: LoadBalancerStatus {
                ingress: Some(ingress.collect()),
            },
            annotations: [(ANNOUNCED_BY.to_owned(), chosen)].into(),
        })
    }

    async fn update(&self, service: &Service, nodes: &[Arc<Node>]) -> Result<Balancer, CloudError> {
        self.ensure(service, nodes).await
    }

    async fn delete(&self, service: &Service) -> Result<(), CloudError> {
        self.given().remove(&Key::of(service));
        Ok(())
    }
}
