//! The virtual IP address of the API: one ready master holds it under a lease in the store, or in the routed modes each.
//!
//! - [`lease`]: who may hold it and for how long; pure; [`claim`]: its reads and writes
//! - [`keeper`]: the loop that renews the lease and applies the result
//! - [`hook`]: the operator's program that directs the address to one master
//! - [`prober`]: the masters probe each other's API ports; [`reachability`]: which of them must yield; pure
//! - [`kernel`]: the address with its lifetime, and the filter that defers connections during a handover
//!
//! `docs/design/upgrades.md` explains why there are never two holders in the mode `layer2`.

mod claim;
mod hook;
mod keeper;
mod kernel;
mod lease;
mod prober;
mod reachability;

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use apiserver::instance::Api;
use apiserver_protocol::request::Query;
use deploy::config::values::VipMode;
use deploy::config::{ServerConfig, VipConfig};
use node_network::announcer::Segment;
use node_network::network::netlink;
use raft_store::member::Member;
use rustix::thread::{CapabilitySet, capabilities};
use seams::{Duty, Evidence, Tasks};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use self::hook::Hook;
use self::keeper::Keeper;
pub use self::prober::warnings;

/// Between readiness checks while the master is eligible, and while it is not.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);
/// An unreachable holder waits for later reports: a firewall rule for all masters does not reach them at one instant.
const YIELD_DELAY: Duration = Duration::from_secs(2);
/// A handover waits this long for requests in flight, while new connections wait for the successor.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(1500);
/// Time for TCP handshakes to complete before the drain, and for the last responses to be acknowledged after it.
const SETTLE_DELAY: Duration = Duration::from_millis(100);

/// This master's part in holding the address.
pub struct Vip {
    tasks: Tasks,
    is_held: watch::Receiver<bool>,
    /// The API's listening socket.
    listener: Option<OwnedFd>,
}

impl Vip {
    /// Starts to compete for the address; `None` if none is configured. `watchdog` is that of a machine provider.
    pub fn start(
        config: &ServerConfig,
        member: &Member,
        api: &Arc<Api>,
        listener: Option<OwnedFd>,
        watchdog: &[&str],
        tasks: &Tasks,
    ) -> Option<Vip> {
        let address = config.vip.vip?;
        let tasks = tasks.child();
        let (eligibility, link) = watch::channel(None);
        let (readiness, is_ready) = watch::channel(false);
        let (holding, is_held) = watch::channel(false);
        let checker = Checker {
            api: api.clone(),
            member: member.clone(),
            address,
            config: config.vip.clone(),
            is_held: is_held.clone(),
            readiness,
            eligibility,
        };
        let duty = Duty::new("vip-readiness", "be a candidate for the virtual IP").of(address);
        tasks.keep(duty, move |_, evidence| checker.clone().run(evidence));
        let hook = Hook::new(config, member, watchdog, is_held.clone()).map(Arc::new);
        if let Some(hook) = hook.clone() {
            let duty = Duty::new("vip-hook", "compete for running vip-hook").quiet();
            tasks.supervise(duty, move |domain, evidence| {
                hook.clone().run(domain, evidence)
            });
        }
        let advertised = config.api.advertise_api_urls.first();
        let endpoint = advertised
            .filter(|_| is_permitted())
            .map(|url| url.authority());
        let own = member.clone();
        let duty = Duty::new("vip-probes", "report which masters are reachable").quiet();
        tasks.keep(duty, move |_, evidence| {
            prober::run(
                own.clone(),
                endpoint.clone(),
                is_ready.clone(),
                hook.clone(),
                evidence,
            )
        });
        let (api, member) = (api.clone(), member.clone());
        let mode = config.vip.vip_mode;
        let duty = Duty::new("vip", "hold the virtual IP").of(address);
        tasks.supervise(duty, move |domain, evidence| {
            let (member, api) = (member.clone(), api.clone());
            Keeper::new(address, mode, member, api, holding.clone()).run(
                link.clone(),
                domain,
                evidence,
            )
        });
        Some(Vip {
            tasks,
            is_held,
            listener,
        })
    }

    /// Runs the API server's `drain`, and hands the address over. Established connections cannot move with it, so the
    /// holder drains them first. Meanwhile it drops SYNs, whose retransmissions reach the successor.
    pub async fn hand_over(self, drain: impl Future<Output = ()>) {
        let listener = self.listener.filter(|_| *self.is_held.borrow());
        if let Some(listener) = &listener {
            if let Err(error) = kernel::drop_new_connections(listener) {
                tracing::warn!(%error, "cannot defer new connections during the handover");
            }
            sleep(SETTLE_DELAY).await;
        }
        let mut drain = std::pin::pin!(drain);
        let is_drained = timeout(DRAIN_TIMEOUT, &mut drain).await.is_ok();
        if listener.is_some() {
            sleep(SETTLE_DELAY).await;
        }
        self.tasks.shutdown().await;
        drop(listener);
        if !is_drained {
            drain.await;
        }
    }
}

/// Checks new settings against this machine.
///
/// # Errors
/// If this process could not hold the address, or run the hook.
pub fn validate(config: &VipConfig) -> Result<()> {
    let Some(address) = config.vip else {
        return Ok(());
    };
    ensure!(
        is_permitted(),
        "vip: the process lacks CAP_NET_ADMIN or CAP_NET_RAW: add them to its unit and restart it"
    );
    Link::find(address, config).context("vip")?;
    if let Some(program) = config.hook() {
        machines::provider::check_program(program).context("vip-hook")?;
    }
    Ok(())
}

/// Whether this process has the capabilities to hold an address.
fn is_permitted() -> bool {
    let needed = CapabilitySet::NET_ADMIN | CapabilitySet::NET_RAW;
    capabilities(None).is_ok_and(|own| own.effective.contains(needed))
}

/// The interface that gets the address.
#[derive(Clone)]
enum Link {
    Segment(Segment),
    /// In the routed modes, `anycast` and `hook`.
    Loopback,
}

impl Link {
    fn find(address: IpAddr, config: &VipConfig) -> io::Result<Link> {
        match config.vip_mode {
            VipMode::Layer2 => {
                Segment::find(address, config.vip_interface.as_deref()).map(Link::Segment)
            }
            VipMode::Anycast | VipMode::Hook => Ok(Link::Loopback),
        }
    }

    fn index(&self) -> u32 {
        match self {
            Link::Segment(segment) => segment.index(),
            Link::Loopback => netlink::LOOPBACK,
        }
    }

    fn name(&self) -> &str {
        match self {
            Link::Segment(segment) => segment.name(),
            Link::Loopback => "lo",
        }
    }
}

/// Decides whether this master is eligible to hold the address.
#[derive(Clone)]
struct Checker {
    api: Arc<Api>,
    member: Member,
    address: IpAddr,
    config: VipConfig,
    is_held: watch::Receiver<bool>,
    /// Whether its own checks pass.
    readiness: watch::Sender<bool>,
    /// The link for the address, while it is ready and need not yield.
    eligibility: watch::Sender<Option<Link>>,
}

impl Checker {
    async fn run(self, evidence: Evidence) {
        let address = self.address;
        let mut blocked_since: Option<Instant> = None;
        loop {
            let found = Link::find(address, &self.config);
            let reply = apiserver::health::answer(&self.api, "/readyz", &Query::default()).await;
            let is_ready = reply.is_some_and(|reply| reply.status().is_success());
            self.readiness.send_replace(is_ready && found.is_ok());
            // Readiness fails during a shutdown, but the holder keeps the address until it has drained.
            if self.api.is_leaving() {
                return std::future::pending().await;
            }
            let is_blocked = prober::must_yield(&self.member);
            blocked_since = is_blocked.then(|| blocked_since.unwrap_or_else(Instant::now));
            let is_held = *self.is_held.borrow();
            let yields =
                blocked_since.is_some_and(|since| !is_held || since.elapsed() >= YIELD_DELAY);
            self.api.is_port_blocked.store(yields, Ordering::Relaxed);
            let found = match yields {
                true => Err(io::Error::other(
                    "most other masters cannot reach its API port: check its firewall",
                )),
                false => found,
            };
            evidence.record(&found);
            let link = found.ok().filter(|_| is_ready);
            let interval = link.as_ref().map_or(RECHECK_INTERVAL, |_| CHECK_INTERVAL);
            self.eligibility.send_replace(link);
            sleep(interval).await;
        }
    }
}
