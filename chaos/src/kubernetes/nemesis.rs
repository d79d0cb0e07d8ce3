//! Faults for a cluster of whole masters.
//!
//! - `fault`: the kinds; `schedule`: their times and targets for a seed; `target`: the hosts that a target stands for.
//! - `partition`, `wan`, `clock`, `disk`, `gray`, `starvation`, `nodes`, `driver`: faults that destroy no data.
//! - `maintenance`: faults that need an operator. One runs at a time and ends with its repair, so at most one member
//!   lacks its data. `minor_upgrade` is one more of these.
//! - `disaster`: restore and `recover`, which lose acknowledged writes and record that. No other fault runs meanwhile.
//!
//! A strike is recorded before its injection, under the name of its fault, and `heal` after its repair.

mod clock;
mod disaster;
mod disk;
mod driver;
mod fault;
mod gray;
mod maintenance;
mod minor_upgrade;
mod nodes;
mod partition;
mod schedule;
mod starvation;
mod target;
mod wan;

pub use fault::{Fault, needs, validate};
pub use schedule::{Order, Strike, schedule};
pub use target::Target;

use std::io;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::TryStreamExt;
use futures::stream::FuturesUnordered;
use harness::cluster::{self as site, Effect};
use serde_json::{Value, json};
use tokio::sync::{Mutex, RwLock};
use tokio::time::{Instant, sleep, sleep_until};

use super::cluster::{Cluster, Host, Role};
use crate::dice::Dice;
use crate::faults::gray::{SLOW_LINK_KBIT, SLOW_SYNC};
use crate::history::Recorder;
use crate::liveness;
use fault::Overlap;
use partition::indexes;

struct Nemesis<'a> {
    cluster: &'a Cluster,
    recorder: &'a Recorder,
    on_strike: &'a dyn Fn(Fault),
    /// Every strike holds it; one that overlaps with none holds it exclusively.
    gate: RwLock<()>,
    maintenance: Mutex<()>,
}

/// A scheduled strike.
#[derive(Clone, Copy)]
struct Step<'a> {
    strike: &'a Strike,
    /// The strike is dropped unless it starts before this time.
    deadline: Option<Instant>,
}

/// A strike in progress.
struct Injection<'a> {
    cluster: &'a Cluster,
    recorder: &'a Recorder,
    /// Its targets, ordered by index.
    hosts: Vec<&'a Host>,
    lasts: Duration,
    dice: Dice,
}

impl<'a> Injection<'a> {
    /// Lets the fault last.
    async fn hold(&self) {
        sleep(self.lasts).await;
    }

    /// Applies an effect to the targets while the fault lasts. Its links are those to the other members.
    async fn hold_effect(&self, effect: Effect) -> Result<Value> {
        let fault = self.inject(effect, &self.other_members()).await?;
        self.hold().await;
        self.heal(fault).await
    }

    async fn inject(&self, effect: Effect, others: &[&Host]) -> Result<site::Fault> {
        let mut fault = site::Fault::new(effect, indexes(&self.hosts), indexes(others));
        self.on_site(move |site| fault.inject(site).map(|()| fault))
            .await
    }

    /// Returns the empty details of the fault.
    async fn heal(&self, fault: site::Fault) -> Result<Value> {
        self.on_site(|site| fault.heal(site)).await?;
        Ok(Value::Null)
    }

    async fn on_site<T: Send + 'static>(
        &self,
        work: impl FnOnce(&site::Cluster) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let site = self.cluster.site().clone();
        blocking(move || Ok(work(&site)?)).await
    }

    /// The target of a fault that has only one.
    fn host(&self) -> Result<&'a Host> {
        self.hosts.first().copied().context("there is no target")
    }

    /// The members that are not targets.
    fn other_members(&self) -> Vec<&'a Host> {
        let mut members = self.cluster.members();
        members.retain(|member| self.hosts.iter().all(|host| host.index != member.index));
        members
    }
}

/// Injects and heals the strikes, then waits until the cluster is healthy. Calls `on_strike` before each injection.
///
/// A strike that is delayed beyond the end of the schedule is dropped if it repeats an earlier one.
///
/// # Errors
///
/// If a fault cannot be injected or repaired, or the cluster does not recover. The latter is among its troubles too.
pub async fn run(
    cluster: &Cluster,
    strikes: &[Strike],
    order: Order,
    recorder: &Recorder,
    on_strike: &dyn Fn(Fault),
) -> Result<()> {
    let faults: Vec<Fault> = strikes.iter().map(|strike| strike.fault).collect();
    validate(&faults, cluster.plan())?;
    let nemesis = Nemesis {
        cluster,
        recorder,
        on_strike,
        gate: RwLock::default(),
        maintenance: Mutex::default(),
    };
    let length = strikes.iter().map(|one| one.at + one.lasts).max();
    let end = Instant::now() + length.unwrap_or_default();
    let steps = Vec::from_iter(strikes.iter().enumerate().map(|(number, strike)| Step {
        strike,
        deadline: order.repeats(strike, &strikes[..number]).then_some(end),
    }));
    match order {
        Order::Overlapping => nemesis.run_overlapping(&steps).await?,
        Order::Sequential => nemesis.run_sequentially(&steps).await?,
    }
    cluster.wait_healthy().await.inspect_err(|error| {
        cluster.report(format!("no recovery after the last fault: {error:#}"));
    })
}

impl Nemesis<'_> {
    async fn run_overlapping(&self, steps: &[Step<'_>]) -> Result<()> {
        let start = Instant::now();
        let timelines = Fault::ALL.iter().map(|fault| async move {
            for step in steps.iter().filter(|step| step.strike.fault == *fault) {
                self.strike(*step, start + step.strike.at).await?;
            }
            Ok(())
        });
        // Above 30 futures, `try_join_all` returns an error only after all earlier ones have ended.
        FuturesUnordered::from_iter(timelines).try_collect().await
    }

    async fn run_sequentially(&self, steps: &[Step<'_>]) -> Result<()> {
        let mut previous_end = Duration::ZERO;
        for step in steps {
            let pause = step.strike.at.saturating_sub(previous_end);
            previous_end = step.strike.at + step.strike.lasts;
            self.strike(*step, Instant::now() + pause).await?;
        }
        Ok(())
    }

    async fn strike(&self, Step { strike, deadline }: Step<'_>, at: Instant) -> Result<()> {
        sleep_until(deadline.map_or(at, |deadline| deadline.min(at))).await;
        let overlap = strike.fault.overlap();
        let _maintenance = match overlap {
            Overlap::Any => None,
            Overlap::NoMaintenance | Overlap::None => Some(self.maintenance.lock().await),
        };
        let _gate = match overlap {
            Overlap::None => (None, Some(self.gate.write().await)),
            Overlap::Any | Overlap::NoMaintenance => (Some(self.gate.read().await), None),
        };
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Ok(());
        }
        let mut dice = Dice::new(strike.seed);
        let hosts = target::resolve(self.cluster, strike, &mut dice).await;
        let names: Vec<_> = hosts.iter().map(|host| &host.name).collect();
        let masters = hosts.iter().filter(|host| host.role == Role::Master);
        let servers: Vec<_> = masters.map(|host| host.index).collect();
        let (name, lasts_ms) = (strike.fault.name(), strike.lasts.as_millis());
        let value = json!({"target": strike.target, "hosts": names, "servers": servers, "lasts_ms": lasts_ms});
        self.recorder.nemesis(name, value);
        let impact = target::impact(self.cluster, strike.fault, &hosts);
        liveness::record_strike(self.recorder, name, impact);
        (self.on_strike)(strike.fault);
        let injection = Injection {
            cluster: self.cluster,
            recorder: self.recorder,
            hosts,
            lasts: strike.lasts,
            dice,
        };
        let injected = Box::pin(inject(strike.fault, injection)).await;
        let detail = injected.with_context(|| format!("the fault {name}"))?;
        let value = json!({"fault": name, "detail": detail});
        self.recorder.nemesis("heal", value);
        liveness::record_heal(self.recorder, name);
        Ok(())
    }
}

/// Injects a fault, lets it last and heals it. Returns details for the history.
async fn inject(fault: Fault, injection: Injection<'_>) -> Result<Value> {
    match fault {
        Fault::Kill | Fault::NodeKill => injection.hold_effect(Effect::Kill).await,
        Fault::Pause => injection.hold_effect(Effect::Pause).await,
        Fault::PowerLoss => disk::power_loss(injection).await,
        Fault::Isolate => partition::isolate(injection).await,
        Fault::OneWay => partition::one_way(injection).await,
        Fault::Bridge => partition::bridge(injection).await,
        Fault::Ring => partition::ring(injection).await,
        Fault::NodePartition => nodes::partition(injection).await,
        Fault::StaleAgent => nodes::stale_agent(injection).await,
        Fault::RegionFence => nodes::region_fence(injection).await,
        Fault::ClockJump => clock::jump(injection).await,
        Fault::ClockDrift => clock::drift(injection).await,
        Fault::SlowDisk => starvation::disk(injection).await,
        Fault::FullDisk => disk::full(injection).await,
        Fault::FailingDisk => disk::failing(injection).await,
        Fault::BitFlip => maintenance::flip_bits(injection).await,
        Fault::MemoryStarvation => starvation::memory(injection).await,
        Fault::CpuStarvation => starvation::cpu(injection).await,
        Fault::Wan => wan::delay(injection).await,
        Fault::WipedDisk => maintenance::wipe(injection).await,
        Fault::WrongKey => maintenance::wrong_key(injection).await,
        Fault::Restore => disaster::restore(injection).await,
        Fault::Recover => disaster::recover(injection).await,
        Fault::CertificateRotation => maintenance::rotate(injection).await,
        Fault::Upgrade => maintenance::roll_back_and_upgrade(injection).await,
        Fault::MinorUpgrade => minor_upgrade::run(injection).await,
        Fault::HungDisk => injection.hold_effect(Effect::HungDisk).await,
        Fault::SlowSync | Fault::SlowSyncAll => {
            injection.hold_effect(Effect::SlowSyncs(SLOW_SYNC)).await
        }
        Fault::MtuBlackHole => gray::mtu_black_hole(injection).await,
        Fault::SlowLink => {
            injection
                .hold_effect(Effect::SlowLink(SLOW_LINK_KBIT))
                .await
        }
        Fault::ClockStep => clock::step(injection).await,
        Fault::Stalls => gray::stalls(injection).await,
        Fault::KillInCall => driver::kill_agent(injection).await,
        Fault::DriverKill => driver::kill_driver(injection).await,
        Fault::DriverErrors => driver::errors(injection).await,
    }
}

/// Runs blocking work without stalling the workloads.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await?
}
