//! One run: load and faults, then healing, then everything is asked for what it knows.

mod finish;
mod load;
mod probes;

pub use finish::{converge, final_reads};
pub use load::Load;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use nix::sys::signal::Signal;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::{Cluster, Plan};
use crate::dice::Dice;
use crate::evidence::{RunInfo, Trouble};
use crate::faults::{self, Fault, GRAY_FAULTS};
use crate::history::Recorder;
use crate::liveness::{Monitor, Requirements, Role, Service};
use crate::plants::Plant;
use crate::scenarios::Scenario;
use crate::workloads::{Shared, Workload};

/// Clients of a run.
const CLIENTS: u64 = 8;
/// Calls per second of all clients together, when nothing fails.
const CALLS_PER_SECOND: u32 = 160;
/// For a member that was killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

/// How to run a scenario.
pub struct Settings {
    /// What to run.
    pub scenario: Scenario,
    /// The cluster to run it on.
    pub plan: Plan,
    /// Seed of all choices.
    pub seed: u64,
    /// Time of load and faults.
    pub time: Duration,
    /// How many times as fast as is usual faults follow each other; at least 1.
    pub pace: u32,
    /// Faults to plant.
    pub plants: Vec<Plant>,
    /// The bound of the liveness checker, if it runs.
    pub liveness_bound: Option<Duration>,
}

/// Runs a scenario and leaves the evidence in `dir`.
///
/// # Errors
///
/// When the harness fails. What the store does wrong is evidence, not an error.
pub async fn run(settings: Settings, dir: &Path) -> Result<()> {
    let Settings {
        scenario,
        plan,
        seed,
        time,
        plants,
        ..
    } = &settings;
    let (seed, time) = (*seed, *time);
    let recorder = Recorder::create(dir)?;
    let dice = Dice::new(seed);
    let mut info = RunInfo {
        scenario: scenario.name.clone(),
        seed,
        seconds: time.as_secs(),
        system: plan.system.name().into(),
        binary: plan.system.identity(),
        members: plan.members,
        checks: scenario.checks.clone(),
        faults: scenario
            .faults
            .iter()
            .map(|fault| fault.name.into())
            .collect(),
        writes_min: writes_min(scenario, time),
        lease_early_ms: plan.system.lease_early_ms(),
        plants: plants.clone(),
        troubles: Vec::new(),
    };
    let save = |info: &RunInfo| -> Result<()> {
        Ok(std::fs::write(
            dir.join("run.json"),
            serde_json::to_string_pretty(info)?,
        )?)
    };
    // Written now too, so that a run that breaks off can be looked at.
    save(&info)?;
    let mut cluster = Cluster::start(plan.clone()).await?;
    let shared = Shared::new(scenario.value_bytes, plants.clone());
    let pause = Duration::from_secs(1) * u32::try_from(CLIENTS).unwrap_or(1) / CALLS_PER_SECOND;
    let mut load = Load::start(
        &cluster.possible_targets(),
        scenario.workload,
        (CLIENTS, pause),
        &recorder,
        &shared,
        &dice,
    );
    if scenario.compacts {
        load.compact(&recorder, &shared, &dice);
    }
    let torment = inject_and_probe(&mut cluster, &settings, &recorder, &shared).await;
    faults::heal(&mut cluster).await?;
    recorder.nemesis("end", serde_json::Value::Null);
    if let Err(error) = torment {
        info.troubles.push(Trouble::of_tool(format!("{error:#}")));
    }
    if let Err(error) = finish::finish(&mut cluster, scenario, &recorder, &shared, load, dir).await
    {
        info.troubles
            .push(Trouble::of_store(format!("after healing: {error:#}")));
    }
    if shared.is_planted(Plant::SuddenDeath) {
        cluster.service(0).signal(Signal::SIGKILL);
        cluster.service(0).wait_down(EXIT_TIMEOUT)?;
    }
    info.troubles.extend(cluster.troubles());
    cluster.destroy();
    recorder.flush()?;
    save(&info)
}

/// Injects the scenario's faults, under the liveness probes if there is a bound.
async fn inject_and_probe(
    cluster: &mut Cluster,
    settings: &Settings,
    recorder: &Recorder,
    shared: &Arc<Shared>,
) -> Result<()> {
    let Some(bound) = settings.liveness_bound else {
        return inject(cluster, settings, (recorder, None)).await;
    };
    let requirements = Requirements {
        bound,
        services: vec![Service::Write, Service::Read],
        roles: vec![Role::Store],
        servers: cluster.member_names(),
        has_lasting_faults: settings.scenario.is_lasting,
        ..Requirements::default()
    };
    let monitor = Arc::new(Monitor::start(requirements, recorder));
    let (targets, stop) = (cluster.possible_targets(), CancellationToken::new());
    let probing = AbortOnDropHandle::new(tokio::spawn({
        let (monitor, recorder) = (monitor.clone(), recorder.clone());
        let (shared, stop) = (shared.clone(), stop.clone());
        async move { probes::run(&monitor, &targets, &recorder, &shared, &stop).await }
    }));
    inject(cluster, settings, (recorder, Some(&monitor))).await?;
    // It restarts a member that a fault made exit.
    cluster.wait_serving().await?;
    stop.cancel();
    Ok(probing.await?)
}

async fn inject(
    cluster: &mut Cluster,
    settings: &Settings,
    observers: (&Recorder, Option<&Monitor>),
) -> Result<()> {
    let mut fate = Dice::new(settings.seed).fork(0xFA7E);
    let faults: &[Fault] = if settings.plants.contains(&Plant::IdleNemesis) {
        &[]
    } else {
        &settings.scenario.faults
    };
    if settings.scenario.is_lasting {
        return faults::inject_lasting(cluster, faults, &mut fate, observers, settings.time).await;
    }
    let end = Instant::now() + settings.time;
    faults::torment(cluster, faults, &mut fate, observers, settings.pace, end).await
}

/// Acknowledged writes that a run must have: a tenth of what an unhurt one makes.
fn writes_min(scenario: &Scenario, time: Duration) -> i64 {
    let per_second = match scenario.workload {
        // Clients then spend most of their time waiting for a slow member.
        _ if scenario.is_lasting || scenario.faults.iter().any(|one| GRAY_FAULTS.contains(one)) => {
            1
        }
        Workload::Lease => 1,
        _ => i64::from(CALLS_PER_SECOND) / 20,
    };
    per_second * i64::try_from(time.as_secs()).unwrap_or(0)
}
