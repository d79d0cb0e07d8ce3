//! The node's address: found by the default route unless it is configured, and followed when the
//! machine gets another.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use api::values::ip::is_global_unicast;
use client::EventType;
use node_base::config::PodNetwork;
use node_base::context::{Context, publish};
use node_base::network_health::Part;
use rtnetlink::packet_route::address::{AddressHeaderFlags, AddressMessage};
use seams::{Duty, Evidence};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::sleep;

use super::views::{NodeView, PRIVATE_ADDRESS_ANNOTATION, PRIVATE_ADDRESSES_MAX};
use super::{CHECK_INTERVAL, Family, annotations, netlink, routes};

pub(super) const DUTY: Duty =
    Duty::new(Part::Machine.code(), "use the node's address").every(CHECK_INTERVAL);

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

/// How an address is configured on the machine.
#[derive(Debug, Clone, Copy)]
struct Assignment {
    link: u32,
    is_host_address: bool,
    is_deprecated: bool,
}

type Assignments = BTreeMap<IpAddr, Assignment>;

impl Assignment {
    fn of(message: &AddressMessage) -> Self {
        let header = &message.header;
        Self {
            link: header.index,
            is_host_address: netlink::is_host_address(message),
            is_deprecated: header.flags.contains(AddressHeaderFlags::Deprecated),
        }
    }

    /// The kernel also picks sources that are not the node's: a virtual IP while a DHCP lease has
    /// lapsed, a temporary IPv6 address, or the address of a VPN or of a pod's link.
    fn replaces(self, old: Self, is_old_present: bool, uplinks: &[u32]) -> bool {
        let is_virtual = self.is_deprecated || (self.is_host_address && !old.is_host_address);
        let is_additional = is_old_present && self.link == old.link;
        uplinks.contains(&self.link) && !is_virtual && !is_additional
    }
}

/// Keeps [`Context::node_ips`] current, and reports an address that the machine has lost.
pub(super) async fn run(ctx: Context, evidence: Evidence) {
    let mut last_seen = Assignments::new();
    let private = watch::Sender::new(None);
    if ctx.config.pod_network == PodNetwork::Vxlan {
        ctx.keep(annotations::DUTY.of("private addresses"), |evidence| {
            let changes = |private: &Vec<_>, node: &NodeView| annotation(private, node);
            annotations::keep(ctx.clone(), private.subscribe(), changes, evidence)
        });
    }
    loop {
        let checked = check(&ctx, &mut last_seen, &evidence).await;
        let own = ctx.node_ips()[0];
        match (checked, default_source(Family::of(own))) {
            (Err(error), _) => evidence.failed(error),
            _ if last_seen.contains_key(&own) => publish(&private, Some(Vec::new())),
            (Ok(present), Ok(source)) => {
                publish(&private, Some(addresses_beside(source, &present)))
            }
            (Ok(_), Err(_)) => {}
        }
        sleep(ctx.seams.clock.until_tick(CHECK_INTERVAL)).await;
    }
}

/// `source`, then the other addresses of its link and family, without virtual IPs.
fn addresses_beside(source: IpAddr, present: &Assignments) -> Vec<IpAddr> {
    let link = present.get(&source).map(|it| it.link);
    let on_link = present
        .iter()
        .filter(|(_, it)| Some(it.link) == link && !it.is_deprecated);
    let others = on_link
        .map(|(ip, _)| *ip)
        .filter(|ip| *ip != source && Family::of(source).has(*ip) && is_global_unicast(*ip));
    [source]
        .into_iter()
        .chain(others)
        .take(PRIVATE_ADDRESSES_MAX)
        .collect()
}

/// Behind NAT, tunnel packets arrive at a private address, so NetworkPolicy must know it as a node's.
fn annotation(private: &[IpAddr], node: &NodeView) -> Option<Value> {
    let list = Vec::from_iter(private.iter().map(IpAddr::to_string)).join(",");
    (private != node.network.private_addresses)
        .then(|| json!({ PRIVATE_ADDRESS_ANNOTATION: (!list.is_empty()).then_some(list) }))
}

/// Returns the machine's addresses.
///
/// `last_seen` has the node's addresses that have been on the machine. One behind NAT never is.
async fn check(
    ctx: &Context,
    last_seen: &mut Assignments,
    evidence: &Evidence,
) -> io::Result<Assignments> {
    let all = netlink::addresses().await?;
    let present = Assignments::from_iter(all.iter().map(|(ip, it)| (*ip, Assignment::of(it))));
    last_seen.extend(&present);
    if ctx.config.node_ips.is_empty() {
        follow_default_route(ctx, last_seen, &present).await?;
    }
    let own = ctx.node_ips();
    last_seen.retain(|address, _| own.contains(address));
    let lost = last_seen.keys().find(|it| !present.contains_key(*it));
    let result = lost.map_or(Ok(()), |lost| {
        Err(format!(
            "{lost} is no longer on the machine; restore it, or set node-ip to another"
        ))
    });
    evidence.record(&result);
    ctx.network_health
        .report(Part::Machine, "use the node's address", &result);
    Ok(present)
}

/// The family never changes: a DHCP lease that lapses must not move the node to IPv6.
async fn follow_default_route(
    ctx: &Context,
    last_seen: &Assignments,
    present: &Assignments,
) -> io::Result<()> {
    let old = ctx.node_ips()[0];
    // Without a default route the node keeps its address.
    let new = default_source(Family::of(old)).unwrap_or(old);
    let is_candidate = new != old && is_global_unicast(new);
    let Some(candidate) = present.get(&new).filter(|_| is_candidate) else {
        return Ok(());
    };
    let uplinks = routes::Routes::read().await?.default_links();
    let previous = last_seen.get(&old).unwrap_or(candidate);
    if candidate.replaces(*previous, present.contains_key(&old), &uplinks) {
        tracing::info!(%old, %new, "the node's address has changed");
        let message = format!("The node's address changed from {old} to {new}");
        ctx.node_event(EventType::Normal, "NodeAddressChanged", message);
        ctx.addresses.send_replace(vec![new]);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_address_of_an_uplink_replaces_the_nodes() {
        let on = |link| Assignment {
            link,
            is_host_address: false,
            is_deprecated: false,
        };
        let host = Assignment {
            is_host_address: true,
            ..on(2)
        };
        let deprecated = Assignment {
            is_deprecated: true,
            ..host
        };
        for (case, old, is_old_present, new, expected) in [
            ("a new lease", on(2), false, on(2), true),
            ("a new /32 lease", host, false, host, true),
            ("another uplink", on(2), true, on(3), true),
            ("a second address", on(2), true, on(2), false),
            ("a VPN", on(2), true, on(9), false),
            ("a pod's link", host, false, on(9), false),
            ("keepalived", on(2), false, host, false),
            ("the API's virtual IP", host, false, deprecated, false),
        ] {
            let replaces = new.replaces(old, is_old_present, &[2, 3]);
            assert_eq!(replaces, expected, "{case}");
        }
    }
}
