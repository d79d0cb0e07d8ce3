//! The one definition of the addresses and ports that connect a node with its masters, and masters with each other.
//! No Service, host port or pod range may capture them: a node that is cut off never learns that the object is gone.
//!
//! - `follower`: collects the facts, none of which a tenant can write; `seen`: masters that are away for a while
//!
//! Each part of the agent leaves out what would capture a path. No rule overrides them in the kernel, since that would
//! also bypass the administrator's own NAT rules.

mod follower;
mod seen;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{OptionFuture, join};
use ipnet::IpNet;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

pub use self::follower::{Protection, ReadLocalMaster};
use crate::context::Context;
use crate::network::views::{Protocol, parsed};
use crate::{dns, network};

/// Longer than a name server's restart, or the wait for the network at boot.
const LOOKUP_FAILURE_TOLERANCE: Duration = Duration::from_secs(300);

/// The settings of a master on this machine.
#[derive(Debug, Clone, PartialEq)]
pub struct LocalMaster {
    /// Where its API server and store listen. An unspecified address stands for all of the machine.
    pub listeners: Vec<SocketAddr>,
    /// The addresses that it advertises, and the virtual IP.
    pub addresses: Vec<IpAddr>,
    /// The ports on which it may dial members that are not known yet.
    pub peer_ports: Vec<u16>,
    /// The peer and client URLs of the store's other members, witnesses included.
    pub members: Vec<String>,
    /// A member record cannot be read, so `members` may be incomplete.
    pub is_record_unreadable: bool,
    /// Its `cluster-cidr`.
    pub pod_ranges: Vec<String>,
}

/// What the node knows about its paths.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Protected {
    /// The API servers, and whatever the node dials in their place: a load balancer, the virtual IP or a proxy.
    /// Also `protected-urls`, and on a master the store's other members.
    pub(crate) servers: BTreeSet<SocketAddr>,
    /// Empty unless one of those has a name.
    pub(crate) name_servers: BTreeSet<IpAddr>,
    /// Since when each round of lookups has failed for a name by which the node reaches the API.
    pub(crate) unresolved_since: Option<Instant>,
    /// Whether the cluster has been asked for its masters.
    pub(crate) is_listed: bool,
    /// Where the kubelet API listens.
    pub(crate) kubelet: Option<SocketAddr>,
    pub(crate) local_master: Option<LocalMaster>,
    /// Whether `local_master` has the default ports in place of settings that could not be read.
    pub(crate) is_master_assumed: bool,
    pub(crate) own_addresses: BTreeSet<IpAddr>,
}

/// The default ports. They apply while a master's settings are unknown, so its store may be elsewhere.
impl Default for LocalMaster {
    fn default() -> Self {
        let everywhere = |port| SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port);
        Self {
            listeners: [6443, 2379, 2380].map(everywhere).into(),
            addresses: Vec::new(),
            peer_ports: vec![2379, 2380],
            members: Vec::new(),
            is_record_unreadable: false,
            pod_ranges: Vec::new(),
        }
    }
}

impl Protected {
    /// The addresses of the masters, and of what stands in front of them.
    pub(crate) fn masters(&self) -> impl Iterator<Item = IpAddr> {
        let local = self.local_master.iter().flat_map(|it| &it.addresses);
        let servers = self.servers.iter().map(SocketAddr::ip);
        servers.chain(local.copied())
    }

    pub(crate) fn is_master(&self, address: IpAddr) -> bool {
        self.masters().any(|master| master == address)
    }

    /// Whether a route for the range would divert traffic to a master or a protected name server.
    pub(crate) fn is_covered_by(&self, range: &IpNet) -> bool {
        let mut addresses = self.masters().chain(self.name_servers.iter().copied());
        addresses.any(|address| range.contains(&address))
    }

    /// Whether a master or the kubelet API is reached there. An unspecified address stands for all of the machine.
    pub(crate) fn has_socket(&self, protocol: Protocol, target: SocketAddr) -> bool {
        let matches = |socket: &SocketAddr| {
            socket.port() == target.port() && self.intersect(socket.ip(), target.ip())
        };
        let mut listeners = self.local_master.iter().flat_map(|it| &it.listeners);
        // The other masters are taken to have the ports of this one.
        let is_on_any_master = |listener: &SocketAddr| {
            matches(listener) || listener.port() == target.port() && self.is_master(target.ip())
        };
        protocol == Protocol::Tcp
            && (self.servers.iter().chain(&self.kubelet).any(matches)
                || listeners.any(is_on_any_master))
    }

    /// Whether the local master dials this port on machines that the node cannot list: on members that have just
    /// joined, and on nodes without a tunnel.
    pub(crate) fn has_remote_port(&self, protocol: Protocol, port: u16) -> bool {
        let is_kubelets = self.kubelet.is_some_and(|it| it.port() == port);
        let is_dialled = |master: &LocalMaster| is_kubelets || master.peer_ports.contains(&port);
        protocol == Protocol::Tcp && self.local_master.as_ref().is_some_and(is_dialled)
    }

    /// Whether the node looks up the masters' name there.
    pub(crate) fn has_name_server(&self, target: SocketAddr) -> bool {
        let mut servers = self.name_servers.iter();
        target.port() == dns::PORT && servers.any(|server| self.intersect(*server, target.ip()))
    }

    /// On a master, whether the range lies outside all that it allocates to nodes. `known` are the cluster's ranges
    /// from other sources than the master's settings, which may be unreadable.
    pub(crate) fn is_unallocated(&self, range: &IpNet, known: &[IpNet]) -> bool {
        self.local_master.as_ref().is_some_and(|master| {
            let ranges: Vec<IpNet> = parsed(&master.pod_ranges);
            !ranges.iter().chain(known).any(|it| it.contains(range))
        })
    }

    /// The paths for which existing rules are removed. A name server may be a Service, so its rules stay unless lookups
    /// keep failing.
    pub(crate) fn without_working_name_servers(&self, now: Instant) -> Self {
        let mut protected = self.clone();
        if self.lookup_deadline().is_none_or(|deadline| now < deadline) {
            protected.name_servers.clear();
        }
        protected
    }

    /// The paths for which running pods are evicted. That is final, so assumed ports do not count either.
    pub(crate) fn confirmed(&self, now: Instant) -> Self {
        let mut protected = self.without_working_name_servers(now);
        protected.local_master.take_if(|_| self.is_master_assumed);
        protected
    }

    /// When the failure of lookups counts as lasting.
    fn lookup_deadline(&self) -> Option<Instant> {
        Some(self.unresolved_since? + LOOKUP_FAILURE_TOLERANCE)
    }

    fn intersect(&self, a: IpAddr, b: IpAddr) -> bool {
        let is_own = |address: IpAddr| {
            address.is_unspecified()
                || address.is_loopback()
                || self.own_addresses.contains(&address)
        };
        a == b || (a.is_unspecified() || b.is_unspecified()) && is_own(a) && is_own(b)
    }
}

/// Waits until the cluster has been asked for its masters.
pub(crate) async fn listed(mut protected: watch::Receiver<Arc<Protected>>) {
    _ = protected.wait_for(|it| it.is_listed).await;
}

/// Waits for `synced` and [`listed`]. Meanwhile `release` removes what an earlier run left on the protected paths,
/// at once and after each change of them, since that may be what keeps the informers from syncing. No call is cancelled.
pub(crate) async fn release_until<F>(
    ctx: &Context,
    synced: impl Future<Output = ()>,
    release: impl Fn(Arc<Protected>) -> F,
) where
    F: Future<Output = io::Result<()>>,
{
    let mut synced = pin!(join(synced, listed(ctx.protected.subscribe())));
    let mut protected = ctx.protected.subscribe();
    let mut backoff = network::backoff();
    loop {
        let current = protected.borrow_and_update().clone();
        let deadline = current.lookup_deadline().filter(|it| *it > Instant::now());
        let result = release(current).await;
        if let Err(error) = &result {
            tracing::warn!(%error, "cannot check whether earlier rules or routes hide the masters");
        }
        let pause = backoff.next(&*ctx.seams.rng);
        tokio::select! {
            _ = &mut synced => return,
            Ok(()) = protected.changed() => {}
            Some(()) = OptionFuture::from(deadline.map(sleep_until)) => {}
            () = sleep(pause), if result.is_err() => {}
        }
    }
}
