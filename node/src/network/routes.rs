//! The routes to pod ranges. They carry a protocol number of their own, by which the agent
//! recognizes them after a restart and leaves all others alone.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use futures::TryStreamExt;
use ipnet::IpNet;
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteType,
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
    let ours = list(handle, |header| header.protocol == PROTOCOL).await?;
    let mut missing = wanted.clone();
    for route in ours {
        match destination(&route).and_then(|to| wanted.get_key_value(&to)) {
            Some((to, via)) if leads_to(&route, *via, device) => _ = missing.remove(to),
            // It is replaced below, without a gap.
            Some(_) => {}
            None => handle.route().del(route).execute().await.map_err(error)?,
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

/// The gateways of the default routes.
pub(super) async fn default_gateways(handle: &Handle) -> io::Result<Vec<IpAddr>> {
    let defaults = list(handle, |header| header.destination_prefix_length == 0).await?;
    Ok(defaults.iter().filter_map(gateway).collect())
}

/// The links with routes from router advertisements.
pub(super) async fn advertised_links(handle: &Handle) -> io::Result<Vec<u32>> {
    let advertised = list(handle, |header| header.protocol == RouteProtocol::Ra).await?;
    Ok(links_of(&advertised))
}

/// The links of the main table's default routes.
pub(super) async fn default_links(handle: &Handle) -> io::Result<Vec<u32>> {
    let defaults = list(handle, |header| {
        header.destination_prefix_length == 0 && header.table == RouteHeader::RT_TABLE_MAIN
    });
    Ok(links_of(&defaults.await?))
}

fn links_of(routes: &[RouteMessage]) -> Vec<u32> {
    let attributes = routes.iter().flat_map(|route| &route.attributes);
    let links = attributes.flat_map(|found| match found {
        RouteAttribute::Oif(link) => vec![*link],
        RouteAttribute::MultiPath(hops) => hops.iter().map(|hop| hop.interface_index).collect(),
        _ => Vec::new(),
    });
    links.collect()
}

async fn list(
    handle: &Handle,
    is_wanted: fn(&RouteHeader) -> bool,
) -> io::Result<Vec<RouteMessage>> {
    let found = handle.route().get(RouteMessage::default()).execute();
    let wanted = found.try_filter(|route| std::future::ready(is_wanted(&route.header)));
    wanted.try_collect().await.map_err(error)
}

fn leads_to(route: &RouteMessage, via: Option<IpAddr>, device: Option<u32>) -> bool {
    let is_on = |device| route.attributes.contains(&RouteAttribute::Oif(device));
    route.header.table == RouteHeader::RT_TABLE_MAIN
        && match via {
            Some(_) => gateway(route) == via && device.is_none_or(is_on),
            None => route.header.kind == RouteType::Unreachable,
        }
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

/// `None` for a default route.
pub(super) fn destination(route: &RouteMessage) -> Option<IpNet> {
    let address = route.attributes.iter().find_map(|found| match found {
        RouteAttribute::Destination(address) => ip(address),
        _ => None,
    });
    IpNet::new(address?, route.header.destination_prefix_length).ok()
}

fn gateway(route: &RouteMessage) -> Option<IpAddr> {
    route.attributes.iter().find_map(|found| match found {
        RouteAttribute::Gateway(address) => ip(address),
        _ => None,
    })
}

fn ip(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(address) => Some(IpAddr::V4(*address)),
        RouteAddress::Inet6(address) => Some(IpAddr::V6(*address)),
        _ => None,
    }
}
