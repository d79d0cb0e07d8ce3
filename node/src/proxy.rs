//! The service proxy: Services as nftables maps, with no chain per Service.
//!
//! - `service`: from a Service to frontends and their backends; `endpoints`: their selection
//! - `layout`: the tables' chains and maps; `ruleset`: conflicts between Services, and diffs
//! - `sync`: the loop that feeds `nft`; `conntrack`: stale UDP flows
//! - `masters`: liveness of the API servers; `health`: HTTP health checks

mod conntrack;
mod endpoints;
mod health;
mod layout;
mod masters;
mod ruleset;
mod service;
mod sync;

use crate::context::Context;
use crate::network::Family;

/// Starts the proxy, or removes the rules of an earlier run if it is switched off.
pub(crate) fn start(ctx: &Context) {
    if ctx.config.service_proxy {
        ctx.spawn("service proxy", sync::run(ctx.clone()));
        return;
    }
    let tasks = ctx.tasks.clone();
    ctx.spawn("service proxy removal", async move {
        for table in Family::ALL.map(layout::table) {
            if let Err(error) = table.remove(&tasks).await {
                tracing::warn!(%error, %table, "cannot remove the service proxy's rules");
            }
        }
    });
}

#[cfg(test)]
mod needs_netns;
#[cfg(test)]
mod tests;
