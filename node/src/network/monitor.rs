//! Watches the kernel's links, addresses, routes and neighbours for changes that call for a repair.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;

use futures::StreamExt;
use ipnet::IpNet;
use rtnetlink::MulticastGroup;
use rtnetlink::packet_core::NetlinkPayload;
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::route::RouteMessage;
use tokio::sync::{Notify, watch};

use super::{cni, netlink, routes};
use crate::context::Context;

/// What the pod network has configured, or depends on.
#[derive(Default)]
pub(super) struct Watched {
    pub(super) underlay: Option<u32>,
    pub(super) device: Option<u32>,
    pub(super) ranges: BTreeSet<IpNet>,
}

/// Notifies `changed` of events that may have broken the network. Returns only on failure.
pub(super) async fn run(
    ctx: &Context,
    watched: &watch::Receiver<Watched>,
    changed: &Notify,
) -> io::Result<()> {
    use MulticastGroup::{Ipv4Ifaddr, Ipv4Route, Ipv6Ifaddr, Ipv6Route, Link, Neigh};
    let groups = [Link, Neigh, Ipv4Ifaddr, Ipv6Ifaddr, Ipv4Route, Ipv6Route];
    let (connection, _handle, events) = rtnetlink::new_multicast_connection(&groups)?;
    let mut events = pin!(events.take_until(connection));
    while let Some((event, _)) = events.next().await {
        let NetlinkPayload::InnerMessage(message) = event.payload else {
            // Events were lost.
            changed.notify_one();
            continue;
        };
        if watched.borrow().is_affected_by(&message) {
            changed.notify_one();
        }
        if let RouteNetlinkMessage::DelRoute(route) = message {
            restore_pod_route(ctx, route).await;
        }
    }
    Err(io::Error::other("the netlink connection closed"))
}

impl Watched {
    /// The start or end of a pod is no such event.
    fn is_affected_by(&self, message: &RouteNetlinkMessage) -> bool {
        use RouteNetlinkMessage::{
            DelAddress, DelLink, DelNeighbour, DelRoute, NewAddress, NewLink, NewNeighbour,
            NewRoute,
        };
        let is_watched = |index| [self.underlay, self.device].contains(&Some(index));
        match message {
            NewLink(link) | DelLink(link) => is_watched(link.header.index),
            NewAddress(address) | DelAddress(address) => {
                is_watched(address.header.index) || netlink::has_network(address)
            }
            NewNeighbour(entry) | DelNeighbour(entry) => self.device == Some(entry.header.ifindex),
            NewRoute(route) | DelRoute(route) => {
                route.header.protocol == routes::PROTOCOL
                    || route.header.destination_prefix_length == 0
                    || routes::destination(route).is_some_and(|to| self.ranges.contains(&to))
            }
            _ => false,
        }
    }
}

/// The CNI plugin adds the route to a pod once, and only the event still names the pod's link.
async fn restore_pod_route(ctx: &Context, route: RouteMessage) {
    let host = routes::destination(&route).filter(|to| to.prefix_len() == to.max_prefix_len());
    let Some(pod) = host.map(|host| host.addr()) else {
        return;
    };
    let config = ctx.config.clone();
    if !ctx
        .tasks
        .blocking(move || cni::is_assigned(&config, pod))
        .await
    {
        return;
    }
    let add = netlink::connected(|handle| async move {
        handle
            .route()
            .add(route)
            .execute()
            .await
            .map_err(netlink::error)
    });
    match add.await {
        Ok(()) => tracing::warn!(%pod, "restored the deleted route to a pod"),
        // As a rule the link has gone with its pod.
        Err(error) => tracing::debug!(%pod, %error, "cannot restore the route to a pod"),
    }
}
