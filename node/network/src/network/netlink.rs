//! Route netlink: a connection with a deadline, dumps, and the addresses of a link.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use futures::StreamExt;
use ipnet::IpNet;
use nix::libc::NETLINK_ROUTE;
use rtnetlink::packet_core::{
    NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use rtnetlink::packet_route::address::{
    AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::proto::{self, NetlinkProtoError};
use rtnetlink::sys::SocketAddr;
use rtnetlink::{AddressMessageBuilder, Handle};
use tokio::time::timeout;

/// Enough for the routes of thousands of nodes on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// On a host whose addresses or links change all the time, no dump is ever consistent.
const DUMP_ATTEMPTS: usize = 3;

/// The index of `lo` in every network namespace.
pub const LOOPBACK: u32 = 1;

/// Runs requests on a connection that lasts as long as they do.
pub async fn connected<T, F>(requests: impl FnOnce(Handle) -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let (connection, handle, _notifications) = rtnetlink::new_connection()?;
    drive(connection, requests(handle.clone())).await
}

async fn drive<T>(
    connection: impl Future<Output = Result<(), NetlinkProtoError>>,
    requests: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::select! {
        result = timeout(DEADLINE, requests) => result?,
        result = connection => {
            result.map_err(io::Error::other)?;
            Err(io::Error::other("the netlink connection closed"))
        }
    }
}

/// Lists the objects that `select` keeps.
///
/// A change during a dump, such as a pod's start, can hide an object, so such a dump is repeated. The last attempt is
/// returned in any case, which rtnetlink's own dumps cannot do.
pub(super) async fn dump<T>(
    request: RouteNetlinkMessage,
    select: impl Fn(RouteNetlinkMessage) -> Option<T>,
) -> io::Result<Vec<T>> {
    dump_with(Checking::Lenient, request, select).await
}

/// How the kernel reads a request for a dump.
#[derive(Clone, Copy, PartialEq)]
enum Checking {
    /// It ignores most attributes.
    Lenient,
    /// It filters by the attributes, and rejects those that it does not know.
    Strict,
}

async fn dump_with<T>(
    checking: Checking,
    request: RouteNetlinkMessage,
    select: impl Fn(RouteNetlinkMessage) -> Option<T>,
) -> io::Result<Vec<T>> {
    let (mut connection, handle, _) =
        proto::new_connection(NETLINK_ROUTE).map_err(io::Error::other)?;
    // The last message has the dump's error.
    connection.set_forward_done(true);
    if checking == Checking::Strict {
        connection.set_netlink_strict_chk(true)?;
    }
    let mut request = NetlinkMessage::from(request);
    request.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
    drive(connection, async {
        let mut found = Vec::new();
        for _ in 0..DUMP_ATTEMPTS {
            found.clear();
            let replies = handle.request(request.clone(), SocketAddr::new(0, 0));
            let is_consistent = read_dump(replies.map_err(io::Error::other)?, |message| {
                found.extend(select(message))
            })
            .await?;
            if is_consistent {
                break;
            }
        }
        Ok(found)
    })
    .await
}

/// Reads a dump to its end. Returns false if a change interrupted it.
async fn read_dump(
    mut replies: proto::NetlinkResponseStream<RouteNetlinkMessage>,
    mut visit: impl FnMut(RouteNetlinkMessage),
) -> io::Result<bool> {
    let mut is_consistent = true;
    while let Some(reply) = replies.next().await {
        let reply = match reply {
            // Another program's link or route must not stop the pod network.
            Err(cause @ NetlinkProtoError::MalformedMessage { .. }) => {
                tracing::debug!(%cause, "skipped a netlink message that cannot be decoded");
                continue;
            }
            reply => reply.map_err(io::Error::other)?,
        };
        is_consistent &= reply.header.flags & NLM_F_DUMP_INTR == 0;
        match reply.payload {
            NetlinkPayload::InnerMessage(message) => visit(message),
            NetlinkPayload::Error(cause) => return Err(cause.to_io()),
            NetlinkPayload::Done(done) => {
                return match done.code {
                    None | Some(0) => Ok(is_consistent),
                    Some(code) => Err(io::Error::from_raw_os_error(code.saturating_abs())),
                };
            }
            _ => {}
        }
    }
    Err(io::Error::other("the netlink dump ended early"))
}

/// Converts an error, keeping the kernel's error number.
pub fn error(error: rtnetlink::Error) -> io::Error {
    match error {
        rtnetlink::Error::NetlinkError(message) => message.to_io(),
        other => io::Error::other(other.to_string()),
    }
}

/// The addresses of all links, each with the message that deletes it.
pub(crate) async fn addresses() -> io::Result<Vec<(IpAddr, AddressMessage)>> {
    let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
    dump(request, with_local_address).await
}

/// The addresses in another network namespace, given by its ID in this one.
pub(super) async fn addresses_in(namespace: i32) -> io::Result<Vec<IpAddr>> {
    let mut filter = AddressMessage::default();
    filter
        .attributes
        .push(AddressAttribute::TargetNetNsId(namespace));
    let request = RouteNetlinkMessage::GetAddress(filter);
    let found = dump_with(Checking::Strict, request, with_local_address).await?;
    Ok(found.into_iter().map(|(address, _)| address).collect())
}

fn with_local_address(message: RouteNetlinkMessage) -> Option<(IpAddr, AddressMessage)> {
    let RouteNetlinkMessage::NewAddress(message) = message else {
        return None;
    };
    // On a point-to-point link `Address` is the peer's, and `Local` follows it.
    let local = message.attributes.iter().filter_map(|found| match found {
        AddressAttribute::Address(address) => Some((false, *address)),
        AddressAttribute::Local(address) => Some((true, *address)),
        _ => None,
    });
    Some((local.max()?.1, message))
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
    let all = addresses().await?;
    let on_links = all.iter().filter(|(_, it)| it.header.index != LOOPBACK);
    let networks = on_links.filter_map(|(ip, it)| IpNet::new(*ip, it.header.prefix_len).ok());
    Ok(networks.collect())
}

/// A host address (/32 or /128) that is usable at once. One on `lo` is never selected as the source of other traffic.
pub fn host_address(link: u32, address: IpAddr) -> AddressMessageBuilder<IpAddr> {
    let prefix = IpNet::from(address).prefix_len();
    let mut message = AddressMessageBuilder::<IpAddr>::new()
        .ifindex(link)
        .address(address, prefix);
    if address.is_ipv6() {
        message.get_mut().header.flags = AddressHeaderFlags::NoDad;
    }
    match address {
        IpAddr::V4(_) if link == LOOPBACK => message.scope(AddressScope::Host),
        // Without a preferred lifetime, it is deprecated.
        IpAddr::V6(_) if link == LOOPBACK => message.lifetimes(0, u32::MAX),
        _ => message,
    }
}

/// Adds a [`host_address`].
pub(crate) async fn add_address(handle: &Handle, link: u32, address: IpAddr) -> io::Result<()> {
    let message = host_address(link, address).build();
    let request = handle.address().replace(message);
    request.execute().await.map_err(error)
}

/// Removes a [`host_address`], unless it is gone.
pub async fn remove_address(handle: &Handle, link: u32, address: IpAddr) -> io::Result<()> {
    let prefix = IpNet::from(address).prefix_len();
    let request = handle.address().del_ip(link, address, prefix);
    match request.execute().await.map_err(error) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(()),
        result => result,
    }
}

/// All addresses of the machine.
pub(crate) async fn own_addresses() -> io::Result<BTreeSet<IpAddr>> {
    let own = addresses().await?;
    Ok(own.iter().map(|it| it.0).collect())
}

#[cfg(test)]
mod needs_netns {
    use super::*;
    use crate::support::Host;

    #[tokio::test]
    async fn a_dump_ends_while_addresses_keep_changing() {
        // Enough for several datagrams, between which the kernel notices a change.
        const STABLE: u16 = 2000;
        let stable = |n: u16| IpAddr::from([198, 18, (n >> 8) as u8, n as u8]);
        let host = Host::new().await;
        let check = connected(move |handle| async move {
            for n in 0..STABLE {
                add_address(&handle, LOOPBACK, stable(n)).await?;
            }
            let changes = async {
                let churned = IpAddr::from([198, 19, 0, 1]);
                loop {
                    add_address(&handle, LOOPBACK, churned).await?;
                    let removal = handle.address().del_ip(LOOPBACK, churned, 32);
                    removal.execute().await.map_err(error)?;
                }
            };
            let found = tokio::select! {
                found = own_addresses() => found,
                failure = changes => failure,
            }?;
            Ok((0..STABLE).all(|n| found.contains(&stable(n))))
        });
        assert!(host.run(check).await.unwrap());
    }
}
