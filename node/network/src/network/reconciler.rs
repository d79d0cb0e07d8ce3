//! Applies the pod network when Nodes change, and repairs it when the machine's state does.
//!
//! Before the Nodes are listed, it touches only the guard of encrypted traffic and routes that hide the masters.
//! Nothing is removed at exit.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use client::pod_encryption::Mode;
use client::{EventType, Informer, View};
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use node_base::context::{Context, PodRange, publish};
use node_base::network_health::Part;
use node_base::protected::Protected;
use seams::{Duty, Evidence};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::firewall::{self, Firewall, Link, Obstacle};
use super::links::Applied;
use super::monitor::{self, Watched};
use super::overlap::{self, Overlap, Reserved};
use super::plan::{Plan, plan};
use super::routes::{self, Routes};
use super::views::{NodeView, parsed};
use super::watches::ClusterWatches;
use super::wireguard::{self, Ranges, WireGuard, WireGuardError};
use super::{CHECK_INTERVAL, Family, annotations, cni, links, netlink, pod_routes, retry, sysctl};
use crate::protection;

/// The interval of a full comparison, for changes that no event announced.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

/// The interval while a WireGuard peer has no session.
const HANDSHAKE_INTERVAL: Duration = Duration::from_secs(10);

/// Batches the changes of many Nodes, and limits a fight with software that undoes ours.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
pub(super) const DUTY: Duty =
    Duty::new(Part::PodNetwork.code(), "configure the pod network").every(RESYNC_INTERVAL);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Firewall(Obstacle),
    #[error(transparent)]
    WireGuard(#[from] WireGuardError),
    #[error("the Node has no pod range")]
    NoRange,
    #[error("{0}; renumber that, or delete the Node to get another range")]
    Overlap(Overlap),
    #[error("no other node is reachable: {0}")]
    Isolated(String),
}

struct Reconciler {
    ctx: Context,
    nodes: Informer<NodeView>,
    /// Only if the built-in proxy translates their addresses.
    service_cidrs: Option<Informer<ServiceCIDR>>,
    firewall: Firewall,
    wireguard: WireGuard,
    watched: watch::Sender<Watched>,
    /// The last event about other nodes' ranges.
    peer_warning: Option<String>,
    /// The last event about host firewalls.
    firewall_warning: Option<Obstacle>,
}

pub(super) async fn run(ctx: Context, evidence: Evidence) {
    let (wireguard, restored) = WireGuard::restore(&ctx).await;
    if let Err(error) = restored {
        tracing::warn!(%error, "cannot restore pod encryption; new pods wait for a master");
        let cause = format!("cannot restore pod encryption: {error}");
        publish(&ctx.pod_range, PodRange::Blocked(cause));
    }
    let nodes = ctx.informers.nodes();
    ctx.keep(annotations::DUTY.of("WireGuard"), |evidence| {
        let changes = wireguard::publish::changes;
        annotations::keep(ctx.clone(), wireguard.status(), changes, evidence)
    });
    let changed = Arc::new(Notify::new());
    let wake = changed.clone();
    let _subscription = nodes.on_change(move |old, new| {
        if old.map(|node| &node.network) != new.map(|node| &node.network) {
            wake.notify_one();
        }
    });
    let service_cidrs = (ctx.config.service_proxy).then(|| ctx.informers.of::<ServiceCIDR>());
    let wake = changed.clone();
    let _cidrs_subscription =
        (service_cidrs.as_ref()).map(|cidrs| cidrs.on_change(move |_, _| wake.notify_one()));
    protection::release_until(&ctx, nodes.synced(), |paths| release(&wireguard, paths)).await;
    if let Some(cidrs) = &service_cidrs
        && wireguard.last_mode() != Mode::Off
    {
        cidrs.synced().await;
    }
    if !ctx.config.edit_host_firewall {
        firewall::withdraw(&ctx.tasks).await;
    }
    let (watched, receiver) = watch::channel(Watched::default());
    let reconciler = Reconciler {
        ctx: ctx.clone(),
        nodes,
        service_cidrs,
        firewall: Firewall::default(),
        wireguard,
        watched,
        peer_warning: None,
        firewall_warning: None,
    };
    let monitoring = ctx.tasks.declare(monitor::DUTY);
    let monitor = retry(&ctx, &monitoring, || {
        monitor::run(&ctx, &receiver, &changed, &monitoring)
    });
    tokio::join!(biased; monitor, reconciler.run(&changed, &evidence));
}

async fn release(wireguard: &WireGuard, paths: Arc<Protected>) -> io::Result<()> {
    let guarded = wireguard.release(&paths).await;
    let delete = move |handle| routes::delete(handle, move |range| paths.is_covered_by(range));
    guarded.and(netlink::connected(delete).await)
}

/// Removes the pod network of an earlier run.
pub(super) async fn remove(ctx: Context) {
    if let Err(error) = super::remove(&ctx.config, &ctx.tasks).await {
        tracing::warn!(%error, "cannot remove the built-in pod network");
    }
}

impl Reconciler {
    async fn run(mut self, changed: &Notify, evidence: &Evidence) {
        let (mut backoff, mut addresses) = (super::backoff(), self.ctx.addresses.subscribe());
        let mut paths = self.ctx.protected.subscribe();
        loop {
            evidence.begin();
            let result = self.reconcile().await;
            evidence.record(&result);
            self.ctx
                .network_health
                .report(Part::PodNetwork, "be configured", &result);
            let wait = if result.is_ok() && self.peer_warning.is_none() {
                backoff.reset();
                match self.wireguard.has_silent_peers() {
                    true => HANDSHAKE_INTERVAL,
                    false => RESYNC_INTERVAL,
                }
            } else {
                backoff.next(&*self.ctx.seams.rng)
            };
            let deadline = Instant::now() + wait;
            sleep(MIN_INTERVAL).await;
            let configured = result.ok().flatten();
            let mut rules_changed = pin!(self.firewall.changed(&self.ctx.tasks));
            // The poll runs outside `select!`: a cancelled write could land after a newer one.
            loop {
                tokio::select! {
                    () = changed.notified() => break,
                    Ok(()) = addresses.changed() => break,
                    Ok(()) = paths.changed() => break,
                    () = sleep_until(deadline) => break,
                    () = &mut rules_changed => break,
                    () = self.wireguard.guard_damaged() => {
                        self.wireguard.repair_guard().await;
                        break;
                    }
                    () = sleep(self.ctx.seams.clock.until_tick(CHECK_INTERVAL)) => {}
                }
                if let Some((plan, applied)) = &configured
                    && self.write_settings(plan, applied).await.is_err()
                {
                    break;
                }
            }
        }
    }

    fn plan(&self) -> Option<Plan> {
        let config = &self.ctx.config;
        let mut own = self.nodes.get("", &config.name)?.network.clone();
        own.wireguard.mode.get_or_insert(self.wireguard.last_mode());
        let nodes = self.nodes.list();
        let others = nodes.iter().filter(|node| node.name() != config.name);
        plan(
            config,
            &self.ctx.node_ips(),
            &own,
            others.map(|node| &node.network),
        )
    }

    /// Returns `None` while the node waits for its first pod range.
    async fn reconcile(&mut self) -> Result<Option<(Plan, Applied)>, Error> {
        let ctx = self.ctx.clone();
        let (tasks, config) = (&ctx.tasks, ctx.config.clone());
        let Some(mut plan) = self.plan() else {
            tracing::info!("waiting for the Node to get a pod CIDR");
            // Without the file the runtime reports the network as not ready, or uses another plugin.
            let had_range = tasks.blocking(move || cni::exists(&config)).await?;
            return self
                .gate_pods(had_range.then_some(Error::NoRange))
                .map(|()| None);
        };
        let mut routes = Routes::read().await?;
        let reserved = self.reserved(&routes).await?;
        let overlaps = self.withhold_overlaps(&mut plan, &reserved);
        let is_own = |overlap: &Overlap| plan.pod_cidrs.contains(&overlap.range);
        let (mut own, others): (Vec<_>, Vec<_>) = overlaps.into_iter().partition(is_own);
        let usable = own
            .pop()
            .map_or(Ok(()), |own| self.gate_pods(Some(Error::Overlap(own))));

        let (ranges, nodes) = (self.guarded_ranges(&plan, &reserved), &self.nodes);
        let is_up = |name: &str| nodes.get("", name).is_some_and(|node| !node.is_down);
        let encrypted = self.wireguard.apply(&plan, ranges, is_up).await;
        let (node_ip, link) = (ctx.node_ips()[0], self.wireguard.link());
        let applied =
            netlink::connected(|handle| links::apply(handle, &plan, node_ip, link, &mut routes))
                .await?;
        self.watched.send_replace(Watched {
            underlay: applied.underlay,
            device: applied.device,
            wireguard: applied.wireguard,
            ranges: plan.routes.keys().copied().collect(),
        });
        let problems = others.iter().map(ToString::to_string);
        self.warn_of_peers(&Vec::from_iter(problems.chain(applied.failures.clone())));
        self.firewall.ensure(tasks, &plan).await?;
        let admitted = self.pass_host_firewalls(&plan, &applied).await;
        usable?;
        // Last, because the runtime reports the network as ready once the CNI file exists.
        self.write_settings(&plan, &applied).await?;
        self.gate_pods(None)?;
        pod_routes::restore_missing(&ctx, &plan.pod_cidrs, &routes).await?;
        encrypted?;
        admitted?;
        match applied.failures.last() {
            Some(failure) if applied.is_isolated => Err(Error::Isolated(failure.clone())),
            _ => Ok(Some((plan, applied))),
        }
    }

    async fn pass_host_firewalls(&mut self, plan: &Plan, applied: &Applied) -> Result<(), Error> {
        if !self.ctx.config.edit_host_firewall {
            return Ok(());
        }
        self.firewall.admit(&self.ctx.tasks, plan).await?;
        let link = |index| links::name(index).map(|name| Link { index, name });
        let underlay = applied.underlay.map(link).transpose()?;
        let tunnel = applied.device.map(link).transpose()?;
        let has_dns = self.ctx.config.dns;
        let mut samples = firewall::samples(plan, underlay.as_ref(), tunnel.as_ref(), has_dns);
        if let Some(device) = applied.wireguard.map(link).transpose()? {
            samples.extend(firewall::wireguard_samples(
                plan,
                underlay.as_ref(),
                &device,
            ));
        }
        let warning = match self.firewall.check(&self.ctx.tasks, samples).await? {
            Some(obstacle @ Obstacle::Locked { .. }) => return Err(Error::Firewall(obstacle)),
            other => other,
        };
        if warning != self.firewall_warning
            && let Some(cause) = &warning
        {
            tracing::warn!(%cause, "check the host firewall");
            let message = format!("Check the host firewall: {cause}");
            self.ctx
                .node_event(EventType::Warning, "HostFirewall", message);
        }
        self.firewall_warning = warning;
        Ok(())
    }

    /// Holds new sandboxes back while there is an obstacle, which is returned. Removing the CNI
    /// file would do that too, but a NotReady node loses its running pods.
    fn gate_pods(&self, obstacle: Option<Error>) -> Result<(), Error> {
        let blocked = obstacle
            .as_ref()
            .map(|it| PodRange::Blocked(it.to_string()));
        publish(&self.ctx.pod_range, blocked.unwrap_or(PodRange::Usable));
        obstacle.map_or(Ok(()), Err)
    }

    async fn reserved(&self, routes: &Routes) -> io::Result<Vec<Reserved>> {
        let mut reserved = overlap::reserved_by_machine(routes).await?;
        reserved.extend(self.ctx.node_ips().into_iter().map(Reserved::Node));
        let paths = self.ctx.protected.borrow().clone();
        reserved.extend(paths.masters().map(Reserved::Master));
        reserved.extend(paths.name_servers.iter().copied().map(Reserved::NameServer));
        Ok(reserved)
    }

    fn cluster_cidrs(&self) -> Vec<IpNet> {
        let mut cluster = self.ctx.config.cluster_cidrs.clone();
        // Only from its own Node: each node can write its annotations.
        if let Some(own) = self.nodes.get("", &self.ctx.config.name) {
            cluster.extend(&own.network.cluster_cidrs);
        }
        cluster
    }

    /// Takes the routes that would cut the machine off out of the plan.
    fn withhold_overlaps(&self, plan: &mut Plan, reserved: &[Reserved]) -> Vec<Overlap> {
        let (ranges, cluster) = (plan.routes.keys(), self.cluster_cidrs());
        let paths = self.ctx.protected.borrow().clone();
        let nodes = self.nodes.list();
        let addresses = BTreeSet::from_iter(nodes.iter().flat_map(|it| &it.network.addresses));
        // A master must answer all nodes. They write their own addresses, so those take no allocated range's route.
        let hides_node = |range: &IpNet| {
            let first = addresses.range::<IpAddr, _>(range.network()..).next();
            let node = first.filter(|_| paths.is_unallocated(range, &cluster))?;
            overlap::find(*range, &[], &[Reserved::OtherNode(**node)])
        };
        let find =
            |range: &IpNet| overlap::find(*range, &cluster, reserved).or_else(|| hides_node(range));
        let overlaps = Vec::from_iter(ranges.filter_map(find));
        for overlap in &overlaps {
            plan.routes.remove(&overlap.range);
            plan.encryption.withhold(&overlap.range);
        }
        plan.derive_cluster_cidrs(&self.ctx.config);
        overlaps
    }

    fn guarded_ranges(&self, plan: &Plan, reserved: &[Reserved]) -> Ranges {
        let usable = |mut ranges: Vec<IpNet>| {
            ranges.retain(|range| {
                let family = Family::of(range.addr());
                plan.pod_cidrs.iter().any(|own| family.has(own.addr()))
                    && overlap::find(*range, &[], reserved).is_none()
            });
            IpNet::aggregate(&ranges)
        };
        let cidrs = Vec::from_iter(self.service_cidrs.iter().flat_map(Informer::list));
        let cidrs = cidrs
            .iter()
            .filter_map(|it| it.spec.as_ref()?.cidrs.as_ref());
        let (mut services, cluster) = (
            usable(parsed(cidrs.flatten())),
            usable(self.cluster_cidrs()),
        );
        // The proxy leaves the other addresses of a shared range to their hosts and pods.
        let networks = reserved.iter().filter_map(Reserved::network);
        for other in networks.chain(plan.routes.keys().copied()) {
            services.retain(|range| !range.contains(&other) && !other.contains(range));
        }
        let own = plan
            .pod_cidrs
            .iter()
            .filter(|it| plan.routes.contains_key(it));
        Ranges {
            own: own.copied().collect(),
            protected: plan.encryption.protected.iter().copied().collect(),
            cluster,
            services,
        }
    }

    /// An event and no condition: one misconfigured node must not taint all others.
    fn warn_of_peers(&mut self, problems: &[String]) {
        let warning = problems
            .split_first()
            .map(|(first, rest)| match rest.len() {
                0 => first.clone(),
                more => format!("{first} (and {more} more)"),
            });
        if let Some(cause) = warning.as_ref().filter(|_| warning != self.peer_warning) {
            tracing::warn!(cause, "cannot route to the pods of another node");
            let message = format!("Cannot route to the pods of another node: {cause}");
            self.ctx
                .node_event(EventType::Warning, "FailedPodRoute", message);
        }
        self.peer_warning = warning;
    }

    /// Compares and writes what must be polled: sysctls and the CNI file.
    async fn write_settings(&self, plan: &Plan, applied: &Applied) -> io::Result<()> {
        for cidr in &plan.pod_cidrs {
            self.enable_forwarding(Family::of(cidr.addr()), applied)
                .await?;
        }
        let (config, cidrs) = (self.ctx.config.clone(), plan.pod_cidrs.clone());
        let mtu = applied.pod_mtu;
        let write = move || {
            cni::write(&config, &cidrs, mtu).map_err(|error| {
                let directory = config.cni_conf_dir.display();
                io::Error::new(error.kind(), format!("cannot set up {directory}: {error}"))
            })?;
            cni::sandboxes_outside(&config, &cidrs)
        };
        publish(
            &self.ctx.stale_sandboxes,
            self.ctx.tasks.blocking(write).await?,
        );
        Ok(())
    }

    async fn enable_forwarding(&self, family: Family, applied: &Applied) -> io::Result<()> {
        let tasks = &self.ctx.tasks;
        if family == Family::V4 {
            sysctl::update(tasks, "ipv4/ip_forward", |_| 1).await?;
            // IPv4 decides by the incoming link, and the links of new pods copy `default`.
            sysctl::update(tasks, "ipv4/conf/default/forwarding", |_| 1).await?;
            for link in applied
                .underlay
                .into_iter()
                .chain(applied.device)
                .chain(applied.wireguard)
            {
                let name = format!("ipv4/conf/{}/forwarding", links::name(link)?);
                sysctl::update(tasks, &name, |_| 1).await?;
            }
            return Ok(());
        }
        // A router ignores router advertisements unless accept_ra is 2, and the node would lose
        // its default route.
        for link in applied.underlay.iter().chain(&applied.uplinks) {
            let name = format!("ipv6/conf/{}/accept_ra", links::name(*link)?);
            sysctl::update(tasks, &name, |value| if value == 1 { 2 } else { value }).await?;
        }
        sysctl::update(tasks, "ipv6/conf/all/forwarding", |_| 1).await
    }
}
