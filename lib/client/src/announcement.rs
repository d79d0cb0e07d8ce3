//! Load balancers on bare metal: what the cloud's part writes into Services, and nodes read there.

use std::net::IpAddr;

use api::values::ip;
use k8s_openapi::api::core::v1::Service;

/// The annotation of a Service that names the node that answers for its addresses.
pub const ANNOUNCED_BY: &str = "lb.trireme.io/announced-by";

/// The annotation of a Service on the nodes' own addresses that names another such Service. It has only the addresses
/// that the other leaves out, and a node accepts its ports only on its own.
pub const FORWARDS_FOR: &str = "lb.trireme.io/forwards-for";

/// The node that answers for the addresses of a Service.
pub fn announcer(service: &Service) -> Option<&str> {
    let annotations = service.metadata.annotations.as_ref()?;
    annotations.get(ANNOUNCED_BY).map(String::as_str)
}

/// The addresses of a Service as a load balancer.
pub fn addresses(service: &Service) -> impl Iterator<Item = IpAddr> {
    let status = service.status.as_ref();
    let balancer = status.and_then(|status| status.load_balancer.as_ref());
    let ingress = balancer.and_then(|balancer| balancer.ingress.as_ref());
    let ingress = ingress.into_iter().flatten();
    ingress.filter_map(|ingress| ip::parse(ingress.ip.as_deref()?))
}
