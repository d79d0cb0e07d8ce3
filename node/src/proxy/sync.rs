//! The proxy's loop: one transaction at a time, with whatever changed during the last one.
//!
//! Until the informers have synced, the rules of the previous run stay as they are. A table is
//! replaced whole at the first sync, after an error, when its ranges change and when it has
//! vanished. The rules stay at exit.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use client::{Informer, Key, View};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::conntrack::{self, Cleaner};
use super::endpoints::Locality;
use super::health::Health;
use super::layout::Ranges;
use super::masters::{self, Masters};
use super::ruleset::Ruleset;
use super::service::{Translation, translate};
use crate::context::Context;
use crate::network::changes::ServiceChanges;
use crate::network::views::{NodeView, parsed};
use crate::network::{self, CHECK_INTERVAL, Family, nft};

struct Proxy {
    ctx: Context,
    changes: ServiceChanges,
    nodes: Informer<NodeView>,
    service_cidrs: Informer<ServiceCIDR>,
    masters: Masters,
    health: Health,
    cleaner: Cleaner,
    /// The zone and the node addresses that the Services were translated for.
    zone: Option<String>,
    node_ips: Vec<IpAddr>,
    tables: [TableState; 2],
}

struct TableState {
    family: Family,
    ruleset: Ruleset,
    kernel: Kernel,
}

/// The state of a table in the kernel.
#[derive(PartialEq)]
enum Kernel {
    Unknown,
    /// The family is not in use.
    Absent,
    Loaded(Ranges),
}

pub(super) async fn run(ctx: Context) {
    let timing = super::timing::Timing::new(&ctx);
    let nodes = ctx.informers.of::<NodeView>();
    let mut proxy = Proxy {
        changes: ServiceChanges::new(&ctx),
        service_cidrs: ctx.informers.of(),
        masters: Masters::start(&ctx),
        health: Health::start(&ctx, nodes.clone()),
        cleaner: Cleaner::start(&ctx),
        zone: None,
        node_ips: ctx.node_ips(),
        tables: Family::ALL.map(|family| TableState {
            family,
            ruleset: Ruleset::new(family),
            kernel: Kernel::Unknown,
        }),
        nodes,
        ctx,
    };
    let reconfigured = Arc::new(Notify::new());
    let (on_node, on_cidr) = (reconfigured.clone(), reconfigured.clone());
    let name = proxy.ctx.config.name.clone();
    let _subscriptions = [
        proxy.nodes.on_change(move |_, new| {
            if new.is_some_and(|node| node.name() == name) {
                on_node.notify_one();
            }
        }),
        (proxy.service_cidrs).on_change(move |_, _| on_cidr.notify_one()),
    ];
    proxy.changes.synced().await;
    proxy.nodes.synced().await;
    proxy.service_cidrs.synced().await;

    let mut backoff = network::backoff();
    let mut next_check = Instant::now() + CHECK_INTERVAL;
    let mut changed = BTreeSet::new();
    loop {
        changed.append(&mut proxy.changes.take());
        let sync = proxy.sync(std::mem::take(&mut changed));
        let result = timing.measure(sync).await;
        proxy.health.record_sync(result.is_ok());
        if let Err(error) = result {
            tracing::error!(%error, "cannot update the service proxy's rules");
            sleep(backoff.next(&*proxy.ctx.seams.rng)).await;
            continue;
        }
        backoff.reset();
        tokio::select! {
            () = proxy.changes.changed() => {}
            () = reconfigured.notified() => {}
            () = proxy.masters.changed() => drop(changed.insert(masters::service_key())),
            () = sleep_until(next_check) => {
                proxy.check_tables().await;
                next_check = Instant::now() + CHECK_INTERVAL;
            }
        }
    }
}

impl Proxy {
    async fn sync(&mut self, mut changed: BTreeSet<Key>) -> io::Result<()> {
        let node = self.nodes.get("", &self.ctx.config.name);
        let zone = node.as_ref().and_then(|node| node.zone.clone());
        let node_ips = self.ctx.node_ips();
        if zone != self.zone || node_ips != self.node_ips {
            (self.zone, self.node_ips) = (zone, node_ips);
            let services = self.ctx.informers.of::<Service>().list();
            changed.extend(services.iter().map(|service| Key::of(&**service)));
        }
        for key in changed {
            self.update(&key);
            tokio::task::coop::consume_budget().await;
        }
        let mut pods = self.ctx.config.cluster_cidrs.clone();
        pods.extend(node.iter().flat_map(|node| &node.network.pod_cidrs));
        let cidrs = self.service_cidrs.list();
        let cidrs = cidrs
            .iter()
            .filter_map(|it| it.spec.as_ref()?.cidrs.as_ref());
        let services: Vec<IpNet> = parsed(cidrs.flatten());
        let mut result = Ok(());
        for table in &mut self.tables {
            let ranges = Ranges {
                pods: table.family.ranges(&pods),
                services: table.family.ranges(&services),
            };
            result = result.and(table.apply(&self.ctx, ranges, &self.cleaner).await);
        }
        result
    }

    fn update(&mut self, key: &Key) {
        let (mut translation, mut created) = (Translation::default(), None);
        if let Some((service, slices)) = self.changes.get(key) {
            let config = &self.ctx.config;
            let locality = Locality {
                node: &config.name,
                zone: self.zone.as_deref(),
                node_ips: &self.node_ips,
                serves_dns: config.dns,
            };
            let mut excluded = BTreeSet::new();
            if *key == masters::service_key() {
                excluded = self.masters.unreachable_among(&slices);
            }
            translation = translate(&service, &slices, &excluded, &locality);
            created = (service.metadata.creation_timestamp.as_ref()).map(|time| time.0);
        }
        if translation.is_truncated {
            tracing::warn!(service = %key, "the Service is too large and is proxied in part");
        }
        for table in &mut self.tables {
            if let Some(other) = table.ruleset.set(key, created, &translation.frontends) {
                tracing::warn!(service = %key, %other, "two Services claim one address and port");
            }
        }
        self.health.set_service(key, translation.health_check);
    }

    async fn check_tables(&mut self) {
        for state in &mut self.tables {
            if !matches!(state.kernel, Kernel::Loaded(_)) {
                continue;
            }
            let table = state.ruleset.table();
            match table.is_loaded(&self.ctx.tasks).await {
                Ok(true) => {}
                Ok(false) => {
                    tracing::warn!(%table, "the service proxy's rules were removed");
                    state.kernel = Kernel::Unknown;
                }
                Err(error) => tracing::warn!(%error, %table, "cannot check the proxy's rules"),
            }
        }
    }
}

impl TableState {
    async fn apply(&mut self, ctx: &Context, ranges: Ranges, cleaner: &Cleaner) -> io::Result<()> {
        let table = self.ruleset.table();
        let before = std::mem::replace(&mut self.kernel, Kernel::Unknown);
        // A kernel without IPv6 is fine as long as no Service needs it.
        if self.ruleset.is_empty() && ranges.services.is_empty() {
            if before != Kernel::Absent {
                table.remove(&ctx.tasks).await?;
                cleaner.clean(self.ruleset.diff().udp);
            }
            self.kernel = Kernel::Absent;
            return Ok(());
        }
        let is_current = matches!(&before, Kernel::Loaded(loaded) if *loaded == ranges);
        let update = match is_current {
            true => self.ruleset.diff(),
            false => self.ruleset.reload(&ranges),
        };
        let result = match update.script.as_str() {
            "" => Ok(()),
            script => nft::apply(script).await,
        };
        // Also after a failure: the reload that follows does not know of deleted frontends.
        cleaner.clean(update.udp);
        result?;
        if !is_current {
            tracing::info!(%table, "loaded the service proxy's rules");
            conntrack::tune(&ctx.tasks).await;
        }
        self.kernel = Kernel::Loaded(ranges);
        Ok(())
    }
}
