//! The pod network, and the kernel interfaces that it shares with the service proxy and DNS.
//!
//! - `plan`: from Nodes to routes and tunnel peers; `cni`: the runtime's configuration;
//!   `firewall`: masquerading and forwarding rules
//! - `links`: the VXLAN device; `routes`; `reconciler`: the loop that applies and repairs it all
//! - shared: [`views`] of Nodes and EndpointSlices, Service [`changes`], [`netlink`],
//!   [`netfilter`], [`nft`], [`sysctl`], a TCP [`listener`], the [`health`] of all three

pub(crate) mod changes;
mod cni;
mod command;
mod family;
mod firewall;
pub(crate) mod health;
mod links;
pub(crate) mod listener;
pub(crate) mod netfilter;
pub(crate) mod netlink;
pub(crate) mod nft;
mod plan;
mod reconciler;
mod routes;
pub(crate) mod sysctl;
pub(crate) mod views;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::Duration;

use seams::{Backoff, Tasks};

pub(crate) use self::family::Family;
use crate::config::{Config, PodNetwork};
use crate::context::Context;

/// The interval at which rules are checked for removal by other software (`nft flush ruleset`).
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The packet mark that requests source NAT from the service proxy; kube-proxy uses the same bit.
pub(crate) const MASQUERADE_MARK: u32 = 0x4000;

/// Starts the pod network, or removes what an earlier run left if it is switched off.
pub(crate) fn start(ctx: &Context) {
    match ctx.config.pod_network {
        PodNetwork::None => ctx.spawn("pod network removal", reconciler::remove(ctx.clone())),
        _ => ctx.spawn("pod network", reconciler::run(ctx.clone())),
    }
}

/// Removes the CNI configuration, the device, the routes and the rules of the pod network.
pub(crate) async fn remove(config: &Config, tasks: &Tasks) -> io::Result<()> {
    let config = config.clone();
    tasks.blocking(move || cni::remove(&config)).await?;
    netlink::connected(links::remove).await?;
    firewall::TABLE.remove(tasks).await
}

/// The source address of the default route: that of IPv4, or else that of IPv6.
///
/// # Errors
/// If there is no default route.
pub fn default_node_ips() -> io::Result<Vec<IpAddr>> {
    // Connecting a UDP socket looks up a route and sends nothing. These are documentation
    // addresses, which only a default route covers.
    let v4 = Ipv4Addr::new(203, 0, 113, 1).into();
    let v6 = Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1).into();
    let source = |destination: IpAddr| {
        let socket = UdpSocket::bind((Family::of(destination).unspecified(), 0))?;
        socket.connect((destination, 9))?;
        io::Result::Ok(vec![socket.local_addr()?.ip()])
    };
    source(v4).or_else(|error| {
        let message = format!("no default route to take the node's address from: {error}");
        source(v6).map_err(|_| io::Error::new(error.kind(), message))
    })
}

/// The back-off after a failure to configure the kernel.
pub(crate) fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(200), Duration::from_secs(30))
}

/// Repeats an operation until it succeeds, and logs each failure.
pub(crate) async fn retry<T, F>(ctx: &Context, action: &str, operation: impl Fn() -> F) -> T
where
    F: Future<Output = io::Result<T>>,
{
    let mut backoff = backoff();
    loop {
        match operation().await {
            Ok(value) => return value,
            Err(error) => tracing::warn!(%error, "cannot {action}"),
        }
        tokio::time::sleep(backoff.next(&*ctx.seams.rng)).await;
    }
}

#[cfg(test)]
mod needs_netns;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
