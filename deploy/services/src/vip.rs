//! The virtual IP address of the API: one ready master holds it, under a lease in the store.
//!
//! - [`lease`]: who may hold it and for how long; pure
//! - [`keeper`]: the loop that renews the lease and applies the result
//! - [`kernel`]: the address with its lifetime, and the filter that defers connections during a handover
//!
//! `docs/design/upgrades.md` explains why there are never two holders.

mod keeper;
mod kernel;
mod lease;

use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use apiserver::instance::Api;
use apiserver::request::Query;
use deploy::config::VipConfig;
use node::announcer::Segment;
use raft_store::member::Member;
use rustix::thread::{CapabilitySet, capabilities};
use seams::Tasks;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::keeper::Keeper;

/// Between readiness checks while the master is eligible, and while it is not.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);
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
    /// Starts to compete for the address; `None` if none is configured.
    pub fn start(
        config: &VipConfig,
        member: &Member,
        api: &Arc<Api>,
        listener: Option<OwnedFd>,
        tasks: &Tasks,
    ) -> Option<Vip> {
        let (address, tasks) = (config.vip?, tasks.child());
        let (eligibility, segment) = watch::channel(None);
        let (checked, interface) = (api.clone(), config.vip_interface.clone());
        tasks.supervise("virtual IP readiness", move |domain| {
            let check = check(
                checked.clone(),
                address,
                interface.clone(),
                eligibility.clone(),
            );
            domain.token().run_until_cancelled_owned(check)
        });
        let (holding, is_held) = watch::channel(false);
        let (api, member) = (api.clone(), member.clone());
        tasks.supervise("virtual IP", move |domain| {
            let (member, api) = (member.clone(), api.clone());
            Keeper::new(address, member, api, holding.clone()).run(segment.clone(), domain)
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

/// Whether this process has the capabilities to hold an address.
pub fn is_permitted() -> bool {
    let needed = CapabilitySet::NET_ADMIN | CapabilitySet::NET_RAW;
    capabilities(None).is_ok_and(|own| own.effective.contains(needed))
}

/// Publishes the segment for the address while this master is eligible to hold it.
async fn check(
    api: Arc<Api>,
    address: IpAddr,
    interface: Option<String>,
    eligibility: watch::Sender<Option<Segment>>,
) {
    let mut last_error = None;
    loop {
        let found = Segment::find(address, interface.as_deref());
        let error = found.as_ref().err().map(ToString::to_string);
        if error.is_some() && error != last_error {
            tracing::warn!(%address, error, "this master cannot hold the virtual IP");
        }
        last_error = error;
        let readiness = apiserver::health::answer(&api, "/readyz", &Query::default()).await;
        // Readiness fails during a shutdown, but the holder keeps the address until it has drained.
        if api.is_leaving() {
            return std::future::pending().await;
        }
        let is_ready = readiness.is_some_and(|reply| reply.status().is_success());
        let segment = found.ok().filter(|_| is_ready);
        let interval = segment
            .as_ref()
            .map_or(RECHECK_INTERVAL, |_| CHECK_INTERVAL);
        eligibility.send_replace(segment);
        sleep(interval).await;
    }
}
