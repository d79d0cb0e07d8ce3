//! The pod network, and the kernel interfaces that it shares with the service proxy and DNS.
//!
//! - `plan`: from Nodes to routes and tunnel peers; `cni`: the runtime's configuration;
//!   `firewall`: masquerading and forwarding rules; `baseline`: the rules of a node with any network
//! - `links`: the VXLAN device; `routes` to nodes; `pod_routes` to local pods
//! - `watches`: the informers of all Nodes, Services and EndpointSlices
//! - `wireguard`: encryption between nodes; `annotations`: what other nodes must know of this one
//! - `reconciler`: the loop that applies and repairs it all; `attached`: that for pods, with their `host_ports`
//! - `monitor`: kernel events; `overlap`: ranges that would cut the machine off; `node_address`
//! - shared: `views` of Nodes and EndpointSlices, Service `changes`, `netlink`, TCP `keepalive` probes,
//!   `netfilter`, `conntrack`, `nft`, `sysctl`, a TCP `listener`, a [`health_server`]

mod annotations;
mod attached;
mod baseline;
pub(crate) mod changes;
mod cni;
pub(crate) mod conntrack;
mod family;
mod firewall;
pub mod health_server;
mod host_ports;
pub(crate) mod keepalive;
mod links;
pub(crate) mod listener;
mod monitor;
pub(crate) mod netfilter;
pub mod netlink;
pub(crate) mod nft;
mod node_address;
mod overlap;
mod plan;
mod pod_routes;
mod portmap;
mod reconciler;
mod routes;
pub(crate) mod sysctl;
pub(crate) mod views;
pub mod watches;
mod wireguard;

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use node_base::config::{Config, PodNetwork};
use node_base::context::{Context, PodRange};
use node_base::network_health::Part;
use node_base::pod_table::PodTable;
use seams::{Backoff, Evidence, Tasks};

pub(crate) use self::baseline::remove as remove_baseline;
pub(crate) use self::cni::assigned as assigned_addresses;
pub use self::cni::{PluginCheck, PluginError, loaded_networks};
pub(crate) use self::family::Family;
pub(crate) use self::links::{VXLAN_ID, VXLAN_PORT};
pub(crate) use self::pod_routes::link_of;
pub use self::views::{NodeView, SliceView};
pub use self::wireguard::{WireGuardError, check_wireguard};

/// The interval at which rules are checked for changes by other software.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The VXLAN and WireGuard devices, which carry the packets of other nodes' pods.
pub(crate) const TUNNEL_LINKS: &str = "trireme-*";

/// The TCP port (discard) on which NetworkPolicy refuses a denied connection instead of dropping it, so that other
/// nodes can tell an isolated pod from a dead node.
pub(crate) const PROBE_PORT: u16 = 9;

/// The packet mark that requests source NAT from the service proxy; kube-proxy uses the same bit.
pub(crate) const MASQUERADE_MARK: u32 = 0x4000;

/// Starts the pod network, or removes what an earlier run left if it is switched off.
pub fn start(ctx: &Context) {
    baseline::start(ctx);
    ctx.keep(node_address::DUTY, |evidence| {
        node_address::run(ctx.clone(), evidence)
    });
    match ctx.config.pod_network {
        PodNetwork::None => {
            ctx.spawn_transient("pod network removal", reconciler::remove(ctx.clone()))
        }
        _ => {
            ctx.network_health.require(Part::PodNetwork);
            ctx.pod_range.send_replace(PodRange::Unchecked);
            ctx.keep(reconciler::DUTY, |evidence| {
                reconciler::run(ctx.clone(), evidence)
            });
        }
    }
}

/// Starts the part of the pod network that depends on the node's pods.
pub fn follow_pods(ctx: &Context, table: PodTable) {
    if ctx.config.pod_network != PodNetwork::None {
        ctx.keep(attached::DUTY, |evidence| {
            attached::run(ctx.clone(), table, evidence)
        });
    }
}

/// Removes the CNI configuration, the devices, the key, the routes and the rules of the pod network.
pub(crate) async fn remove(config: &Config, tasks: &Tasks) -> io::Result<()> {
    let own = config.clone();
    tasks.blocking(move || cni::remove(&own)).await?;
    wireguard::remove(config, tasks).await?;
    netlink::connected(links::remove).await?;
    host_ports::TABLE.remove(tasks).await?;
    firewall::remove(tasks).await
}

/// The source address of the default route: that of IPv4, or else that of IPv6.
///
/// # Errors
/// If there is no default route.
pub fn default_node_ips() -> io::Result<Vec<IpAddr>> {
    let source = |family| node_address::default_source(family).map(|address| vec![address]);
    source(Family::V4).or_else(|error| {
        let message = format!("no default route to take the node's address from: {error}");
        source(Family::V6).map_err(|_| io::Error::new(error.kind(), message))
    })
}

pub(crate) async fn default_gateways() -> io::Result<Vec<IpAddr>> {
    let routes = routes::Routes::read().await?;
    Ok(routes.default_gateways().collect())
}

/// The back-off after a failure to configure the kernel.
pub(crate) fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(200), Duration::from_secs(30))
}

/// Repeats an operation until it succeeds, and records each attempt.
pub(crate) async fn retry<T, F>(ctx: &Context, evidence: &Evidence, operation: impl Fn() -> F) -> T
where
    F: Future<Output = io::Result<T>>,
{
    let mut backoff = backoff();
    loop {
        if let Ok(value) = evidence.attempt(operation()).await {
            return value;
        }
        tokio::time::sleep(backoff.next(&*ctx.seams.rng)).await;
    }
}

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
