//! Brings the VXLAN device, its neighbours and the routes in line with a plan. Only differences
//! are written, so a restart of the agent drops no packet.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use futures::TryStreamExt;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::RouteNetlinkMessage::{GetLink, GetNeighbour, NewLink, NewNeighbour};
use rtnetlink::packet_route::address::AddressScope;
use rtnetlink::packet_route::link::{
    InfoData, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::{Handle, LinkUnspec, LinkVxlan, NeighbourMessageBuilder};

use super::netlink::{self, LOOPBACK, error};
use super::node_address::default_source;
use super::plan::{Mac, Plan, Tunnel};
use super::routes::{self, Hop, Routes};
use super::{Family, wireguard};

pub(super) const DEVICE: &str = "trireme-vxlan";
pub(crate) const VXLAN_ID: u32 = 1;
pub(crate) const VXLAN_PORT: u16 = 4789;
const ETHERNET_MTU: u32 = 1500;

/// The link that has the node's address or, behind NAT, the default route.
pub(super) struct Underlay {
    index: Option<u32>,
    /// Of tunnel packets; unspecified behind NAT.
    source: IpAddr,
    pub(super) mtu: u32,
}

/// The state of the links after [`apply`].
pub(super) struct Applied {
    pub(super) pod_mtu: u32,
    /// See [`Underlay`].
    pub(super) underlay: Option<u32>,
    pub(super) device: Option<u32>,
    pub(super) wireguard: Option<u32>,
    /// The links that depend on router advertisements, if pods use IPv6.
    pub(super) uplinks: Vec<u32>,
    /// There are other nodes, and the kernel rejected the routes to all of them.
    pub(super) is_isolated: bool,
    /// The routes and neighbours that the kernel rejected; all others are in place.
    pub(super) failures: Vec<String>,
}

pub(super) async fn apply(
    handle: Handle,
    plan: &Plan,
    node_ip: IpAddr,
    wireguard: Option<wireguard::Link>,
    found: &mut Routes,
) -> io::Result<Applied> {
    let underlay = underlay(&handle, node_ip).await?;
    let mut pod_mtu = underlay.mtu;
    let mut failures = Vec::new();
    let mut device = None;
    if let Some(tunnel) = &plan.tunnel {
        // The outer IP, UDP and VXLAN headers and the inner Ethernet header.
        pod_mtu = pod_mtu.saturating_sub(if node_ip.is_ipv4() { 50 } else { 70 });
        let index = ensure_device(&handle, tunnel.mac, underlay.source, pod_mtu)
            .await
            .map_err(|error| {
                let message = format!("VXLAN device {DEVICE} on UDP port {VXLAN_PORT}: {error}");
                io::Error::new(error.kind(), message)
            })?;
        if set_addresses(&handle, index, plan).await? {
            // The kernel deletes a link's routes with its last address.
            *found = Routes::read().await?;
        }
        set_neighbours(&handle, index, tunnel, &mut failures).await?;
        device = Some(index);
    } else {
        remove_device(&handle, DEVICE).await?;
    }
    let earlier = failures.len();
    let hop = |via: Option<IpAddr>| via.map_or(Hop::Unreachable, |via| Hop::Gateway(via, device));
    let mut hops = BTreeMap::from_iter(plan.routes.iter().map(|(to, via)| (*to, hop(*via))));
    if let Some(link) = wireguard {
        hops.extend(
            plan.encryption
                .routed()
                .map(|to| (*to, Hop::Link(link.index))),
        );
        pod_mtu = pod_mtu.min(link.mtu);
    }
    routes::set(&handle, found, &hops, &mut failures).await?;
    let remote = hops
        .values()
        .filter(|hop| !matches!(hop, Hop::Unreachable))
        .count();
    let uplinks = match plan.pod_cidrs.iter().any(|cidr| cidr.addr().is_ipv6()) {
        true => found.advertised_links(),
        false => Vec::new(),
    };
    Ok(Applied {
        pod_mtu,
        underlay: underlay.index,
        device,
        wireguard: wireguard.map(|link| link.index),
        uplinks,
        is_isolated: remote > 0 && failures.len() - earlier >= remote,
        failures,
    })
}

pub(super) async fn remove(handle: Handle) -> io::Result<()> {
    remove_device(&handle, DEVICE).await?;
    let found = Routes::read().await?;
    routes::set(&handle, &found, &BTreeMap::new(), &mut Vec::new()).await
}

pub(super) async fn underlay(handle: &Handle, node_ip: IpAddr) -> io::Result<Underlay> {
    let addresses = netlink::addresses().await?;
    let link_of = |wanted: IpAddr| Some(addresses.iter().find(|it| it.0 == wanted)?.1.header.index);
    let family = Family::of(node_ip);
    let (index, source) = match link_of(node_ip) {
        Some(index) => (Some(index), node_ip),
        None => (
            default_source(family).ok().and_then(link_of),
            family.unspecified(),
        ),
    };
    let mut link = None;
    if let Some(index) = index.filter(|index| *index != LOOPBACK) {
        let mut links = handle.link().dump().match_ifindex(index).execute();
        link = links.try_next().await.map_err(error)?;
    }
    Ok(Underlay {
        index,
        source,
        mtu: link.as_ref().and_then(mtu).unwrap_or(ETHERNET_MTU),
    })
}

pub(super) fn name(index: u32) -> io::Result<String> {
    Ok(nix::net::if_::if_indextoname(index)?
        .to_string_lossy()
        .into_owned())
}

pub(super) async fn has_ports(bridge: u32) -> io::Result<bool> {
    let port = LinkAttribute::Controller(bridge);
    let ports = netlink::dump(GetLink(LinkMessage::default()), |message| match message {
        NewLink(link) if link.attributes.contains(&port) => Some(link),
        _ => None,
    });
    Ok(!ports.await?.is_empty())
}

pub(super) async fn find_device(handle: &Handle, name: &str) -> io::Result<Option<LinkMessage>> {
    let mut links = handle.link().dump().match_name(name).execute();
    match links.try_next().await.map_err(error) {
        Err(error) if error.raw_os_error() == Some(nix::libc::ENODEV) => Ok(None),
        result => result,
    }
}

pub(super) async fn remove_device(handle: &Handle, name: &str) -> io::Result<()> {
    match find_device(handle, name).await? {
        Some(link) => {
            let request = handle.link().del_ifindex(link.header.index);
            request.execute().await.map_err(error)
        }
        None => Ok(()),
    }
}

fn mtu(link: &LinkMessage) -> Option<u32> {
    link.attributes.iter().find_map(|found| match found {
        LinkAttribute::Mtu(mtu) => Some(*mtu),
        _ => None,
    })
}

fn vxlan_settings(link: &LinkMessage) -> &[InfoVxlan] {
    let infos = link.attributes.iter().flat_map(|found| match found {
        LinkAttribute::LinkInfo(infos) => infos.as_slice(),
        _ => &[],
    });
    let mut settings = infos.filter_map(|info| match info {
        LinkInfo::Data(InfoData::Vxlan(settings)) => Some(settings.as_slice()),
        _ => None,
    });
    settings.next().unwrap_or_default()
}

/// Returns the device's index.
async fn ensure_device(handle: &Handle, mac: Mac, local: IpAddr, mtu: u32) -> io::Result<u32> {
    let source = match local {
        IpAddr::V4(address) => InfoVxlan::Local(address),
        IpAddr::V6(address) => InfoVxlan::Local6(address),
    };
    let is_usable = |link: &LinkMessage| {
        let has = |setting| vxlan_settings(link).contains(setting);
        let is_source = |it: &&InfoVxlan| matches!(it, InfoVxlan::Local(_) | InfoVxlan::Local6(_));
        let is_enslaved = |it: &LinkAttribute| matches!(it, LinkAttribute::Controller(_));
        has(&InfoVxlan::Id(VXLAN_ID))
            && has(&InfoVxlan::Port(VXLAN_PORT))
            && has(&InfoVxlan::Learning(false))
            && vxlan_settings(link)
                .iter()
                .find(is_source)
                .map_or(local.is_unspecified(), |it| *it == source)
            && !link.attributes.iter().any(is_enslaved)
            && link
                .attributes
                .contains(&LinkAttribute::Address(mac.into()))
    };
    let link = match find_device(handle, DEVICE).await?.filter(is_usable) {
        Some(link) => link,
        None => {
            remove_device(handle, DEVICE).await?;
            let device = LinkVxlan::new(DEVICE, VXLAN_ID)
                .port(VXLAN_PORT)
                .learning(false)
                .append_info_data(source.clone())
                .address(mac.into());
            let request = handle.link().add(device.build());
            request.execute().await.map_err(error)?;
            tracing::info!(device = DEVICE, "created the VXLAN device");
            find_device(handle, DEVICE)
                .await?
                .ok_or(io::ErrorKind::NotFound)?
        }
    };
    set_up(handle, &link, mtu).await?;
    Ok(link.header.index)
}

pub(super) async fn set_up(handle: &Handle, link: &LinkMessage, mtu: u32) -> io::Result<()> {
    if !link.header.flags.contains(LinkFlags::Up) || self::mtu(link) != Some(mtu) {
        let change = LinkUnspec::new_with_ifindex(link.header.index)
            .mtu(mtu)
            .up();
        let request = handle.link().set(change.build());
        request.execute().await.map_err(error)?;
    }
    Ok(())
}

/// Returns whether it changed any.
pub(super) async fn set_addresses(handle: &Handle, device: u32, plan: &Plan) -> io::Result<bool> {
    let mut has_changed = false;
    let routed = plan
        .pod_cidrs
        .iter()
        .filter(|cidr| plan.routes.contains_key(cidr));
    let mut missing: BTreeSet<_> = routed.map(|cidr| cidr.network()).collect();
    for (address, message) in netlink::addresses().await? {
        let header = &message.header;
        if header.index == device
            && header.scope != AddressScope::Link
            && !(netlink::is_host_address(&message) && missing.remove(&address))
        {
            has_changed = true;
            let request = handle.address().del(message);
            request.execute().await.map_err(error)?;
        }
    }
    for address in missing {
        netlink::add_address(handle, device, address).await?;
        has_changed = true;
    }
    Ok(has_changed)
}

async fn set_neighbours(
    handle: &Handle,
    device: u32,
    tunnel: &Tunnel,
    failures: &mut Vec<String>,
) -> io::Result<()> {
    for (family, wanted) in [
        (AddressFamily::Bridge, &tunnel.peers),
        (AddressFamily::Unspec, &tunnel.neighbours),
    ] {
        let neighbours = handle.neighbour();
        let mut filter = NeighbourMessage::default();
        filter.header.family = family;
        let found = netlink::dump(GetNeighbour(filter), |message| match message {
            NewNeighbour(entry) if entry.header.ifindex == device => Some(entry),
            _ => None,
        });
        let found = found.await?;
        let mut missing = wanted.clone();
        for message in found {
            let is_ours = family == AddressFamily::Bridge
                || message.header.state == NeighbourState::Permanent;
            if is_ours && entry(&message).is_some_and(|entry| !missing.remove(&entry)) {
                neighbours.del(message).execute().await.map_err(error)?;
            }
        }
        for (address, mac) in missing {
            let mut message = NeighbourMessageBuilder::new().ifindex(device);
            if family == AddressFamily::Bridge {
                message = message.family(family).flags(NeighbourFlags::Own);
            }
            let message = message.destination(address).link_layer_address(&mac);
            if let Err(cause) = neighbours.replace(message.build()).execute().await {
                failures.push(format!("neighbour {address}: {}", error(cause)));
            }
        }
    }
    Ok(())
}

fn entry(message: &NeighbourMessage) -> Option<(IpAddr, Mac)> {
    let (mut address, mut mac) = (None, None);
    for attribute in &message.attributes {
        match attribute {
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = bytes[..].try_into().ok(),
            NeighbourAttribute::Destination(destination) => address = ip_address(destination),
            _ => {}
        }
    }
    address.zip(mac)
}

fn ip_address(address: &NeighbourAddress) -> Option<IpAddr> {
    match address {
        NeighbourAddress::Inet(address) => Some((*address).into()),
        NeighbourAddress::Inet6(address) => Some((*address).into()),
        // Entries of the forwarding database do not name their family.
        NeighbourAddress::Other(bytes) => {
            let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from);
            v4.or(v6).ok()
        }
        _ => None,
    }
}
