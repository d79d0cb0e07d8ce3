//! Restores the host routes to the node's own pods, which the CNI plugin adds only once.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use futures::TryStreamExt;
use ipnet::IpNet;
use node_base::context::Context;
use rtnetlink::packet_route::link::LinkAttribute;
use rtnetlink::packet_route::route::{RouteMessage, RouteScope};
use rtnetlink::{Handle, RouteMessageBuilder};

use super::netlink::{self, error};
use super::routes::{self, Routes};
use super::{cni, links};

/// The name of the link that a pod's host route leads over; `None` without such a route.
pub(crate) async fn link_of(pod: IpAddr) -> io::Result<Option<String>> {
    let routes = Routes::read().await?;
    routes.link_to(pod).map(links::name).transpose()
}

/// Adds a route again that an event reported as deleted, if it led to a pod.
pub(super) async fn restore_deleted(ctx: &Context, route: RouteMessage) {
    let Some(pod) = routes::host(&route) else {
        return;
    };
    let config = ctx.config.clone();
    let is_assigned = move || cni::is_assigned(&config, pod);
    if !ctx.tasks.blocking(is_assigned).await {
        return;
    }
    if let Err(error) = netlink::connected(|handle| add(handle, pod, route)).await {
        // As a rule the link has gone with its pod.
        tracing::debug!(%pod, %error, "cannot restore the route to a pod");
    }
}

/// Adds the routes whose deletion the agent did not see. Nothing records a pod's link, so it is
/// found by the addresses at its other end.
pub(super) async fn restore_missing(
    ctx: &Context,
    ranges: &[IpNet],
    routes: &Routes,
) -> io::Result<()> {
    let config = ctx.config.clone();
    let assigned = ctx.tasks.blocking(move || cni::assigned(&config)).await?;
    let missing = &assigned - &routes.hosts();
    if missing.is_empty() {
        return Ok(());
    }
    netlink::connected(|handle| async move {
        for (gateway, message) in netlink::addresses().await? {
            // `ptp` puts the pods' gateway address on the node's end of each link.
            let link = message.header.index;
            if let Some(range) = ranges.iter().find(|range| range.contains(&gateway))
                && !routes.has_host_on(link, |it| it != gateway && range.contains(&it))
                && let Err(error) = restore_on(&handle, link, range, &missing).await
            {
                // As a rule the pod is just starting or ending.
                tracing::debug!(link, %error, "cannot restore the route to a pod");
            }
        }
        Ok(())
    })
    .await
}

async fn restore_on(
    handle: &Handle,
    link: u32,
    range: &IpNet,
    missing: &BTreeSet<IpAddr>,
) -> io::Result<()> {
    let Some(namespace) = peer_namespace(handle, link).await? else {
        return Ok(());
    };
    for pod in netlink::addresses_in(namespace).await? {
        if range.contains(&pod) && missing.contains(&pod) {
            let route = RouteMessageBuilder::<IpAddr>::new_static()
                .destination_prefix(pod, range.max_prefix_len())
                .output_interface(link)
                .scope(RouteScope::Host);
            add(handle.clone(), pod, route.build()).await?;
        }
    }
    Ok(())
}

async fn peer_namespace(handle: &Handle, link: u32) -> io::Result<Option<i32>> {
    let mut links = handle.link().dump().match_ifindex(link).execute();
    let link = links.try_next().await.map_err(error)?;
    let mut attributes = link.into_iter().flat_map(|link| link.attributes);
    Ok(attributes.find_map(|found| match found {
        LinkAttribute::LinkNetNsId(id) => Some(id),
        _ => None,
    }))
}

async fn add(handle: Handle, pod: IpAddr, route: RouteMessage) -> io::Result<()> {
    handle.route().add(route).execute().await.map_err(error)?;
    tracing::warn!(%pod, "restored the deleted route to a pod");
    Ok(())
}
