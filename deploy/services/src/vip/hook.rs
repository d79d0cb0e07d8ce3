//! Elects one of the masters that hold the address, which runs the operator's program to direct the traffic to itself.

use std::sync::Arc;
use std::time::Duration;

use deploy::config::ServerConfig;
use machines::provider::{Error, check_program, run_program};
use raft_store::member::Member;
use seams::{Backoff, Evidence, Tasks};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::claim::{Claim, POLL_INTERVAL};
use super::lease::RENEW_INTERVAL;
use crate::pacer::Pacer;

const KEY: &str = "/trireme/vip/hook";

/// Between successful calls. A predecessor's late call is most likely soon after the takeover.
const REPEAT_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));
/// Consecutive failures after which the lease is released.
const FAILURE_THRESHOLD: u32 = 3;
/// The other masters' turn after that. It also limits the calls to a cloud that fails for all.
const YIELD_PAUSE: Duration = Duration::from_secs(15);
/// A master that has yielded may never call again, so its failure is reported only for this long.
const FAILURE_RETENTION: Duration = Duration::from_secs(600);

pub(super) struct Hook {
    program: String,
    arguments: [String; 3],
    watchdog: Vec<String>,
    timeout: Duration,
    member: Member,
    /// Whether this master has the address, and so may attract its traffic.
    is_held: watch::Receiver<bool>,
    /// The time and error of the last call, if it failed.
    failure: watch::Sender<Option<(Instant, String)>>,
}

impl Hook {
    /// `None` if none is configured.
    pub(super) fn new(
        config: &ServerConfig,
        member: &Member,
        watchdog: &[&str],
        is_held: watch::Receiver<bool>,
    ) -> Option<Hook> {
        let advertised = config.api.advertise_api_urls.first();
        let host = advertised.map(|url| url.host.clone()).unwrap_or_default();
        Some(Hook {
            program: config.vip.hook()?.to_string(),
            arguments: [config.vip.vip?.to_string(), member.name().to_string(), host],
            watchdog: watchdog.iter().map(ToString::to_string).collect(),
            timeout: config.vip.vip_hook_timeout.0,
            member: member.clone(),
            is_held,
            failure: watch::Sender::new(None),
        })
    }

    /// A recent failure, or a missing program, which a standby should report before it is needed.
    pub(super) fn problem(&self) -> Option<String> {
        if let Err(error) = check_program(&self.program) {
            return Some(error.to_string());
        }
        let (at, error) = self.failure.borrow().clone()?;
        (at.elapsed() < FAILURE_RETENTION).then_some(error)
    }

    /// Runs until the tasks end, and then releases the lease.
    pub(super) async fn run(self: Arc<Self>, tasks: Tasks, evidence: Evidence) {
        let mut claim = Claim::new(&self.member, KEY.into());
        tasks
            .token()
            .run_until_cancelled(self.compete(&mut claim, &evidence))
            .await;
        if claim.lease.own_revision().is_some() {
            claim.release().await;
        }
    }

    async fn compete(&self, claim: &mut Claim, evidence: &Evidence) {
        loop {
            let Some(expires) = self.renew(claim, POLL_INTERVAL, evidence).await else {
                continue;
            };
            // The lease comes first, so that a master that was frozen starts no call.
            let has_failed = tokio::select! {
                biased;
                () = self.keep(claim, expires, evidence) => false,
                () = self.call_until_failing() => true,
            };
            if has_failed {
                tracing::error!("vip-hook keeps failing: yielding to another master");
                claim.release().await;
                sleep(YIELD_PAUSE).await;
            } else if !self.is_eligible() {
                claim.release().await;
            }
        }
    }

    fn is_eligible(&self) -> bool {
        *self.is_held.borrow()
    }

    /// Returns before another master can have the lease.
    async fn keep(&self, claim: &mut Claim, mut expires: Instant, evidence: &Evidence) {
        while let Ok(Some(later)) =
            timeout_at(expires, self.renew(claim, RENEW_INTERVAL, evidence)).await
        {
            expires = later;
        }
    }

    /// After `pause`, acquires or renews the lease, and returns its end. `None` if this master may not have it now.
    async fn renew(
        &self,
        claim: &mut Claim,
        pause: Duration,
        evidence: &Evidence,
    ) -> Option<Instant> {
        sleep(pause).await;
        let mut pacer = Pacer::new(evidence.clone(), self.member.seams());
        while self.is_eligible() {
            if let Err(error) = claim.observe() {
                pacer.pause(Err(error)).await;
                continue;
            }
            evidence.succeeded();
            let renewal = claim.lease.renewal(Instant::now())?;
            let Some(revision) = claim.write(&renewal).await else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            if claim.lease.renewed(&renewal, revision, Instant::now()) {
                let lifetime = Duration::from_secs(renewal.lifetime_seconds.into());
                return Some(renewal.deadline + lifetime);
            }
        }
        evidence.succeeded();
        None
    }

    async fn call_until_failing(&self) {
        let mut repeats = REPEAT_BACKOFF;
        let mut failures = 0;
        let mut is_first = true;
        loop {
            let call = run_program(&self.program, &self.arguments, &self.watchdog, self.timeout);
            let pause = match call.await {
                Ok(()) => {
                    if is_first || failures > 0 {
                        tracing::info!("vip-hook directed the virtual IP to this master");
                    }
                    self.failure.send_replace(None);
                    failures = 0;
                    repeats.next_exact()
                }
                Err(error) => {
                    tracing::warn!(%error, "vip-hook failed");
                    self.failure
                        .send_replace(Some((Instant::now(), error.to_string())));
                    failures += 1;
                    if failures == FAILURE_THRESHOLD || matches!(error, Error::Timeout(_)) {
                        return;
                    }
                    RETRY_BACKOFF.nth(failures - 1)
                }
            };
            is_first = false;
            sleep(pause).await;
        }
    }
}
