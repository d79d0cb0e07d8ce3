//! Renews the lease on the virtual IP, and adds, announces and removes the address accordingly.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use apiserver::instance::Api;
use deploy::config::values::VipMode;
use node_network::announcer::Segment;
use raft_store::member::Member;
use seams::{Evidence, Tasks};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::claim::{Claim, POLL_INTERVAL};
use super::lease::{RENEW_INTERVAL, Renewal};
use super::{Link, kernel};
use crate::records::report_key;

const KEY: &str = "/trireme/vip";
/// In the routed modes, each master has a lease of its own.
const ROUTED_KEYS: &str = "/trireme/vip/masters/";

/// A routed address needs no exclusion, so it can outlast a short election, which would otherwise withdraw every route.
const ROUTED_LIFETIME_SECONDS: u32 = 2;
/// After a local failure, such as a missing capability, the other masters get their turn.
const FAILURE_BACKOFF: Duration = Duration::from_secs(5);
/// Announcements get lost: they go with the first renewals, and then with one every ten seconds.
const FIRST_ANNOUNCEMENTS: u64 = 3;
const RENEWALS_PER_ANNOUNCEMENT: u64 = 32;

pub(super) struct Keeper {
    address: IpAddr,
    member: Member,
    api: Arc<Api>,
    claim: Claim,
    state: State,
    /// At most one announcement is in flight.
    announcing: Option<JoinHandle<()>>,
    is_held: watch::Sender<bool>,
}

enum State {
    Standby,
    /// This master has the lease, but another host answers for the address.
    Conflict,
    /// This master has the lease, and no other host answered. `renewals` counts since the address was last added.
    Holder {
        link: Link,
        renewals: u64,
        /// The end of the address's lifetime. `None` before it is added, and once a lapse has been logged.
        expires: Option<Instant>,
    },
}

impl Keeper {
    pub(super) fn new(
        address: IpAddr,
        mode: VipMode,
        member: Member,
        api: Arc<Api>,
        is_held: watch::Sender<bool>,
    ) -> Keeper {
        // After a panic, the previous keeper may have left it set.
        is_held.send_replace(false);
        let key = match mode {
            VipMode::Layer2 => KEY.into(),
            VipMode::Anycast | VipMode::Hook => report_key(ROUTED_KEYS, member.id()),
        };
        Keeper {
            address,
            claim: Claim::new(&member, key),
            member,
            api,
            state: State::Standby,
            announcing: None,
            is_held,
        }
    }

    /// Runs until the tasks end, and then releases the address. `eligibility` has a link while this master is ready.
    pub(super) async fn run(
        mut self,
        eligibility: watch::Receiver<Option<Link>>,
        tasks: Tasks,
        evidence: Evidence,
    ) {
        let keep = async {
            loop {
                let link = eligibility.borrow().clone();
                evidence.begin();
                match self.step(link).await {
                    Ok(pause) => {
                        if matches!(self.state, State::Conflict) {
                            evidence.failed("another host has it");
                        } else {
                            evidence.succeeded();
                        }
                        sleep(pause).await;
                    }
                    Err(error) => {
                        evidence.failed(error);
                        self.release().await;
                        sleep(FAILURE_BACKOFF).await;
                    }
                }
            }
        };
        tasks.token().run_until_cancelled(keep).await;
        self.release().await;
    }

    /// Returns the pause before the next step.
    async fn step(&mut self, link: Option<Link>) -> Result<Duration> {
        self.report_lapse();
        self.claim.observe()?;
        let is_own = self.claim.lease.own_revision().is_some();
        let Some(link) = link.filter(|_| is_own || !self.api.is_leaving()) else {
            if matches!(self.state, State::Holder { .. }) && !self.api.is_leaving() {
                tracing::warn!(address = %self.address, "giving up the virtual IP: this master is not ready or not reachable");
            }
            self.release().await;
            return Ok(POLL_INTERVAL);
        };
        let has_moved =
            matches!(&self.state, State::Holder { link: held, .. } if held.index() != link.index());
        if !is_own || has_moved {
            self.remove_address().await;
        }
        let Some(renewal) = self.claim.lease.renewal(Instant::now()) else {
            return Ok(POLL_INTERVAL);
        };
        // Without a quorum there is nothing to do: the kernel removes the address.
        let Some(revision) = self.claim.write(&renewal).await else {
            self.announce_again();
            return Ok(POLL_INTERVAL);
        };
        if !self.claim.lease.renewed(&renewal, revision, Instant::now()) {
            self.announce_again();
            return Ok(Duration::ZERO);
        }
        match self.state {
            State::Holder { .. } => self.refresh(&renewal).await,
            State::Standby | State::Conflict => match link {
                Link::Segment(segment) => self.probe(segment).await,
                Link::Loopback => {
                    self.acquire(Link::Loopback);
                    self.refresh(&renewal).await
                }
            },
        }
    }

    fn acquire(&mut self, link: Link) {
        tracing::info!(address = %self.address, interface = link.name(), "acquired the virtual IP");
        self.state = State::Holder {
            link,
            renewals: 0,
            expires: None,
        };
    }

    /// Detects a former holder whose kernel is late, or an unrelated host with the address.
    async fn probe(&mut self, segment: Segment) -> Result<Duration> {
        let conflict = segment.conflict().await;
        match conflict.context("cannot send ARP or NDP, which needs CAP_NET_RAW")? {
            Some(mac) => {
                if !matches!(self.state, State::Conflict) {
                    tracing::warn!(address = %self.address, mac, "another host has the virtual IP: waiting until it is free");
                }
                self.state = State::Conflict;
                Ok(POLL_INTERVAL)
            }
            None => {
                self.acquire(Link::Segment(segment));
                self.is_held.send_replace(true);
                Ok(Duration::ZERO)
            }
        }
    }

    async fn refresh(&mut self, renewal: &Renewal) -> Result<Duration> {
        self.report_lapse();
        let State::Holder {
            link,
            renewals,
            expires,
        } = &mut self.state
        else {
            return Ok(POLL_INTERVAL);
        };
        let index = link.index();
        let lifetime = match link {
            Link::Segment(_) => renewal.lifetime_seconds,
            Link::Loopback => renewal.lifetime_seconds.max(ROUTED_LIFETIME_SECONDS),
        };
        // Before the call, so that a stall right after it counts too.
        let end = Instant::now() + Duration::from_secs(lifetime.into());
        let added = kernel::add_address(index, self.address, lifetime, renewal.deadline).await;
        if !added.context("cannot add the address, which needs CAP_NET_ADMIN")? {
            tracing::warn!(address = %self.address, "the virtual IP may have lapsed: this machine was too busy to refresh it in time");
            *renewals = 0;
            self.claim.lease.missed_deadline();
            return Ok(Duration::ZERO);
        }
        if expires.replace(end).is_none() {
            tracing::info!(address = %self.address, "the virtual IP is up");
            self.is_held.send_replace(true);
        }
        let is_due = *renewals < FIRST_ANNOUNCEMENTS || *renewals % RENEWALS_PER_ANNOUNCEMENT == 0;
        if let Link::Segment(segment) = link
            && is_due
            && self.announcing.as_ref().is_none_or(JoinHandle::is_finished)
        {
            let (segment, tasks) = (segment.clone(), self.member.tasks());
            // Opening and closing a packet socket blocks, and must not delay the next renewal.
            let announced = tasks.blocking(move || segment.announce());
            self.announcing = Some(tasks.spawn("virtual IP announcement", async move {
                if let Err(error) = announced.await {
                    tracing::warn!(%error, "cannot announce the virtual IP");
                }
            }));
        }
        *renewals += 1;
        Ok(RENEW_INTERVAL)
    }

    /// The kernel removes an expired address silently.
    fn report_lapse(&mut self) {
        if let State::Holder { expires, .. } = &mut self.state
            && let Some(end) = expires.take_if(|end| *end < Instant::now())
        {
            tracing::warn!(
                address = %self.address,
                ago = ?end.elapsed(),
                "the virtual IP lapsed: its lease was not renewed in time; check the quorum, the disk and the CPU load"
            );
        }
    }

    /// The address may have expired, and neighbors may have forgotten it.
    fn announce_again(&mut self) {
        if let State::Holder { renewals, .. } = &mut self.state {
            *renewals = 0;
        }
    }

    /// Returns whether the address is certainly gone.
    async fn remove_address(&mut self) -> bool {
        let State::Holder { link, .. } = &self.state else {
            self.state = State::Standby;
            return true;
        };
        let removed = kernel::remove_address(link.index(), self.address).await;
        self.state = State::Standby;
        self.is_held.send_replace(false);
        match &removed {
            Ok(()) => tracing::info!(address = %self.address, "released the virtual IP"),
            Err(error) => {
                tracing::warn!(address = %self.address, %error, "cannot remove the virtual IP: it will expire");
            }
        }
        removed.is_ok()
    }

    /// Removes the address and then the lease, so that a successor need not wait.
    async fn release(&mut self) {
        let had_lease = !matches!(self.state, State::Standby);
        if self.remove_address().await && had_lease {
            self.claim.release().await;
        }
    }
}
