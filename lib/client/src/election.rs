//! Leader election by a Lease, compatible with client-go's: who holds the Lease leads, renews it, and
//! others take it over once it was not renewed for its duration.
//!
//! Beyond client-go:
//!
//! - Every term has a [`Fence`]: a write of a former leader is refused, however late it notices that it
//!   is one. Safety rests on this alone; durations only say how long nobody leads.
//! - Candidates watch the Lease: one that is given up is taken over at once. A hint on which processes
//!   are dead lets it be taken over before it expires, with a delay if its holder tends to stall (`damping`).
//! - The timeout of a write follows the store's latency (`attempts`).
//! - The holder's identity is new with every term, so that every term begins with a change of holder,
//!   which is what moves the fence, even if the answer to the write that began a term was lost.
//! - Losing the Lease cancels the term's tasks, never the process. So does a panic in any of them: the
//!   Lease is released, and this candidate backs off.
//! - A candidate in a better place can ask the holder to hand the Lease over (`succession`).

mod attempts;
mod damping;
mod succession;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::Api;
use kube::api::PostParams;
use seams::{Backoff, Evidence, Rng, Seams, Tasks, lock};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::informer::{Informer, Informers, Selection, Subscription};
use crate::key::View as _;
use crate::metrics::metrics;
use crate::{clock, errors};
use api::fence::Fence;
use attempts::AttemptTimeout;
use damping::Stalls;
use succession::{HEAD_START, Requests, successor};

/// Between attempts to take a Lease that can be taken, after errors.
const TAKE_BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// For giving up a Lease at shutdown.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// What is elected, and how fast.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Namespace of the Lease.
    pub namespace: String,
    /// Name of the Lease, such as `kube-scheduler`.
    pub name: String,
    /// The name of this process, which no other candidate has. It must not run two electors of one Lease.
    pub process: String,
    /// For so long after its last renewal others leave the Lease alone.
    pub lease_duration: Duration,
    /// A leader that could not renew for so long is none.
    pub renew_deadline: Duration,
    /// Between renewals.
    pub retry_period: Duration,
}

impl Config {
    /// With upstream's durations.
    pub fn new(name: &str, process: &str) -> Self {
        Self {
            namespace: "kube-system".to_string(),
            name: name.to_string(),
            process: process.to_string(),
            lease_duration: Duration::from_secs(15),
            renew_deadline: Duration::from_secs(10),
            retry_period: Duration::from_secs(2),
        }
    }
}

/// A term of leadership.
pub struct Leadership {
    /// The scope of everything that the leader does: cancelled when the term ends.
    pub tasks: Tasks,
    /// What writes of this term name.
    pub fence: Fence,
    /// Who leads, as the Lease says it.
    pub identity: String,
}

/// The processes of which somebody knows that they are dead; a hint and no more.
pub type Dead = watch::Receiver<BTreeSet<String>>;

/// The processes from which a candidate should take over although they are alive.
pub type Replaceable = watch::Receiver<BTreeSet<String>>;

/// A candidate.
pub struct Elector {
    config: Config,
    leases: Api<Lease>,
    seen: Informer<Lease>,
    changed: Arc<Notify>,
    dead: Option<Dead>,
    exited: Option<Dead>,
    replaceable: Option<Replaceable>,
    attempt_timeout: Mutex<AttemptTimeout>,
    stalls: Mutex<Stalls>,
    seams: Seams,
    _subscription: Subscription,
}

/// The Lease as it was taken or renewed last.
struct Held {
    lease: Lease,
    identity: String,
    /// Before the request that renewed it.
    renewed: Instant,
    /// The `renewTime` and start of each later renewal whose outcome is unknown.
    unconfirmed: Vec<(Option<i64>, Instant)>,
}

impl Held {
    fn confirm(&mut self, lease: Lease, started: Instant) {
        (self.lease, self.renewed) = (lease, started);
        self.unconfirmed.clear();
    }

    /// The start of the unconfirmed renewal that wrote a Lease, if one did.
    fn renewal_of(&self, lease: &Lease) -> Option<Instant> {
        let found = self
            .unconfirmed
            .iter()
            .find(|(time, _)| *time == renew_micros(lease));
        found
            .filter(|_| holder(lease) == self.identity)
            .map(|(_, started)| *started)
    }
}

/// The result of one attempt to renew the Lease.
enum Renewal {
    /// The next attempt is due after the retry period.
    Finished,
    /// The Lease had changed but is still held; the next attempt is due at once.
    Outdated,
    Deposed,
    Deleted,
}

/// The Lease of others, and since when it is as it is.
struct Observed {
    version: Option<String>,
    since: Instant,
    /// Since when its holder has seemed dead, without interruption.
    dead_since: Option<Instant>,
}

/// What a candidate may do now.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// Take the Lease.
    Take,
    /// Leave it alone for a while.
    Wait(Duration),
}

impl Elector {
    /// A candidate that asks by a client without a fence. It watches the Lease until the tasks end.
    pub fn new(
        config: Config,
        client: &kube::Client,
        dead: Option<Dead>,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Self {
        let informers = Informers::new(client.clone(), seams, tasks);
        let seen = informers.selected::<Lease>(Selection {
            namespace: Some(config.namespace.clone()),
            fields: Some(format!("metadata.name={}", config.name)),
            labels: None,
        });
        let changed = Arc::new(Notify::new());
        let wake = changed.clone();
        let subscription = seen.on_change(move |_, _| wake.notify_one());
        Self {
            leases: Api::namespaced(client.clone(), &config.namespace),
            attempt_timeout: Mutex::new(AttemptTimeout::new(config.renew_deadline)),
            stalls: Mutex::default(),
            config,
            seen,
            changed,
            dead,
            exited: None,
            replaceable: None,
            seams: seams.clone(),
            _subscription: subscription,
        }
    }

    /// Asks for the Lease whenever one of these processes holds it.
    #[must_use]
    pub fn replacing(mut self, replaceable: Option<Replaceable>) -> Self {
        self.replaceable = replaceable;
        self
    }

    /// Names those of the dead processes that have exited, rather than stalled. Their Leases are taken without delay.
    #[must_use]
    pub fn with_exited(mut self, exited: Option<Dead>) -> Self {
        self.exited = exited;
        self
    }

    /// Who leads now, as far as this candidate knows: the name of its process.
    pub fn leader(&self) -> Option<String> {
        let lease = self.lease()?;
        let holder = holder(&lease);
        (!holder.is_empty()).then(|| process_of(holder).to_string())
    }

    fn lease(&self) -> Option<Arc<Lease>> {
        self.seen.get(&self.config.namespace, &self.config.name)
    }

    /// Runs for leader, again and again, until the tasks end; `lead` is what a leader does. It is given up
    /// when the term ends; whatever it spawned in the term's tasks is awaited before the next term.
    pub async fn run<F>(
        &self,
        tasks: &Tasks,
        evidence: &Evidence,
        mut lead: impl FnMut(Leadership) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut requests = Requests::default();
        loop {
            let held = tokio::select! {
                held = self.acquire(&mut requests, evidence) => held,
                () = tasks.cancelled() => return,
            };
            let scope = tasks.fault_domain(&self.config.name);
            let Some(fence) = self.fence(&held.lease) else {
                tracing::error!(lease = self.config.name, "the Lease has no resourceVersion");
                sleep(self.config.retry_period).await;
                continue;
            };
            tracing::info!(lease = self.config.name, %fence, identity = held.identity, "acquired the leader lease");
            metrics().leads(&self.config.name, true);
            let leading = lead(Leadership {
                tasks: scope.clone(),
                fence,
                identity: held.identity.clone(),
            });
            let ends = scope.token();
            scope.spawn("leader", async move {
                tokio::select! {
                    () = leading => ends.cancel(),
                    () = ends.cancelled() => {}
                }
            });
            let held = self.renew(held, &scope).await;
            scope.cancel();
            metrics().leads(&self.config.name, false);
            let is_by_itself = held.is_some() && !tasks.is_cancelled();
            if let Some(held) = held {
                self.release(held).await;
            }
            scope.shutdown().await;
            tracing::info!(lease = self.config.name, "no longer holds the leader lease");
            if is_by_itself {
                // Whoever stopped leading may not be fit to: others go first.
                let pause = self.seams.rng.jitter(self.config.retry_period);
                let pause = pause.max(scope.restart_delay().unwrap_or_default());
                tasks.token().run_until_cancelled(sleep(pause)).await;
            }
            if tasks.is_cancelled() {
                return;
            }
        }
    }

    fn fence(&self, lease: &Lease) -> Option<Fence> {
        let revision = lease.metadata.resource_version.as_ref()?.parse().ok()?;
        let Config {
            namespace, name, ..
        } = &self.config;
        Some(Fence::of_lease(namespace, name, revision))
    }

    /// Waits until the Lease is this process's.
    async fn acquire(&self, requests: &mut Requests, evidence: &Evidence) -> Held {
        self.seen.synced().await;
        let mut backoff = Backoff::new(TAKE_BACKOFF.0, TAKE_BACKOFF.1);
        let (mut dead, mut replaceable) = (self.dead.clone(), self.replaceable.clone());
        let mut exited = self.exited.clone();
        let mut observed = Observed {
            version: None,
            since: Instant::now(),
            dead_since: None,
        };
        loop {
            let lease = self.lease();
            let (known_exited, now) = (current(exited.as_ref()), Instant::now());
            let mut known_dead = current(dead.as_ref());
            // This process is no better than the holder, which would take the Lease back.
            if known_dead.contains(&self.config.process) {
                known_dead.retain(|name| known_exited.contains(name));
            }
            observed.update(lease.as_deref(), &known_dead, now);
            let dead_for = match &lease {
                Some(lease) if known_exited.contains(process_of(holder(lease))) => Duration::MAX,
                _ => now - observed.dead_since.unwrap_or(now),
            };
            let mut wait = match verdict(
                lease.as_deref(),
                now - observed.since,
                dead_for,
                &self.config,
                &known_dead,
            ) {
                Verdict::Wait(wait) => {
                    evidence.succeeded();
                    let retry = self.request_hand_over(lease.as_deref(), requests).await;
                    retry.map_or(wait, |retry| retry.min(wait))
                }
                Verdict::Take => match self.take(lease.as_deref()).await {
                    Ok(held) => {
                        evidence.succeeded();
                        return held;
                    }
                    Err(error) => {
                        evidence.failed(error);
                        backoff.next(&*self.seams.rng)
                    }
                },
            };
            // Time may have been observed a moment too early.
            wait += Duration::from_millis(1);
            tokio::select! {
                () = self.changed.notified() => backoff.reset(),
                () = next(&mut dead) => {}
                () = next(&mut exited) => {}
                () = next(&mut replaceable) => {}
                () = sleep(wait) => {}
            }
        }
    }

    /// Names this process as the successor if the holder is replaceable. Returns when to try again.
    async fn request_hand_over(
        &self,
        lease: Option<&Lease>,
        requests: &mut Requests,
    ) -> Option<Duration> {
        let (lease, replaceable) = lease.zip(self.replaceable.as_ref())?;
        if !succession::should_request(lease, &replaceable.borrow()) {
            return None;
        }
        let delay = requests.delay(Instant::now());
        if !delay.is_zero() {
            return Some(delay);
        }
        let (name, options) = (&self.config.name, PostParams::default());
        let mut wanted = lease.clone();
        succession::set_successor(&mut wanted, &self.config.process);
        let written = self.leases.replace(name, &options, &wanted);
        match self.attempt(written).await {
            Ok(_) => tracing::info!(lease = name, "requested the leader lease from its holder"),
            // A renewal came first, and the watch will show it.
            Err(error) if errors::is_conflict(&error) => return None,
            Err(error) => tracing::debug!(%error, "cannot request the leader lease"),
        }
        requests.record(Instant::now());
        Some(requests.delay(Instant::now()))
    }

    async fn take(&self, old: Option<&Lease>) -> Result<Held, kube::Error> {
        let renewed = Instant::now();
        let identity = format!("{}_{}", self.config.process, uuid(&*self.seams.rng));
        let mut lease = old.cloned().unwrap_or_else(|| Lease {
            metadata: ObjectMeta {
                namespace: Some(self.config.namespace.clone()),
                name: Some(self.config.name.clone()),
                ..ObjectMeta::default()
            },
            spec: None,
        });
        succession::clear_successor(&mut lease);
        let spec = lease.spec.get_or_insert_default();
        let now = self.now();
        spec.lease_transitions = match old {
            Some(_) => Some(spec.lease_transitions.unwrap_or_default().saturating_add(1)),
            None => Some(0),
        };
        spec.acquire_time = Some(now.clone());
        self.hold(&mut lease, &identity, now);
        let options = PostParams::default();
        let written = async {
            match old {
                Some(_) => {
                    self.leases
                        .replace(&self.config.name, &options, &lease)
                        .await
                }
                None => self.leases.create(&options, &lease).await,
            }
        };
        Ok(Held {
            lease: self.attempt(written).await?,
            identity,
            renewed,
            unconfirmed: Vec::new(),
        })
    }

    /// Awaits one request, within the current timeout.
    async fn attempt(
        &self,
        request: impl Future<Output = Result<Lease, kube::Error>>,
    ) -> Result<Lease, kube::Error> {
        let (started, limit) = (Instant::now(), lock(&self.attempt_timeout).get());
        let response = timeout(limit, request).await;
        lock(&self.attempt_timeout).record(started.elapsed());
        response.unwrap_or_else(|late| Err(kube::Error::Service(late.into())))
    }

    fn hold(&self, lease: &mut Lease, identity: &str, now: MicroTime) {
        let seconds = self.config.lease_duration.as_secs().max(1);
        let spec = lease.spec.get_or_insert_default();
        spec.holder_identity = Some(identity.to_string());
        spec.lease_duration_seconds = Some(i32::try_from(seconds).unwrap_or(i32::MAX));
        spec.renew_time = Some(now);
        damping::set_takeover_delay(lease, lock(&self.stalls).takeover_delay(Instant::now()));
    }

    /// Renews the Lease once per retry period until it is lost, which yields nothing, or the term is to end.
    async fn renew(&self, mut held: Held, scope: &Tasks) -> Option<Held> {
        // All Leases of a cluster are renewed at the same moments: the store writes them at once.
        let next_tick = || Instant::now() + self.seams.clock.until_tick(self.config.retry_period);
        let mut next = next_tick().min(held.renewed + self.config.retry_period);
        while !self.is_deposed(&held) {
            if let Some(successor) = self.requested_by(&held) {
                tracing::info!(
                    lease = self.config.name,
                    successor,
                    "handing over the leader lease"
                );
                return Some(held);
            }
            let end = held.renewed + self.config.renew_deadline;
            tokio::select! {
                () = scope.cancelled() => return Some(held),
                () = self.changed.notified() => continue,
                () = sleep_until(next.min(end)) => {}
            }
            if Instant::now() >= end {
                return None;
            }
            next = next_tick();
            let renewal = tokio::select! {
                renewal = timeout_at(end, self.renew_once(&mut held)) => renewal.ok()?,
                () = scope.cancelled() => return Some(held),
            };
            match renewal {
                Renewal::Finished => {}
                Renewal::Outdated => next = Instant::now(),
                Renewal::Deposed => break,
                Renewal::Deleted => return None,
            }
        }
        lock(&self.stalls).record(held.renewed, Instant::now());
        None
    }

    /// Whether the watch shows that somebody else took the Lease.
    fn is_deposed(&self, held: &Held) -> bool {
        self.lease().is_some_and(|seen| {
            holder(&seen) != held.identity && seen.version() > held.lease.version()
        })
    }

    /// The other process that has asked for the Lease during this term.
    fn requested_by(&self, held: &Held) -> Option<String> {
        let seen = self.lease().filter(|seen| holder(seen) == held.identity)?;
        let other = successor(&seen).filter(|name| *name != self.config.process);
        other.map(str::to_string)
    }

    async fn renew_once(&self, held: &mut Held) -> Renewal {
        let (started, mut wanted) = (Instant::now(), held.lease.clone());
        self.hold(&mut wanted, &held.identity, self.now());
        let (name, options) = (&self.config.name, PostParams::default());
        let written = tokio::select! {
            biased;
            // This write could then only conflict, and a slow store would take long to say so.
            (lease, started) = self.late_renewal(held) => {
                held.confirm(lease, started);
                return Renewal::Outdated;
            }
            written = self.attempt(self.leases.replace(name, &options, &wanted)) => written,
        };
        match written {
            Ok(lease) => held.confirm(lease, started),
            // Perhaps only its labels have changed.
            Err(error) if errors::is_conflict(&error) => {
                match self.attempt(self.leases.get(name)).await {
                    Ok(lease) if holder(&lease) == held.identity => {
                        let renewed = held.renewal_of(&lease).unwrap_or(held.renewed);
                        held.confirm(lease, renewed);
                        return Renewal::Outdated;
                    }
                    Ok(_) => return Renewal::Deposed,
                    Err(error) => tracing::debug!(%error, "cannot read the leader lease"),
                }
            }
            Err(error) if errors::is_not_found(&error) => return Renewal::Deleted,
            Err(error) => {
                tracing::debug!(%error, "cannot renew the leader lease");
                held.unconfirmed.push((renew_micros(&wanted), started));
            }
        }
        Renewal::Finished
    }

    /// Waits until the watch shows that an unconfirmed renewal was written. Returns the Lease and the renewal's start.
    async fn late_renewal(&self, held: &Held) -> (Lease, Instant) {
        loop {
            if let Some(lease) = self.lease()
                && let Some(started) = held.renewal_of(&lease)
            {
                return (Lease::clone(&lease), started);
            }
            self.changed.notified().await;
        }
    }

    /// Gives the Lease up, so that others need not wait.
    async fn release(&self, held: Held) {
        match timeout(RELEASE_TIMEOUT, self.try_release(held)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "cannot release the leader lease"),
            Err(_) => tracing::debug!("timed out releasing the leader lease"),
        }
    }

    async fn try_release(&self, held: Held) -> Result<(), kube::Error> {
        let Held {
            mut lease,
            identity,
            ..
        } = held;
        while holder(&lease) == identity {
            let now = self.now();
            let spec = lease.spec.get_or_insert_default();
            spec.holder_identity = Some(String::new());
            spec.lease_duration_seconds = Some(1);
            spec.acquire_time = Some(now.clone());
            spec.renew_time = Some(now);
            let options = PostParams::default();
            let written = self.leases.replace(&self.config.name, &options, &lease);
            match written.await {
                // Its last renewal was perhaps still under way.
                Err(error) if errors::is_conflict(&error) => {
                    lease = self.leases.get(&self.config.name).await?;
                }
                other => return other.map(drop),
            }
        }
        Ok(())
    }

    fn now(&self) -> MicroTime {
        MicroTime(clock::now(&*self.seams.clock))
    }
}

/// A name that nobody else has.
pub fn uuid(rng: &dyn Rng) -> String {
    let mut bytes = [0; 16];
    rng.fill(&mut bytes);
    uuid::Builder::from_random_bytes(bytes)
        .into_uuid()
        .to_string()
}

impl Observed {
    fn update(&mut self, lease: Option<&Lease>, dead: &BTreeSet<String>, now: Instant) {
        let version = lease.and_then(|lease| lease.metadata.resource_version.clone());
        if version != self.version {
            self.version = version;
            self.since = now;
            self.dead_since = None;
        }
        let is_dead = lease.is_some_and(|lease| dead.contains(process_of(holder(lease))));
        self.dead_since = is_dead.then(|| self.dead_since.unwrap_or(now));
    }
}

fn holder(lease: &Lease) -> &str {
    let spec = lease.spec.as_ref();
    let holder = spec.and_then(|spec| spec.holder_identity.as_deref());
    holder.unwrap_or_default()
}

/// The `renewTime`, with the precision that is stored.
fn renew_micros(lease: &Lease) -> Option<i64> {
    Some(lease.spec.as_ref()?.renew_time.as_ref()?.0.as_microsecond())
}

/// The process that an identity is of.
pub fn process_of(identity: &str) -> &str {
    identity
        .rsplit_once('_')
        .map_or(identity, |(process, _)| process)
}

/// What a candidate may do about a Lease that has been `unchanged` for some time. If its holder is among the `dead`,
/// it has been so for `dead_for`.
fn verdict(
    lease: Option<&Lease>,
    unchanged: Duration,
    dead_for: Duration,
    config: &Config,
    dead: &BTreeSet<String>,
) -> Verdict {
    let Some(lease) = lease else {
        return Verdict::Take;
    };
    let process = process_of(holder(lease));
    let is_reserved = |name: &str| name != config.process && !dead.contains(name);
    if process.is_empty() && unchanged < HEAD_START && successor(lease).is_some_and(is_reserved) {
        return Verdict::Wait(HEAD_START - unchanged);
    }
    // A term of this process's own is over, or it would not be a candidate.
    if process.is_empty() || process == config.process {
        return Verdict::Take;
    }
    let spec = lease.spec.as_ref();
    let seconds = spec.and_then(|spec| spec.lease_duration_seconds);
    let duration = Duration::from_secs(seconds.unwrap_or_default().max(0).unsigned_abs().into());
    let mut left = duration.saturating_sub(unchanged);
    if dead.contains(process) {
        left = left.min(damping::takeover_delay(lease).saturating_sub(dead_for));
    }
    match left.is_zero() {
        true => Verdict::Take,
        false => Verdict::Wait(left),
    }
}

fn current(hint: Option<&Dead>) -> BTreeSet<String> {
    hint.map(|hint| hint.borrow().clone()).unwrap_or_default()
}

async fn next(dead: &mut Option<Dead>) {
    if let Some(dead) = dead
        && dead.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod timing_tests;
