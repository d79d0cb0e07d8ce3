//! The routes to pod ranges. They carry a protocol number of their own, by which the agent
//! recognizes them after a restart and leaves all others alone.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use nix::libc::{EINVAL, ENODEV, ESRCH};
use rtnetlink::packet_route::RouteNetlinkMessage::{GetRoute, NewRoute};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteType,
};
use rtnetlink::{Handle, RouteMessageBuilder};

use super::netlink::{dump, error};

/// Unassigned in iproute2's `rt_protos`.
pub(super) const PROTOCOL: RouteProtocol = RouteProtocol::Other(116);

/// Far above the metrics that network managers assign.
const FALLBACK_METRIC: u32 = 1 << 30;

/// The next hop of a route.
#[derive(Clone, Copy)]
pub(super) enum Hop {
    Unreachable,
    /// With the link, if the gateway is in none of the machine's networks.
    Gateway(IpAddr, Option<u32>),
    Link(u32),
}

/// One dump of the kernel's routes, reduced to those that the agent looks at.
pub(super) struct Routes(Vec<RouteMessage>);

impl Routes {
    pub(super) async fn read() -> io::Result<Self> {
        let is_relevant = |route: &RouteMessage| {
            let has_protocol = [PROTOCOL, RouteProtocol::Ra].contains(&route.header.protocol);
            has_protocol || is_default(route) || host(route).is_some()
        };
        let relevant = dump(GetRoute(RouteMessage::default()), |message| match message {
            NewRoute(route) if is_relevant(&route) => Some(route),
            _ => None,
        });
        relevant.await.map(Self)
    }

    pub(super) fn default_gateways(&self) -> impl Iterator<Item = IpAddr> {
        self.0
            .iter()
            .filter(|it| is_default(it))
            .filter_map(gateway)
    }

    /// The links with routes from router advertisements.
    pub(super) fn advertised_links(&self) -> Vec<u32> {
        self.links(|route| route.header.protocol == RouteProtocol::Ra)
    }

    /// The links of the main table's default routes.
    pub(super) fn default_links(&self) -> Vec<u32> {
        self.links(|route| is_default(route) && route.header.table == RouteHeader::RT_TABLE_MAIN)
    }

    /// The addresses that have a host route.
    pub(super) fn hosts(&self) -> BTreeSet<IpAddr> {
        self.0.iter().filter_map(host).collect()
    }

    /// Whether a host route to one of `hosts` leads over the link.
    pub(super) fn has_host_on(&self, link: u32, hosts: impl Fn(IpAddr) -> bool) -> bool {
        self.links(|route| host(route).is_some_and(&hosts))
            .contains(&link)
    }

    /// The link of the host route to a directly attached address.
    pub(super) fn link_to(&self, address: IpAddr) -> Option<u32> {
        self.links(|route| host(route) == Some(address) && gateway(route).is_none())
            .pop()
    }

    fn links(&self, is_wanted: impl Fn(&RouteMessage) -> bool) -> Vec<u32> {
        let routes = self.0.iter().filter(|route| is_wanted(route));
        let attributes = routes.flat_map(|route| &route.attributes);
        let links = attributes.flat_map(|found| match found {
            RouteAttribute::Oif(link) => vec![*link],
            RouteAttribute::MultiPath(hops) => hops.iter().map(|hop| hop.interface_index).collect(),
            _ => Vec::new(),
        });
        links.collect()
    }
}

/// Makes `wanted` the agent's only routes, apart from fallbacks. A route
/// that the kernel rejects goes to `failures` and does not hold up the others.
pub(super) async fn set(
    handle: &Handle,
    found: &Routes,
    wanted: &BTreeMap<IpNet, Hop>,
    failures: &mut Vec<String>,
) -> io::Result<()> {
    let mut missing = wanted.clone();
    for route in &found.0 {
        if route.header.protocol != PROTOCOL || is_fallback(route) {
            continue;
        }
        match destination(route).and_then(|to| wanted.get_key_value(&to)) {
            Some((to, hop)) if leads_to(route, *hop) => _ = missing.remove(to),
            // It is replaced below, without a gap.
            Some(_) => {}
            None => {
                let request = handle.route().del(route.clone());
                match request.execute().await.map_err(error) {
                    // It was deleted with its device.
                    Err(cause) if matches!(cause.raw_os_error(), Some(ESRCH | ENODEV)) => {}
                    result => result?,
                }
            }
        }
    }
    for (destination, hop) in missing {
        if let Err(cause) = install(handle, destination, hop).await {
            failures.push(format!("route to {destination}: {cause}"));
        }
    }
    Ok(())
}

/// Some kernels reject an on-link IPv6 gateway that a route over another device covers, even the route that is being
/// replaced. A temporary host route to the gateway passes that check, without a gap in the traffic.
async fn install(handle: &Handle, destination: IpNet, hop: Hop) -> io::Result<()> {
    let route = message(destination, hop);
    match (replace(handle, route.clone()).await, hop) {
        (Err(cause), Hop::Gateway(via @ IpAddr::V6(_), Some(device)))
            if cause.raw_os_error() == Some(EINVAL) =>
        {
            let temporary = message(via.into(), Hop::Link(device));
            let added = handle.route().add(temporary.clone()).execute().await;
            added.map_err(error)?;
            let replaced = replace(handle, route).await;
            let deleted = handle.route().del(temporary).execute().await;
            replaced.and(deleted.map_err(error))
        }
        (result, _) => result,
    }
}

async fn replace(handle: &Handle, route: RouteMessage) -> io::Result<()> {
    let request = handle.route().replace(route);
    request.execute().await.map_err(error)
}

/// Makes exactly these ranges unreachable whenever they have no other route.
pub(super) async fn set_fallbacks(handle: &Handle, mut missing: BTreeSet<IpNet>) -> io::Result<()> {
    let Routes(mut unwanted) = Routes::read().await?;
    unwanted.retain(|route| {
        route.header.protocol == PROTOCOL
            && is_fallback(route)
            && !destination(route).is_some_and(|to| missing.remove(&to))
    });
    for destination in missing {
        let mut route = message(destination, Hop::Unreachable);
        route
            .attributes
            .push(RouteAttribute::Priority(FALLBACK_METRIC));
        replace(handle, route).await?;
    }
    for route in unwanted {
        handle.route().del(route).execute().await.map_err(error)?;
    }
    Ok(())
}

/// Deletes those of the agent's routes, fallbacks included, whose destinations match.
pub(super) async fn delete(handle: Handle, matches: impl Fn(&IpNet) -> bool) -> io::Result<()> {
    let Routes(found) = Routes::read().await?;
    for route in found {
        if route.header.protocol == PROTOCOL
            && let Some(range) = destination(&route).filter(&matches)
        {
            handle.route().del(route).execute().await.map_err(error)?;
            tracing::warn!(%range, "removed a pod route that hid the masters");
        }
    }
    Ok(())
}

fn is_default(route: &RouteMessage) -> bool {
    route.header.destination_prefix_length == 0
}

/// The destination of a host route (/32 or /128) in the main table.
pub(super) fn host(route: &RouteMessage) -> Option<IpAddr> {
    let to = destination(route).filter(|to| to.prefix_len() == to.max_prefix_len())?;
    (route.header.table == RouteHeader::RT_TABLE_MAIN).then_some(to.addr())
}

fn is_fallback(route: &RouteMessage) -> bool {
    route
        .attributes
        .contains(&RouteAttribute::Priority(FALLBACK_METRIC))
}

fn leads_to(route: &RouteMessage, hop: Hop) -> bool {
    let is_on = |device| route.attributes.contains(&RouteAttribute::Oif(device));
    route.header.table == RouteHeader::RT_TABLE_MAIN
        && match hop {
            Hop::Gateway(via, device) => gateway(route) == Some(via) && device.is_none_or(is_on),
            Hop::Link(device) => gateway(route).is_none() && is_on(device),
            Hop::Unreachable => route.header.kind == RouteType::Unreachable,
        }
}

fn message(destination: IpNet, hop: Hop) -> RouteMessage {
    let route = RouteMessageBuilder::<IpAddr>::new_static()
        .protocol(PROTOCOL)
        .destination_prefix(destination.network(), destination.prefix_len());
    let route = match hop {
        Hop::Unreachable => route.kind(RouteType::Unreachable),
        Hop::Link(device) => route.output_interface(device),
        Hop::Gateway(via, None) => route.gateway(via),
        Hop::Gateway(via, Some(device)) => route.output_interface(device).onlink().gateway(via),
    };
    route.build()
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
