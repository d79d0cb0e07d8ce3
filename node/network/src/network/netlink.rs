//! Route netlink: a connection with a deadline, and the addresses of a link.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use futures::TryStreamExt;
use ipnet::IpNet;
use netlink_sys::AsyncSocket;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{
    AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope, CacheInfo,
};
use rtnetlink::{AddressGetRequest, Handle};
use tokio::time::timeout;

/// Enough for the routes of thousands of nodes on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// The index of `lo` in every network namespace.
pub(crate) const LOOPBACK: u32 = 1;

/// Runs requests on a connection that lasts as long as they do.
pub(crate) async fn connected<T, F>(requests: impl FnOnce(Handle) -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let (connection, handle, _notifications) = rtnetlink::new_connection()?;
    drive(connection, requests(handle.clone())).await
}

async fn drive<T>(
    connection: impl Future<Output = ()>,
    requests: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::select! {
        result = timeout(DEADLINE, requests) => result?,
        () = connection => Err(io::Error::other("the netlink connection closed")),
    }
}

/// Converts an error, keeping the kernel's error number.
pub(crate) fn error(error: rtnetlink::Error) -> io::Error {
    match error {
        rtnetlink::Error::NetlinkError(message) => message.to_io(),
        other => io::Error::other(other.to_string()),
    }
}

/// The addresses of all links, each with the message that deletes it.
pub(crate) async fn addresses(handle: &Handle) -> io::Result<Vec<(IpAddr, AddressMessage)>> {
    list_addresses(handle.address().get()).await
}

/// The addresses in another network namespace, given by its ID in this one.
pub(super) async fn addresses_in(namespace: i32) -> io::Result<Vec<IpAddr>> {
    let (mut connection, handle, _notifications) = rtnetlink::new_connection()?;
    // Otherwise the kernel ignores the attributes of a dump request.
    let socket = connection.socket_mut().socket_mut();
    socket.set_netlink_get_strict_chk(true)?;
    let mut request = handle.address().get();
    let target = AddressAttribute::TargetNetNsId(namespace);
    request.message_mut().attributes.push(target);
    let found = drive(connection, list_addresses(request)).await?;
    Ok(found.into_iter().map(|(address, _)| address).collect())
}

async fn list_addresses(request: AddressGetRequest) -> io::Result<Vec<(IpAddr, AddressMessage)>> {
    let messages = request.execute();
    let messages: Vec<_> = messages.try_collect().await.map_err(error)?;
    let with_address = |message: AddressMessage| {
        // On a point-to-point link `Address` is the peer's, and `Local` follows it.
        let local = message.attributes.iter().filter_map(|found| match found {
            AddressAttribute::Address(address) => Some((false, *address)),
            AddressAttribute::Local(address) => Some((true, *address)),
            _ => None,
        });
        Some((local.max()?.1, message))
    };
    Ok(messages.into_iter().filter_map(with_address).collect())
}

/// Whether an address puts its link into a network, unlike host and link-local addresses.
pub(super) fn has_network(address: &AddressMessage) -> bool {
    let header = &address.header;
    !is_host_address(address) && !matches!(header.scope, AddressScope::Link | AddressScope::Host)
}

/// Whether the prefix is /32 or /128.
pub(super) fn is_host_address(address: &AddressMessage) -> bool {
    let is_v4 = address.header.family == AddressFamily::Inet;
    address.header.prefix_len == if is_v4 { 32 } else { 128 }
}

/// The addresses of all links but `lo`, with their prefix lengths.
pub(crate) async fn networks() -> io::Result<Vec<IpNet>> {
    let all = connected(|handle| async move { addresses(&handle).await }).await?;
    let on_links = all.iter().filter(|(_, it)| it.header.index != LOOPBACK);
    let networks = on_links.filter_map(|(ip, it)| IpNet::new(*ip, it.header.prefix_len).ok());
    Ok(networks.collect())
}

/// Adds a host address (/32 or /128) that is usable at once. One on `lo` is never selected as the
/// source of other traffic.
pub(crate) async fn add_address(handle: &Handle, link: u32, address: IpAddr) -> io::Result<()> {
    let prefix = IpNet::from(address).prefix_len();
    let mut request = handle.address().add(link, address, prefix).replace();
    let message = request.message_mut();
    let is_broadcast = |found: &AddressAttribute| matches!(found, AddressAttribute::Broadcast(_));
    message.attributes.retain(|found| !is_broadcast(found));
    match address {
        IpAddr::V4(_) if link == LOOPBACK => message.header.scope = AddressScope::Host,
        IpAddr::V4(_) => {}
        IpAddr::V6(_) => message.header.flags = AddressHeaderFlags::Nodad,
    }
    if address.is_ipv6() && link == LOOPBACK {
        let mut deprecated = CacheInfo::default();
        deprecated.ifa_valid = u32::MAX;
        let lifetime = AddressAttribute::CacheInfo(deprecated);
        message.attributes.push(lifetime);
    }
    request.execute().await.map_err(error)
}

/// All addresses of the machine.
pub(crate) async fn own_addresses() -> io::Result<BTreeSet<IpAddr>> {
    let own = connected(|handle| async move { addresses(&handle).await }).await?;
    Ok(own.iter().map(|it| it.0).collect())
}
