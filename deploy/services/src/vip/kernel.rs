//! The kernel's part in the virtual IP: an address that expires unless it is refreshed, and a filter on the listener.

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rtnetlink::packet_route::address::{AddressHeaderFlags, AddressScope};
use rtnetlink::{AddressMessageBuilder, Handle};
use socket2::{SockFilter, SockRef};
use tokio::time::{Instant, timeout};

use super::LOOPBACK_INDEX;

const NETLINK_TIMEOUT: Duration = Duration::from_secs(2);

/// Adds or refreshes a host address that the kernel removes after `lifetime_seconds`, also if this process is dead or
/// stopped by then. Returns false if that was not done by `deadline`; a late refresh is undone.
pub(super) async fn add_address(
    interface: u32,
    address: IpAddr,
    lifetime_seconds: u32,
    deadline: Instant,
) -> io::Result<bool> {
    connected(async |handle| {
        // The preferred lifetime is zero, so outgoing connections do not use the address.
        let mut message = AddressMessageBuilder::<IpAddr>::new()
            .ifindex(interface)
            .address(address, prefix(address))
            .lifetimes(0, lifetime_seconds)
            .build();
        if address.is_ipv6() {
            message.header.flags = AddressHeaderFlags::NoDad;
        } else if interface == LOOPBACK_INDEX {
            // IPv4 ignores that lifetime, and takes a global address on `lo` as the source for unnumbered links.
            message.header.scope = AddressScope::Host;
        }
        if Instant::now() > deadline {
            return Ok(false);
        }
        handle
            .address()
            .replace(message)
            .execute()
            .await
            .map_err(io_error)?;
        let is_in_time = Instant::now() <= deadline;
        if !is_in_time {
            remove(&handle, interface, address).await?;
        }
        Ok(is_in_time)
    })
    .await
}

/// Removes the address, unless it has expired.
pub(super) async fn remove_address(interface: u32, address: IpAddr) -> io::Result<()> {
    connected(async |handle| remove(&handle, interface, address).await).await
}

/// Makes a listening socket ignore SYNs. Its connections inherit the filter, and are not affected by it.
pub(super) fn drop_new_connections(listener: &OwnedFd) -> io::Result<()> {
    const LOAD_BYTE: u16 = 0x30;
    const JUMP_IF_SET: u16 = 0x45;
    const RETURN: u16 = 0x06;
    const TCP_FLAGS_OFFSET: u32 = 13;
    const SYN: u32 = 0x02;
    SockRef::from(listener).attach_filter(&[
        SockFilter::new(LOAD_BYTE, 0, 0, TCP_FLAGS_OFFSET),
        SockFilter::new(JUMP_IF_SET, 0, 1, SYN),
        SockFilter::new(RETURN, 0, 0, 0),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
    ])
}

async fn remove(handle: &Handle, interface: u32, address: IpAddr) -> io::Result<()> {
    let request = handle.address().del_ip(interface, address, prefix(address));
    let removed = request.execute().await;
    match removed.map_err(io_error) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(()),
        result => result,
    }
}

fn prefix(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

async fn connected<T>(requests: impl AsyncFnOnce(Handle) -> io::Result<T>) -> io::Result<T> {
    let (connection, handle, _notifications) = rtnetlink::new_connection()?;
    tokio::select! {
        result = timeout(NETLINK_TIMEOUT, requests(handle.clone())) => result?,
        _ = connection => Err(io::Error::other("the netlink connection closed")),
    }
}

fn io_error(error: rtnetlink::Error) -> io::Error {
    match error {
        rtnetlink::Error::NetlinkError(message) => message.to_io(),
        other => io::Error::other(other.to_string()),
    }
}
