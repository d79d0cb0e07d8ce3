//! The network of a node: the work of a CNI plugin, kube-proxy and cluster DNS.
//!
//! - [`network`]: the pod network, and the netlink and nftables code that the others share.
//! - [`proxy`]: Services in nftables; [`dns`]: cluster DNS; [`policy`]: NetworkPolicy.
//! - [`protection`]: follows the paths to the masters, which no Service, host port or pod range may capture.
//! - [`announcer`]: load balancers on bare metal: a node answers for their addresses in its networks.
//!
//! The crate `node` starts these parts, and tells them about its pods.
#![allow(
    clippy::disallowed_methods,
    reason = "it drives a real kernel (routes, nftables, sockets), which no simulation replaces"
)]

pub mod announcer;
pub mod dns;
pub mod network;
pub mod policy;
pub mod protection;
pub mod proxy;
#[cfg(test)]
#[path = "../tests/suite/support/mod.rs"]
mod support;

// The name by which `support` knows this crate in both test binaries.
#[cfg(test)]
extern crate self as node_network;

use std::io;

use futures::future::BoxFuture;
use node_base::config::Config;
use seams::Tasks;

/// Removes the devices, routes, rules and saved state that a stopped agent left. Idempotent.
///
/// # Errors
/// The first step that fails.
pub fn remove<'a>(config: &'a Config, tasks: &'a Tasks) -> BoxFuture<'a, io::Result<()>> {
    Box::pin(async move {
        network::remove(config, tasks).await?;
        network::remove_baseline(tasks).await?;
        policy::remove(config, tasks).await?;
        proxy::remove(tasks).await?;
        dns::remove(config, tasks).await
    })
}
