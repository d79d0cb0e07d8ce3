//! Resolves Services to their endpoints from the watch cache.
//!
//! Endpoints without pods and external names count, unlike in the service proxy subresource:
//! only administrators can register the Services that are resolved here.

use api::at::At;
use api::gates;
use apiserver_storage::{Objects, Storage};

use super::service::{Endpoint, Resolver, ServicePort, Unresolved};

const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// Selects endpoints by their conditions.
type Filter = fn(At<'_>) -> bool;

impl Resolver for Storage {
    fn balances_calls(&self) -> bool {
        gates::is_on("WebhookRoundTripLoadBalancing", self.minor())
    }

    fn ready_addresses(&self, service: &ServicePort) -> Result<Vec<Endpoint>, Unresolved> {
        select_endpoints(self, service, is_ready)
    }

    fn addresses(&self, service: &ServicePort) -> Result<Vec<Endpoint>, Unresolved> {
        // Ready ones count again, since the cache may change between the two reads.
        let is_usable: Filter = |conditions| is_ready(conditions) || is_draining(conditions);
        self.ready_addresses(service)
            .or_else(|_| select_endpoints(self, service, is_usable))
    }
}

fn select_endpoints(
    storage: &Storage,
    wanted: &ServicePort,
    filter: Filter,
) -> Result<Vec<Endpoint>, Unresolved> {
    let (namespace, name) = (&wanted.namespace, &wanted.name);
    let service = storage.get("", "services", namespace, name);
    let service = service.ok_or_else(|| Unresolved::NoService(name.clone()))?;
    let spec = At::root(service.kept_doc()).get("spec");
    if spec.get("type").str() == "ExternalName" {
        let address = join(spec.get("externalName").str(), wanted.port.into());
        return Ok(vec![Endpoint::new(address, "")]);
    }
    let port = spec.get("ports").items().find(|port| {
        port.get("port").int() == i64::from(wanted.port) && port.get("protocol").str() == "TCP"
    });
    let port = port.ok_or_else(|| Unresolved::NoPort(name.clone(), wanted.port))?;
    let mut addresses = Vec::new();
    for slice in storage.list("discovery.k8s.io", "endpointslices", namespace) {
        let slice = At::root(slice.kept_doc());
        if slice.path(&["metadata", "labels", SERVICE_NAME]).str() == name {
            addresses.extend(of_slice(slice, port.get("name").str(), filter));
        }
    }
    match addresses.is_empty() {
        true => Err(Unresolved::NoEndpoints(name.clone())),
        false => Ok(addresses),
    }
}

fn is_ready(conditions: At<'_>) -> bool {
    conditions.get("ready").opt_flag() != Some(false)
}

fn is_draining(conditions: At<'_>) -> bool {
    conditions.get("terminating").flag() && conditions.get("serving").opt_flag() != Some(false)
}

/// The endpoints of an EndpointSlice for a named port.
fn of_slice(slice: At<'_>, port: &str, filter: Filter) -> Vec<Endpoint> {
    let port = slice.get("ports").find("name", port);
    let Some(port) = port.and_then(|port| port.get("port").opt_int()) else {
        return Vec::new();
    };
    let endpoints = slice.get("endpoints").items();
    endpoints
        .filter(|endpoint| filter(endpoint.get("conditions")))
        .filter_map(|endpoint| {
            let address = join(endpoint.get("addresses").items().next()?.str(), port);
            Some(Endpoint::new(address, endpoint.get("nodeName").str()))
        })
        .collect()
}

fn join(host: &str, port: i64) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}
