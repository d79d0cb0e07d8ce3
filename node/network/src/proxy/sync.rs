//! The proxy's loop: one transaction at a time, with whatever changed during the last one.
//!
//! Until the informers have synced, the rules of the previous run stay as they are, unless they hide
//! the masters. A table is replaced whole at the first sync, after an error, when its ranges change
//! and when another program has changed it. The rules stay at exit.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use client::{Informer, Key, View};
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use node_base::context::Context;
use node_base::network_health::Part;
use node_base::protected::Protected;
use seams::{Duty, Evidence};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::captures::{self, Warnings};
use super::conntrack::{self, Cleaner};
use super::endpoints::Locality;
use super::health::Health;
use super::layout::Ranges;
use super::leftovers;
use super::liveness::Liveness;
use super::masters::{self, Masters};
use super::node_ports;
use super::overlap::Overlap;
use super::ruleset::Ruleset;
use super::service::{Kind, Translation, translate};
use crate::network::changes::ServiceChanges;
use crate::network::nft::Loaded;
use crate::network::views::{NodeView, parsed};
use crate::network::watches::ClusterWatches;
use crate::network::{self, CHECK_INTERVAL, Family, netlink};
use crate::protection;

/// While other programs keep committing, comparisons take at most one part in this many of the
/// time, as far as [`MAX_CHECK_INTERVAL`] allows.
const CHECK_COST_DIVISOR: u32 = 200;
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(20);
pub(super) const DUTY: Duty =
    Duty::new(Part::Proxy.code(), "update the service proxy's rules").every(MAX_CHECK_INTERVAL);
const CHECKS: Duty = Duty::new(Part::Proxy.code(), "check the service proxy's rules");

struct Proxy {
    ctx: Context,
    changes: ServiceChanges,
    nodes: Informer<NodeView>,
    service_cidrs: Informer<ServiceCIDR>,
    masters: Masters,
    liveness: Liveness,
    health: Health,
    cleaner: Cleaner,
    warnings: Warnings,
    /// The paths to the masters, the zone and the node addresses that the Services were translated for.
    protected: Arc<Protected>,
    zone: Option<String>,
    node_ips: Vec<IpAddr>,
    published: Vec<IpAddr>,
    /// The machine's addresses at the last check.
    networks: Vec<IpNet>,
    overlap: Overlap,
    tables: [TableState; 2],
}

struct TableState {
    family: Family,
    ruleset: Ruleset,
    kernel: Kernel,
}

/// The state of a table in the kernel.
enum Kernel {
    Unknown,
    /// The family is not in use.
    Absent,
    Loaded(Ranges, Loaded),
}

pub(super) async fn run(ctx: Context, evidence: Evidence) {
    let liveness = Liveness::start(&ctx).await;
    let timing = super::timing::Timing::new(&ctx);
    let nodes = ctx.informers.nodes();
    let mut proxy = Proxy {
        changes: ServiceChanges::new(&ctx),
        service_cidrs: ctx.informers.of(),
        masters: Masters::start(&ctx),
        health: Health::start(&ctx, nodes.clone()),
        cleaner: Cleaner::start(&ctx),
        warnings: Warnings::default(),
        protected: Arc::default(),
        zone: None,
        node_ips: ctx.node_ips(),
        published: Vec::new(),
        networks: Vec::new(),
        overlap: Overlap::default(),
        tables: Family::ALL.map(|family| TableState {
            family,
            ruleset: Ruleset::new(family),
            kernel: Kernel::Unknown,
        }),
        liveness,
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
    let synced = async {
        proxy.changes.synced().await;
        proxy.nodes.synced().await;
        proxy.service_cidrs.synced().await;
    };
    let tasks = &proxy.ctx.tasks;
    let release = |paths: Arc<Protected>| tasks.blocking(move || leftovers::release(&paths));
    protection::release_until(&proxy.ctx, synced, release).await;

    let mut paths = proxy.ctx.protected.subscribe();
    let mut backoff = network::backoff();
    let mut next_check = Instant::now();
    let mut changed = BTreeSet::new();
    let checks = proxy.ctx.tasks.declare(CHECKS);
    loop {
        let now = Instant::now();
        if now >= next_check {
            let result = proxy.check().await;
            checks.record(&result);
            (proxy.ctx.network_health).report(Part::Proxy, "check its rules", &result);
            let pause = now.elapsed() * CHECK_COST_DIVISOR;
            next_check = Instant::now() + pause.clamp(CHECK_INTERVAL, MAX_CHECK_INTERVAL);
        }
        changed.append(&mut proxy.changes.take());
        let sync = proxy.sync(std::mem::take(&mut changed));
        let result = timing.measure(sync).await;
        evidence.record(&result);
        (proxy.ctx.network_health).report(Part::Proxy, "load its rules", &result);
        proxy.health.record_sync(result.is_ok());
        if result.is_err() {
            sleep(backoff.next(&*proxy.ctx.seams.rng)).await;
            continue;
        }
        backoff.reset();
        tokio::select! {
            () = proxy.changes.changed() => {}
            () = reconfigured.notified() => {}
            Ok(()) = paths.changed() => {}
            () = proxy.liveness.changed() => {}
            () = proxy.masters.changed() => drop(changed.insert(masters::service_key())),
            () = sleep_until(next_check) => {
            }
        }
    }
}

impl Proxy {
    async fn sync(&mut self, mut changed: BTreeSet<Key>) -> io::Result<()> {
        let node = self.nodes.get("", &self.ctx.config.name);
        let zone = node.as_ref().and_then(|node| node.zone.clone());
        let node_ips = self.ctx.node_ips();
        let published = Vec::from_iter(
            node.iter()
                .flat_map(|node| &node.network.addresses)
                .copied(),
        );
        let cidrs = self.service_cidrs.list();
        let cidrs = cidrs
            .iter()
            .filter_map(|it| it.spec.as_ref()?.cidrs.as_ref());
        let mut services: Vec<IpNet> = parsed(cidrs.flatten());
        let overlap = Overlap::new(&self.networks, &node_ips, &services);
        let protected = self.ctx.protected.borrow().clone();
        if overlap != self.overlap
            || zone != self.zone
            || node_ips != self.node_ips
            || published != self.published
            || protected != self.protected
        {
            self.protected = protected;
            overlap.warn();
            self.overlap = overlap;
            (self.zone, self.node_ips, self.published) = (zone, node_ips, published);
            let services = self.ctx.informers.services().list();
            changed.extend(services.iter().map(|service| Key::of(&**service)));
        }
        let (affected, lost) = self.liveness.refresh();
        changed.extend(affected);
        for key in changed {
            self.update(&key);
            tokio::task::coop::consume_budget().await;
        }
        let mut pods = self.ctx.config.cluster_cidrs.clone();
        pods.extend(node.iter().flat_map(|node| &node.network.pod_cidrs));
        services.retain(|range| !self.overlap.affects(range));
        services.retain(|range| !self.protected.masters().any(|it| range.contains(&it)));
        let served = &self.ctx.config.node_port_addresses;
        let mut result = Ok(());
        for index in [0, 1] {
            let table = &mut self.tables[index];
            let ranges = Ranges {
                pods: table.family.ranges(&pods),
                services: table.family.ranges(&services),
                node_ports: node_ports::ranges(served, table.family, &self.node_ips),
            };
            let has_committed = table.apply(&self.ctx, ranges, &self.cleaner).await;
            if let (Ok(true), Kernel::Loaded(_, other)) =
                (&has_committed, &mut self.tables[1 - index].kernel)
            {
                other.count_own_commit();
            }
            result = result.and(has_committed.map(drop));
        }
        self.cleaner.redirect_attempts(lost);
        result
    }

    fn update(&mut self, key: &Key) {
        let (mut translation, mut created) = (Translation::default(), None);
        let mut problem = None;
        if let Some((service, mut slices)) = self.changes.get(key) {
            let config = &self.ctx.config;
            let locality = Locality {
                node: &config.name,
                zone: self.zone.as_deref(),
                node_ips: &self.node_ips,
                published: &self.published,
                serves_dns: config.dns,
                unreachable: &self.liveness.unreachable,
            };
            let mut excluded = BTreeSet::new();
            let mut ignored = None;
            if *key == masters::service_key() {
                ignored = masters::keep_own_slice(&mut slices);
                excluded = self.masters.unreachable_among(&slices);
            }
            translation = translate(&service, &slices, &excluded, &locality);
            created = (service.metadata.creation_timestamp.as_ref()).map(|time| time.0);
            let withheld = captures::withhold(&self.protected, &mut translation);
            problem = withheld.or(ignored).map(|message| (service, message));
        }
        self.warnings.set(&self.ctx, key, problem);
        translation.frontends.retain(|frontend, backend| {
            // The address of `kubernetes` cannot be changed, and all pods depend on it.
            let hides_machine = backend.kind == Kind::ClusterIp
                && self.overlap.is_own_address(frontend.address)
                && *key != masters::service_key();
            if hides_machine {
                tracing::warn!(
                    service = %key,
                    "the cluster IP is an address of this machine and is not proxied here; \
                     create the Service again with another one"
                );
            }
            !hides_machine
        });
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

    /// Reads what the kernel does not announce: the machine's networks, and edits of the tables.
    async fn check(&mut self) -> io::Result<()> {
        // `conntrack::tune` warns of a failure, once per load.
        _ = conntrack::track_liberally(&self.ctx.tasks).await;
        self.networks = netlink::networks().await?;
        for state in &mut self.tables {
            let (table, tasks) = (state.ruleset.table(), &self.ctx.tasks);
            let is_intact = match &mut state.kernel {
                Kernel::Unknown => continue,
                Kernel::Absent => !table.exists(tasks).await?,
                Kernel::Loaded(_, loaded) => loaded.is_intact(tasks).await?,
            };
            if !is_intact {
                tracing::warn!(%table, "another program changed the rules; restoring them");
                state.kernel = Kernel::Unknown;
            }
        }
        Ok(())
    }
}

impl TableState {
    /// Returns whether it has committed rules.
    async fn apply(
        &mut self,
        ctx: &Context,
        ranges: Ranges,
        cleaner: &Cleaner,
    ) -> io::Result<bool> {
        let table = self.ruleset.table();
        let before = std::mem::replace(&mut self.kernel, Kernel::Unknown);
        // A kernel without IPv6 is fine as long as no Service needs it.
        if self.ruleset.is_empty() && ranges.services.is_empty() {
            if !matches!(before, Kernel::Absent) {
                table.remove(&ctx.tasks).await?;
                cleaner.clean(self.ruleset.diff().udp);
            }
            self.kernel = Kernel::Absent;
            return Ok(false);
        }
        let (current, update) = match before {
            Kernel::Loaded(old, loaded) if old == ranges => (Some(loaded), self.ruleset.diff()),
            _ => (None, self.ruleset.reload(&ranges)),
        };
        let has_changes = !update.transaction.is_empty();
        let result = match current {
            Some(loaded) => loaded.update(&ctx.tasks, update.transaction).await,
            None => Loaded::load(&ctx.tasks, update.transaction).await,
        };
        // Also after a failure: the reload that follows does not know of deleted frontends.
        cleaner.clean(update.udp);
        self.kernel = Kernel::Loaded(ranges, result?);
        if current.is_none() {
            tracing::info!(%table, "loaded the service proxy's rules");
            conntrack::tune(&ctx.tasks, &ctx.config.conntrack).await;
        }
        Ok(has_changes)
    }
}
