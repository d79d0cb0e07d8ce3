//! Watches the kernel's links, addresses, routes and neighbours for changes that call for a repair.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;

use futures::StreamExt;
use ipnet::IpNet;
use node_base::context::Context;
use rtnetlink::MulticastGroup;
use rtnetlink::packet_core::NetlinkPayload;
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::link::LinkAttribute;
use seams::{Duty, Evidence};
use tokio::sync::{Notify, watch};

use super::{netlink, pod_routes, routes, wireguard};

pub(super) const DUTY: Duty = Duty::new("route-monitor", "monitor links and routes");

/// What the pod network has configured, or depends on.
#[derive(Default)]
pub(super) struct Watched {
    pub(super) underlay: Option<u32>,
    pub(super) device: Option<u32>,
    pub(super) wireguard: Option<u32>,
    pub(super) ranges: BTreeSet<IpNet>,
}

/// Notifies `changed` of events that may have broken the network. Returns only on failure.
pub(super) async fn run(
    ctx: &Context,
    watched: &watch::Receiver<Watched>,
    changed: &Notify,
    evidence: &Evidence,
) -> io::Result<()> {
    use MulticastGroup::{Ipv4Ifaddr, Ipv4Route, Ipv6Ifaddr, Ipv6Route, Link, Neigh};
    let groups = [Link, Neigh, Ipv4Ifaddr, Ipv6Ifaddr, Ipv4Route, Ipv6Route];
    let (connection, _handle, events) = rtnetlink::new_multicast_connection(&groups)?;
    evidence.succeeded();
    let mut events = pin!(events.take_until(connection));
    while let Some(event) = events.next().await {
        let (event, _) = event.map_err(io::Error::other)?;
        let NetlinkPayload::InnerMessage(message) = event.payload else {
            // Events were lost.
            changed.notify_one();
            continue;
        };
        if watched.borrow().is_affected_by(&message) {
            changed.notify_one();
        }
        if let RouteNetlinkMessage::DelRoute(route) = message {
            pod_routes::restore_deleted(ctx, route).await;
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
        let is_watched =
            |index| [self.underlay, self.device, self.wireguard].contains(&Some(index));
        match message {
            NewLink(link) | DelLink(link) => {
                let name = LinkAttribute::IfName(wireguard::DEVICE.into());
                is_watched(link.header.index) || link.attributes.contains(&name)
            }
            NewAddress(address) | DelAddress(address) => {
                is_watched(address.header.index) || netlink::has_network(address)
            }
            NewNeighbour(entry) | DelNeighbour(entry) => self.device == Some(entry.header.ifindex),
            NewRoute(route) | DelRoute(route) => {
                // A repair's temporary host routes must not trigger the next one.
                (route.header.protocol == routes::PROTOCOL && routes::host(route).is_none())
                    || route.header.destination_prefix_length == 0
                    || routes::destination(route).is_some_and(|to| self.ranges.contains(&to))
            }
            _ => false,
        }
    }
}
