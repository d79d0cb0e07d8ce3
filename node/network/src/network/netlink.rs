//! Route netlink: a connection with a deadline, and the addresses of a link.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use futures::{Stream, StreamExt};
use ipnet::IpNet;
use nix::libc::EBUSY;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{
    AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope,
};
use rtnetlink::proto::NetlinkProtoError;
use rtnetlink::{AddressDumpRequest, AddressMessageBuilder, Handle};
use tokio::time::{sleep, timeout};

/// Enough for the routes of thousands of nodes on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// Lets the connection read the rest of an interrupted dump. The kernel starts no other one before that.
const REDUMP_PAUSE: Duration = Duration::from_millis(5);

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

/// Collects a consistent dump. A change during a dump, such as a pod's start, interrupts it; it is then requested
/// again, until the connection's deadline.
pub(super) async fn dump<T, S>(request: impl Fn() -> S) -> io::Result<Vec<T>>
where
    S: Stream<Item = Result<T, rtnetlink::Error>>,
{
    loop {
        let (mut messages, mut all) = (pin!(request()), Vec::new());
        loop {
            match messages.next().await {
                None => return Ok(all),
                Some(Ok(message)) => all.push(message),
                Some(Err(rtnetlink::Error::IncompleteDump)) => break,
                Some(Err(rtnetlink::Error::NetlinkError(cause)))
                    if cause.to_io().raw_os_error() == Some(EBUSY) =>
                {
                    break;
                }
                // Another program's link or route must not stop the pod network.
                Some(Err(rtnetlink::Error::NetlinkProtoError(
                    cause @ NetlinkProtoError::MalformedMessage { .. },
                ))) => {
                    tracing::debug!(%cause, "skipped a netlink message that cannot be decoded");
                }
                Some(Err(cause)) => return Err(error(cause)),
            }
        }
        sleep(REDUMP_PAUSE).await;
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
    list_addresses(handle.address().dump()).await
}

/// The addresses in another network namespace, given by its ID in this one.
pub(super) async fn addresses_in(namespace: i32) -> io::Result<Vec<IpAddr>> {
    // Without strict checks, the kernel ignores the attributes of a dump request.
    let (connection, handle, _notifications) = rtnetlink::new_connection_with_strict_check()?;
    let mut request = handle.address().dump();
    let target = AddressAttribute::TargetNetNsId(namespace);
    request.message_mut().attributes.push(target);
    let found = drive(connection, list_addresses(request)).await?;
    Ok(found.into_iter().map(|(address, _)| address).collect())
}

async fn list_addresses(request: AddressDumpRequest) -> io::Result<Vec<(IpAddr, AddressMessage)>> {
    let messages = dump(|| request.clone().execute()).await?;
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
    let mut message = AddressMessageBuilder::<IpAddr>::new()
        .ifindex(link)
        .address(address, prefix);
    if address.is_ipv6() {
        message.get_mut().header.flags = AddressHeaderFlags::NoDad;
    }
    let message = match address {
        IpAddr::V4(_) if link == LOOPBACK => message.scope(AddressScope::Host),
        // Without a preferred lifetime, it is deprecated.
        IpAddr::V6(_) if link == LOOPBACK => message.lifetimes(0, u32::MAX),
        _ => message,
    };
    let request = handle.address().replace(message.build());
    request.execute().await.map_err(error)
}

/// All addresses of the machine.
pub(crate) async fn own_addresses() -> io::Result<BTreeSet<IpAddr>> {
    let own = connected(|handle| async move { addresses(&handle).await }).await?;
    Ok(own.iter().map(|it| it.0).collect())
}

#[cfg(test)]
mod needs_netns {
    use super::*;
    use crate::support::Host;

    #[tokio::test]
    async fn a_dump_that_changes_interrupt_is_complete() {
        // Enough for several datagrams, between which the kernel notices a change.
        const STABLE: u16 = 2000;
        let stable = |n: u16| IpAddr::from([198, 18, (n >> 8) as u8, n as u8]);
        let host = Host::new().await;
        let check = connected(move |handle| async move {
            for n in 0..STABLE {
                add_address(&handle, LOOPBACK, stable(n)).await?;
            }
            let changes = async {
                for n in 0..200 {
                    add_address(&handle, LOOPBACK, [198, 19, 0, n].into()).await?;
                }
                Ok(())
            };
            let (found, ()) = tokio::try_join!(own_addresses(), changes)?;
            Ok((0..STABLE).all(|n| found.contains(&stable(n))))
        });
        assert!(host.run(check).await.unwrap());
    }
}
