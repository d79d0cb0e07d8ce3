//! The kernel's part in the virtual IP: an address that expires unless it is refreshed, and a filter on the listener.

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use node_network::network::netlink;
use socket2::{SockFilter, SockRef};
use tokio::time::{Instant, timeout};

const NETLINK_TIMEOUT: Duration = Duration::from_secs(2);

/// Adds or refreshes a host address that the kernel removes after `lifetime_seconds`, also if this process is dead or
/// stopped by then. Returns false if that was not done by `deadline`; a late refresh is undone.
pub(super) async fn add_address(
    interface: u32,
    address: IpAddr,
    lifetime_seconds: u32,
    deadline: Instant,
) -> io::Result<bool> {
    let refresh = netlink::connected(async |handle| {
        // The preferred lifetime is zero, so outgoing connections do not use the address.
        let message = netlink::host_address(interface, address).lifetimes(0, lifetime_seconds);
        if Instant::now() > deadline {
            return Ok(false);
        }
        let request = handle.address().replace(message.build());
        request.execute().await.map_err(netlink::error)?;
        let is_in_time = Instant::now() <= deadline;
        if !is_in_time {
            netlink::remove_address(&handle, interface, address).await?;
        }
        Ok(is_in_time)
    });
    timeout(NETLINK_TIMEOUT, refresh).await?
}

/// Removes the address, unless it has expired.
pub(super) async fn remove_address(interface: u32, address: IpAddr) -> io::Result<()> {
    let removal = netlink::connected(async |handle| {
        netlink::remove_address(&handle, interface, address).await
    });
    timeout(NETLINK_TIMEOUT, removal).await?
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
