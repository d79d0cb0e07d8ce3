//! Cluster DNS. Every agent answers on the address of the Service `kube-dns` itself, so a query
//! never leaves its node and needs neither NAT nor a conntrack entry.
//!
//! - `zone`: the cluster's names; `answer`: from a question to records; `message`: the wire format
//! - `resolver`: joins those with `forward`, which asks other servers through the `cache`
//! - `settings`: stub domains, hosts and aliases; `config_map`: their source
//! - `sync`: keeps the zone current; `copy`: state for a restart without the API
//! - `address`: the address on `lo` and its rules; `conflict`: when it must not be there
//! - `server`: UDP and TCP; `connections`: each client's share of those over TCP

mod address;
mod answer;
mod cache;
mod config_map;
mod conflict;
mod connections;
mod copy;
mod forward;
mod message;
mod resolver;
mod server;
mod settings;
mod sync;
mod zone;

use std::net::IpAddr;
use std::sync::Arc;

use client::{Key, View};
use node_base::context::Context;
use node_base::network_health::Part;
use seams::Duty;
use tokio::sync::{Notify, watch};

pub(crate) use self::address::remove;
use self::resolver::Resolver;
use crate::network::views::cluster_ips;
use crate::network::watches::ClusterWatches;

pub(crate) const PORT: u16 = 53;
const ADDRESSES: Duty = Duty::new("dns-addresses", "follow the addresses of cluster DNS");

/// The Service whose addresses pods use as name servers.
pub(crate) fn service_key() -> Key {
    Key::new("kube-system", "kube-dns")
}

/// Starts cluster DNS, or gives up the address of an earlier run if it is switched off.
pub fn start(ctx: &Context) {
    let addresses = service_addresses(ctx);
    copy::keep(ctx, copy::ADDRESSES, addresses.clone());
    if !ctx.config.dns {
        return ctx.spawn_transient("dns removal", address::release(ctx.clone(), addresses));
    }
    match Resolver::new(ctx) {
        Ok(resolver) => {
            let resolver = Arc::new(resolver);
            ctx.network_health.require(Part::Dns);
            let follow = sync::run(ctx.clone(), resolver.zone.clone());
            let duty = Duty::new("dns-zone", "keep the DNS zone current");
            ctx.keep(duty, |evidence| evidence.each_poll(follow));
            let loaded = Arc::new(Notify::new());
            ctx.keep(config_map::DUTY, |evidence| {
                let (addresses, resolver) = (addresses.clone(), resolver.clone());
                config_map::run(ctx.clone(), addresses, resolver, loaded.clone(), evidence)
            });
            ctx.keep(server::DUTY, |evidence| {
                server::run(ctx.clone(), addresses, resolver.clone(), loaded, evidence)
            });
            let checks = async move { resolver.forwarder.check_servers().await };
            let duty = Duty::new("dns-health-checks", "check the upstream name servers");
            ctx.keep(duty, |evidence| evidence.each_poll(checks));
        }
        Err(error) => ctx.tasks.fail(error),
    }
}

/// The name servers of `ClusterFirst` pods; empty until they are known.
pub fn cluster_dns(ctx: &Context) -> watch::Receiver<Vec<IpAddr>> {
    if ctx.config.cluster_dns.is_empty() {
        return service_addresses(ctx);
    }
    let (sender, receiver) = watch::channel(ctx.config.cluster_dns.clone());
    // Receivers take a dropped sender for the agent's end.
    let hold = async move { sender.closed().await };
    ctx.keep(ADDRESSES, |evidence| evidence.each_poll(hold));
    receiver
}

/// The last known addresses of `kube-dns`. They outlast the Service: running pods have them in
/// their `resolv.conf`.
fn service_addresses(ctx: &Context) -> watch::Receiver<Vec<IpAddr>> {
    let (sender, receiver) = watch::channel(Vec::new());
    let (context, key) = (ctx.clone(), service_key());
    let follow = async move {
        if let Some(saved) = copy::load(&context, copy::ADDRESSES).await {
            sender.send_replace(saved);
        }
        let (services, updates) = (context.informers.services(), sender.clone());
        let _subscription = services.on_change(move |_, new| {
            let dns = new.filter(|it| it.name() == &*key.name && it.namespace() == &*key.namespace);
            let addresses = dns.map(|service| cluster_ips(service)).unwrap_or_default();
            if !addresses.is_empty() && *updates.borrow() != addresses {
                updates.send_replace(addresses);
            }
        });
        sender.closed().await;
    };
    ctx.keep(ADDRESSES, |evidence| evidence.each_poll(follow));
    receiver
}

#[cfg(test)]
mod tests;
