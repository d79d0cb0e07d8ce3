//! The service proxy: Services as nftables maps, with no chain per Service.
//!
//! - `service`: from a Service to frontends and their backends; `endpoints`: their selection; `node_ports`: their addresses
//! - `layout`: the tables' chains and maps; `ruleset`: conflicts between Services, and diffs
//! - `sync`: the loop that updates and repairs the tables; `conntrack`: stale flows
//! - `liveness`: detection of dead nodes
//! - `overlap`: networks of the machine inside a Service range
//! - `captures`: frontends on a path to the masters; `leftovers`: those that an earlier run loaded
//! - `masters`: liveness of the API servers; `health`: HTTP health checks; `timing`: metrics

mod captures;
mod conntrack;
mod endpoints;
mod health;
mod layout;
mod leftovers;
mod liveness;
mod masters;
mod node_ports;
mod overlap;
mod ruleset;
mod service;
mod sync;
mod timing;

use std::io;

use node_base::context::Context;
use node_base::network_health::Part;
use seams::Tasks;

use crate::network::Family;

/// Starts the proxy, or removes the rules of an earlier run if it is switched off.
pub fn start(ctx: &Context) {
    if ctx.config.service_proxy {
        ctx.network_health.require(Part::Proxy);
        ctx.keep(sync::DUTY, |evidence| sync::run(ctx.clone(), evidence));
        return;
    }
    let tasks = ctx.tasks.clone();
    ctx.spawn_transient("service proxy removal", async move {
        if let Err(error) = remove(&tasks).await {
            tracing::warn!(%error, "cannot remove the service proxy's rules");
        }
    });
}

/// Removes the rules of both families, even if that fails for one.
pub(crate) async fn remove(tasks: &Tasks) -> io::Result<()> {
    let mut removed = Ok(());
    for table in Family::ALL
        .map(layout::table)
        .into_iter()
        .chain([liveness::TABLE])
    {
        removed = removed.and(table.remove(tasks).await);
    }
    removed
}

#[cfg(test)]
mod needs_netns;
#[cfg(test)]
mod tests;
