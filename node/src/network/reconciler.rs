//! Applies the pod network when Nodes change, and repairs it when the kernel's state does.
//!
//! Nothing is touched before the Nodes are listed, and nothing is removed at exit.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use client::{Informer, View};
use futures::StreamExt;
use rtnetlink::MulticastGroup;
use rtnetlink::packet_core::NetlinkPayload;
use rtnetlink::packet_route::RouteNetlinkMessage;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::plan::{Plan, plan};
use super::views::NodeView;
use super::{CHECK_INTERVAL, Family, cni, firewall, links, netlink, retry, routes, sysctl};
use crate::context::Context;

/// Repairs what the kernel does not announce: sysctls, the CNI file, a new `FORWARD` policy.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

/// Batches the changes of many Nodes, and limits a fight with software that undoes ours.
const MIN_INTERVAL: Duration = Duration::from_millis(250);

struct Reconciler {
    ctx: Context,
    nodes: Informer<NodeView>,
    /// The body of the nftables table; empty until it is loaded.
    rules: String,
    /// The links whose changes call for a repair.
    links: watch::Sender<Vec<u32>>,
}

pub(super) async fn run(ctx: Context) {
    let nodes = ctx.informers.of::<NodeView>();
    let changed = Arc::new(Notify::new());
    let wake = changed.clone();
    let _subscription = nodes.on_change(move |old, new| {
        if old.map(|node| &node.network) != new.map(|node| &node.network) {
            wake.notify_one();
        }
    });
    nodes.synced().await;
    let (links, watched) = watch::channel(Vec::new());
    let reconciler = Reconciler {
        ctx: ctx.clone(),
        nodes,
        rules: String::new(),
        links,
    };
    let monitor = retry(&ctx, "monitor links and routes", || {
        monitor(&watched, &changed)
    });
    tokio::join!(biased; monitor, reconciler.run(&changed));
}

/// Removes the pod network of an earlier run.
pub(super) async fn remove(ctx: Context) {
    if let Err(error) = super::remove(&ctx.config, &ctx.tasks).await {
        tracing::warn!(%error, "cannot remove the built-in pod network");
    }
}

impl Reconciler {
    async fn run(mut self, changed: &Notify) {
        let mut backoff = super::backoff();
        loop {
            let wait = match self.reconcile().await {
                Ok(()) => {
                    backoff.reset();
                    RESYNC_INTERVAL
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot configure the pod network");
                    backoff.next(&*self.ctx.seams.rng)
                }
            };
            let deadline = Instant::now() + wait;
            sleep(MIN_INTERVAL).await;
            tokio::select! {
                () = changed.notified() => {}
                () = sleep_until(deadline) => {}
                () = self.rules_lost() => tracing::warn!("the pod network's rules were removed"),
            }
        }
    }

    async fn rules_lost(&self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let is_loaded = firewall::TABLE.is_loaded(&self.ctx.tasks);
            if !self.rules.is_empty() && matches!(is_loaded.await, Ok(false)) {
                return;
            }
        }
    }

    fn plan(&self) -> Option<Plan> {
        let config = &self.ctx.config;
        let own = self.nodes.get("", &config.name)?;
        let nodes = self.nodes.list();
        let others = nodes.iter().filter(|node| node.name() != config.name);
        plan(config, &own.network, others.map(|node| &node.network))
    }

    async fn reconcile(&mut self) -> io::Result<()> {
        let Some(plan) = self.plan() else {
            tracing::info!("waiting for the Node to get a pod CIDR");
            return Ok(());
        };
        let (tasks, node_ip) = (&self.ctx.tasks, self.ctx.node_ips()[0]);
        let mut applied = netlink::connected(|handle| links::apply(handle, &plan, node_ip)).await?;
        self.links.send_replace(applied.links);
        let rules = firewall::rules(&plan);
        firewall::TABLE
            .ensure(tasks, &mut self.rules, rules)
            .await?;
        for family in plan.pod_cidrs.iter().map(|cidr| Family::of(cidr.addr())) {
            self.enable_forwarding(family).await?;
            if let Err(error) = firewall::allow_forwarding(family).await {
                applied.failures.push(error.to_string());
            }
        }
        // Last, because the runtime reports the network as ready once this file exists.
        let config = self.ctx.config.clone();
        let conflist = cni::conflist(&config, &plan.pod_cidrs, applied.pod_mtu);
        let write = move || cni::write(&config, &conflist);
        tasks.blocking(write).await?;
        match applied.failures.as_slice() {
            [] => Ok(()),
            [only] => Err(io::Error::other(only.clone())),
            [first, rest @ ..] => Err(io::Error::other(format!(
                "{first} (and {} more failures)",
                rest.len()
            ))),
        }
    }

    async fn enable_forwarding(&self, family: Family) -> io::Result<()> {
        let tasks = &self.ctx.tasks;
        if family == Family::V4 {
            return sysctl::update(tasks, "ipv4/ip_forward", |_| 1).await;
        }
        // A router ignores router advertisements unless accept_ra is 2, and the node would lose
        // its default route.
        let underlay = self.links.borrow().first().copied();
        if let Some(name) = underlay.and_then(|index| nix::net::if_::if_indextoname(index).ok()) {
            let name = format!("ipv6/conf/{}/accept_ra", name.to_string_lossy());
            sysctl::update(tasks, &name, |value| if value == 1 { 2 } else { value }).await?;
        }
        sysctl::update(tasks, "ipv6/conf/all/forwarding", |_| 1).await
    }
}

/// Notifies `changed` of kernel events that may have broken the network. Returns only on failure.
async fn monitor(links: &watch::Receiver<Vec<u32>>, changed: &Notify) -> io::Result<()> {
    use MulticastGroup::{Ipv4Ifaddr, Ipv4Route, Ipv6Ifaddr, Ipv6Route, Link};
    use RouteNetlinkMessage::{DelAddress, DelLink, DelRoute, NewAddress, NewLink};
    let groups = [Link, Ipv4Ifaddr, Ipv6Ifaddr, Ipv4Route, Ipv6Route];
    let (connection, _handle, events) = rtnetlink::new_multicast_connection(&groups)?;
    let mut events = pin!(events.take_until(connection));
    while let Some((event, _)) = events.next().await {
        let is_watched = |index| links.borrow().contains(&index);
        let matters = match event.payload {
            NetlinkPayload::InnerMessage(message) => match message {
                NewLink(link) | DelLink(link) => is_watched(link.header.index),
                NewAddress(address) | DelAddress(address) => is_watched(address.header.index),
                DelRoute(route) => route.header.protocol == routes::PROTOCOL,
                _ => false,
            },
            // Events were lost.
            _ => true,
        };
        if matters {
            changed.notify_one();
        }
    }
    Err(io::Error::other("the netlink connection closed"))
}
