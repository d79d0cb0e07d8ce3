//! The node's address: found by the default route unless it is configured, and followed when the
//! machine gets another.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use api::values::ip::is_global_unicast;
use client::EventType;
use ipnet::IpNet;
use tokio::time::sleep;

use super::health::Part;
use super::views::parsed;
use super::{CHECK_INTERVAL, Family, netlink};
use crate::context::Context;
use crate::heartbeat::own_node;

/// The source address of a family's default route.
pub(super) fn default_source(family: Family) -> io::Result<IpAddr> {
    // Connecting a UDP socket looks up a route and sends nothing. These are documentation
    // addresses, which only a default route covers.
    let destination: IpAddr = match family {
        Family::V4 => Ipv4Addr::new(203, 0, 113, 1).into(),
        Family::V6 => Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1).into(),
    };
    let socket = UdpSocket::bind((family.unspecified(), 0))?;
    socket.connect((destination, 9))?;
    Ok(socket.local_addr()?.ip())
}

/// Keeps [`Context::node_ips`] current, and reports an address that the machine has lost.
pub(super) async fn run(ctx: Context) {
    // Behind NAT a configured address is never on the machine.
    let mut were_local = Vec::new();
    loop {
        if ctx.config.node_ips.is_empty()
            && let Err(error) = follow_default_route(&ctx).await
        {
            tracing::debug!(%error, "cannot find the source address of the default route");
        }
        let (absent, local): (Vec<_>, Vec<_>) = ctx.node_ips().into_iter().partition(is_absent);
        were_local.retain(|address| absent.contains(address));
        let result = were_local.first().map_or(Ok(()), |lost| {
            Err(format!(
                "{lost} is no longer on the machine; restore it, or set node-ip to another"
            ))
        });
        ctx.network_health
            .report(Part::Machine, "use the node's address", &result);
        were_local.extend(local);
        sleep(ctx.seams.clock.until_tick(CHECK_INTERVAL)).await;
    }
}

fn is_absent(address: &IpAddr) -> bool {
    UdpSocket::bind((*address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// The family never changes: a DHCP lease that lapses must not move the node to IPv6.
async fn follow_default_route(ctx: &Context) -> io::Result<()> {
    let old = *ctx.node_ips().first().ok_or(ErrorKind::NotFound)?;
    let new = default_source(Family::of(old))?;
    if new == old || !is_global_unicast(new) {
        return Ok(());
    }
    let all = netlink::connected(|handle| async move { netlink::addresses(&handle).await }).await?;
    let link = |wanted: IpAddr| {
        all.iter()
            .find(|it| it.0 == wanted)
            .map(|it| it.1.header.index)
    };
    // A temporary IPv6 address or a virtual IP beside the node's own is no reason to move.
    if link(new) == link(old) || is_pod_gateway(ctx, new) {
        return Ok(());
    }
    tracing::info!(%old, %new, "the node's address has changed");
    let message = format!("The node's address changed from {old} to {new}");
    ctx.node_event(EventType::Normal, "NodeAddressChanged", message);
    ctx.addresses.send_replace(vec![new]);
    Ok(())
}

/// A route over a link without an address borrows its source from another, such as a pod's.
fn is_pod_gateway(ctx: &Context, address: IpAddr) -> bool {
    let node = own_node(ctx).get("", &ctx.config.name);
    let cidrs = node
        .as_ref()
        .and_then(|node| node.spec.as_ref()?.pod_cidrs.as_ref());
    let cidrs: Vec<IpNet> = parsed(cidrs.into_iter().flatten());
    let is_gateway = |cidr: &IpNet| {
        cidr.network() == address || cidr.hosts().find(|it| *it != cidr.network()) == Some(address)
    };
    cidrs.iter().any(is_gateway)
}
