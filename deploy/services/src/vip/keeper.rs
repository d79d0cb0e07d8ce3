//! Renews the lease on the virtual IP, and adds, announces and removes the address accordingly.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use apiserver::instance::Api;
use client::errors::chain;
use node::announcer::Segment;
use raft_store::member::Member;
use seams::Tasks;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::kernel;
use super::lease::{Lease, RENEW_INTERVAL, Renewal, SLACK_MAX};
use crate::store_key;

const KEY: &str = "/trireme/vip";

/// How often a standby reads the lease, from its own member's state.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After a local failure, such as a missing capability, the other masters get their turn.
const FAILURE_BACKOFF: Duration = Duration::from_secs(5);
/// Without a release, the lease expires in about the same time.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// Announcements get lost: they go with the first renewals, and then with one every ten seconds.
const FIRST_ANNOUNCEMENTS: u64 = 3;
const RENEWALS_PER_ANNOUNCEMENT: u64 = 32;

pub(super) struct Keeper {
    address: IpAddr,
    member: Member,
    api: Arc<Api>,
    lease: Lease,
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
        segment: Segment,
        renewals: u64,
        /// The end of the address's lifetime. `None` before it is added, and once a lapse has been logged.
        expires: Option<Instant>,
    },
}

impl Keeper {
    pub(super) fn new(
        address: IpAddr,
        member: Member,
        api: Arc<Api>,
        is_held: watch::Sender<bool>,
    ) -> Keeper {
        Keeper {
            address,
            lease: Lease::new(member.name(), member.seams().rng.next_u64()),
            member,
            api,
            state: State::Standby,
            announcing: None,
            is_held,
        }
    }

    /// Runs until the tasks end, and then releases the address. `eligibility` has a segment while this master is ready.
    pub(super) async fn run(mut self, eligibility: watch::Receiver<Option<Segment>>, tasks: Tasks) {
        let keep = async {
            loop {
                let segment = eligibility.borrow().clone();
                match self.step(segment).await {
                    Ok(pause) => sleep(pause).await,
                    Err(error) => {
                        let (address, error) = (self.address, chain(error.as_ref()));
                        tracing::error!(%address, error, "cannot hold the virtual IP");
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
    async fn step(&mut self, segment: Option<Segment>) -> Result<Duration> {
        self.report_lapse();
        self.observe()?;
        let is_own = self.lease.own_revision().is_some();
        let Some(segment) = segment.filter(|_| is_own || !self.api.is_leaving()) else {
            if matches!(self.state, State::Holder { .. }) && !self.api.is_leaving() {
                tracing::warn!(address = %self.address, "giving up the virtual IP: this master is not ready or not reachable");
            }
            self.release().await;
            return Ok(POLL_INTERVAL);
        };
        let has_moved = matches!(&self.state, State::Holder { segment: held, .. } if held.index() != segment.index());
        if !is_own || has_moved {
            self.remove_address().await;
        }
        let Some(renewal) = self.lease.renewal(Instant::now()) else {
            return Ok(POLL_INTERVAL);
        };
        let value = Some(renewal.value.clone());
        let write = store_key::swap(&self.member, KEY, renewal.expected, value);
        // Without a quorum there is nothing to do: the kernel removes the address.
        let Ok(Ok(Some(revision))) = timeout(SLACK_MAX, write).await else {
            self.announce_again();
            return Ok(POLL_INTERVAL);
        };
        if !self.lease.renewed(&renewal, revision, Instant::now()) {
            self.announce_again();
            return Ok(Duration::ZERO);
        }
        match self.state {
            State::Holder { .. } => self.refresh(&renewal).await,
            State::Standby | State::Conflict => self.probe(segment).await,
        }
    }

    fn observe(&mut self) -> Result<()> {
        let response = self.member.mvcc().range(&store_key::local_read(KEY));
        let stored = response.context("cannot read the lease")?.kvs.pop();
        let stored = stored.as_ref().map(|kv| (kv.mod_revision, &kv.value[..]));
        self.lease.observe(stored, Instant::now());
        Ok(())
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
                tracing::info!(address = %self.address, interface = segment.name(), "acquired the virtual IP");
                self.state = State::Holder {
                    segment,
                    renewals: 0,
                    expires: None,
                };
                self.is_held.send_replace(true);
                Ok(Duration::ZERO)
            }
        }
    }

    async fn refresh(&mut self, renewal: &Renewal) -> Result<Duration> {
        self.report_lapse();
        let State::Holder {
            segment,
            renewals,
            expires,
        } = &mut self.state
        else {
            return Ok(POLL_INTERVAL);
        };
        let (index, lifetime) = (segment.index(), renewal.lifetime_seconds);
        // Before the call, so that a stall right after it counts too.
        let end = Instant::now() + Duration::from_secs(lifetime.into());
        let added = kernel::add_address(index, self.address, lifetime, renewal.deadline).await;
        if !added.context("cannot add the address, which needs CAP_NET_ADMIN")? {
            tracing::warn!(address = %self.address, "the virtual IP may have lapsed: this machine was too busy to refresh it in time");
            *renewals = 0;
            self.lease.missed_deadline();
            return Ok(Duration::ZERO);
        }
        if expires.replace(end).is_none() {
            tracing::info!(address = %self.address, "the virtual IP is up");
        }
        let is_due = *renewals < FIRST_ANNOUNCEMENTS || *renewals % RENEWALS_PER_ANNOUNCEMENT == 0;
        if is_due && self.announcing.as_ref().is_none_or(JoinHandle::is_finished) {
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
        let State::Holder { segment, .. } = &self.state else {
            self.state = State::Standby;
            return true;
        };
        let removed = kernel::remove_address(segment.index(), self.address).await;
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
        if !self.remove_address().await || !had_lease {
            return;
        }
        let delete = async {
            // A renewal that was abandoned may have been committed.
            let stored = store_key::read(&self.member, KEY).await.ok()??;
            let stored = Some((stored.mod_revision, &stored.value[..]));
            self.lease.observe(stored, Instant::now());
            let revision = self.lease.own_revision()?;
            store_key::swap(&self.member, KEY, revision, None)
                .await
                .ok()
        };
        // If this fails, the lease expires.
        let _ = timeout(RELEASE_TIMEOUT, delete).await;
    }
}
