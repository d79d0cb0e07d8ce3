//! The routes to pod ranges. They carry a protocol number of their own, by which the agent
//! recognizes them after a restart and leaves all others alone.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use futures::TryStreamExt;
use ipnet::IpNet;
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteType,
};
use rtnetlink::{Handle, RouteMessageBuilder};

use super::netlink::error;

/// Unassigned in iproute2's `rt_protos`.
pub(super) const PROTOCOL: RouteProtocol = RouteProtocol::Other(116);

/// Makes `wanted` the agent's only routes. With a `device`, gateways are on that link. A route
/// that the kernel rejects goes to `failures` and does not hold up the others.
pub(super) async fn set(
    handle: &Handle,
    wanted: &BTreeMap<IpNet, Option<IpAddr>>,
    device: Option<u32>,
    failures: &mut Vec<String>,
) -> io::Result<()> {
    let found = handle.route().get(RouteMessage::default()).execute();
    let ours = found.try_filter(|route| std::future::ready(route.header.protocol == PROTOCOL));
    let ours: Vec<_> = ours.try_collect().await.map_err(error)?;
    let mut missing = wanted.clone();
    for route in ours {
        match parse(&route) {
            Some((destination, gateway)) if wanted.get(&destination) == Some(&gateway) => {
                missing.remove(&destination);
            }
            // It is replaced below, without a gap.
            Some((destination, _)) if wanted.contains_key(&destination) => {}
            _ => handle.route().del(route).execute().await.map_err(error)?,
        }
    }
    for (destination, gateway) in missing {
        let request = handle.route().add(message(destination, gateway, device)?);
        if let Err(cause) = request.replace().execute().await {
            failures.push(format!("route to {destination}: {}", error(cause)));
        }
    }
    Ok(())
}

fn message(
    destination: IpNet,
    gateway: Option<IpAddr>,
    device: Option<u32>,
) -> io::Result<RouteMessage> {
    let route = RouteMessageBuilder::<IpAddr>::new()
        .protocol(PROTOCOL)
        .destination_prefix(destination.network(), destination.prefix_len())
        .map_err(io::Error::other)?;
    let Some(gateway) = gateway else {
        return Ok(route.kind(RouteType::Unreachable).build());
    };
    let route = route.gateway(gateway).map_err(io::Error::other)?;
    Ok(match device {
        Some(device) => route.output_interface(device).onlink().build(),
        None => route.build(),
    })
}

/// The destination and the gateway.
fn parse(route: &RouteMessage) -> Option<(IpNet, Option<IpAddr>)> {
    let ip = |address: &RouteAddress| match address {
        RouteAddress::Inet(address) => Some(IpAddr::V4(*address)),
        RouteAddress::Inet6(address) => Some(IpAddr::V6(*address)),
        _ => None,
    };
    let (mut destination, mut gateway) = (None, None);
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Destination(address) => destination = ip(address),
            RouteAttribute::Gateway(address) => gateway = ip(address),
            _ => {}
        }
    }
    let destination = IpNet::new(destination?, route.header.destination_prefix_length);
    Some((destination.ok()?, gateway))
}
