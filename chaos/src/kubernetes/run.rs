//! One run on a whole cluster: set-up, load under faults, recovery, final reads and cleanup.
//!
//! `target` hides the difference between our own cluster and an existing one; `progress` reports to the terminal.

mod progress;
mod target;

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::OptionFuture;
use seams::{Seams, Tasks};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::cluster::Plan;
use super::coverage::{self, Required};
use super::evidence::{Evidence, Setup};
use super::load::Load;
use super::nemesis::{Order, Strike};
use super::operator::{self, Session, UserWorkload};
use super::probes::Probes;
use super::status::{self, Observer};
use super::{bed, external, scenarios};
use crate::checkers::Report;
use crate::evidence::Trouble;
use crate::history::{Record, Recorder, read_lines};
pub(super) use progress::say;
use target::Target;

/// After faults, each workload goes on for about this many operations. Faults may have filled a short run, and
/// some checkers need work that only a healthy cluster completes.
const COOL_DOWN_OPERATIONS: f64 = 100.0;
const COOL_DOWN_SECONDS_MAX: f64 = 15.0;

/// The parameters of a run.
pub struct Settings {
    /// The scenario's name.
    pub scenario: String,
    /// The seed of all choices.
    pub seed: u64,
    /// The least time of load.
    pub length: Duration,
    /// The names of the workloads.
    pub workloads: Vec<String>,
    /// Operations per second of each workload.
    pub rate: f64,
    /// The cluster and its faults.
    pub subject: Subject,
    /// The user's own workload and invariant.
    pub user: UserWorkload,
    /// The bound of the liveness checker, if it runs.
    pub liveness_bound: Option<Duration>,
    /// Whether the faults stay on.
    pub has_lasting_faults: bool,
}

/// The cluster under test.
pub enum Subject {
    /// A cluster that the run starts.
    Own {
        /// The cluster.
        plan: Box<Plan>,
        /// Its faults.
        strikes: Vec<Strike>,
        /// Whether they may overlap.
        order: Order,
    },
    /// A cluster that the run installs on the test bed.
    Bed(bed::Plan),
    /// A cluster that exists.
    External(external::Plan),
}

/// `run.json`: how a run was made, and what went wrong outside its history.
#[derive(Serialize, Deserialize)]
pub struct RunInfo {
    scenario: String,
    seed: u64,
    seconds: u64,
    system: String,
    /// Further names and values for the report.
    pub facts: Vec<(String, String)>,
    schedule: Value,
    required: Required,
    /// Whether the user gave a command to check.
    has_check: bool,
    /// Whether the run reached its end, so that all evidence exists.
    is_complete: bool,
    troubles: Vec<Trouble>,
}

impl Settings {
    /// The cluster to start, unless it exists or is on the test bed.
    pub fn plan(&self) -> Option<&Plan> {
        match &self.subject {
            Subject::Own { plan, .. } => Some(plan),
            Subject::Bed(_) | Subject::External(_) => None,
        }
    }

    /// A sentence for each prerequisite that this machine lacks.
    pub fn missing(&self) -> Vec<String> {
        match &self.subject {
            Subject::Own { plan, .. } => plan.missing(),
            Subject::Bed(plan) => plan.missing(),
            Subject::External(_) => Vec::new(),
        }
    }
}

/// Runs a scenario and leaves the evidence in `dir`. If `interrupt` completes first, it heals and cleans up.
///
/// # Errors
///
/// When the tool fails; [`check`] then reports that too. Misbehaviour of the cluster is evidence, not an error.
pub async fn run(
    settings: Settings,
    dir: &Path,
    interrupt: impl Future<Output = ()>,
) -> Result<()> {
    let recorder = Recorder::create(dir)?;
    let mut info = RunInfo::new(&settings);
    info.save(dir)?;
    let seams = Seams::real();
    let (tasks, load_tasks) = (seams.tasks(), seams.tasks());
    let mut target = None;
    let work = async {
        let opened = Target::open(&settings, dir, &recorder, &seams, &tasks).await?;
        let target = target.insert(opened);
        exercise(&settings, target, &mut info, &recorder, &load_tasks, dir).await
    };
    let result = tokio::select! {
        result = work => Some(result),
        () = interrupt => None,
    };
    load_tasks.cancel();
    match &result {
        Some(Ok(())) => info.is_complete = true,
        Some(Err(error)) => info.tool_failed(format!("{error:#}")),
        None => {
            say("interrupted; healing and cleaning up");
            info.tool_failed("the run was interrupted".to_owned());
        }
    }
    if let Some(target) = target {
        info.troubles.extend(target.close().await);
    }
    tasks.cancel();
    recorder.flush()?;
    info.save(dir)?;
    result.unwrap_or(Ok(()))
}

async fn exercise(
    settings: &Settings,
    target: &Target,
    info: &mut RunInfo,
    recorder: &Recorder,
    tasks: &Tasks,
    dir: &Path,
) -> Result<()> {
    info.system = target.create_namespace().await?;
    info.required.servers = target.endpoints.urls.len();
    let has_faults = !info.required.faults.is_empty();
    let session = Session::new(&settings.user, &target.endpoints, recorder, dir, has_faults)?;
    session.apply_manifests().await?;
    let work = async {
        session.check_before().await?;
        if !settings.workloads.is_empty() {
            say(format!("workloads: {}", settings.workloads.join(", ")));
        }
        let setup = Setup {
            namespace: target.namespace.clone(),
            seed: settings.seed,
            rate: settings.rate,
            is_foreign: target.endpoints.is_foreign,
            workloads: settings.workloads.clone(),
        };
        let servers = &target.endpoints.servers;
        let load = Load::prepare(setup.clone(), servers, target.storage(), recorder, tasks);
        let (load, observer) = tokio::join!(load, target.status_observer());
        let load = load.context("cannot prepare the workloads")?;
        let probes = match target.liveness_requirements(settings) {
            Some(required) => Some(Probes::prepare(required, &setup, servers, recorder).await?),
            None => None,
        };
        let (probes, stop) = (probes.map(Arc::new), CancellationToken::new());
        let probing = probes.clone().map(|probes| {
            let stop = stop.clone();
            AbortOnDropHandle::new(tokio::spawn(async move { probes.run(&stop).await }))
        });
        let faults = async {
            let on_strike = |fault| session.on_strike(fault);
            let injected = target.inject(settings, &on_strike).await;
            recorder.nemesis("end", Value::Null);
            target.observe_recovery().await;
            if has_faults {
                let seconds = (COOL_DOWN_OPERATIONS / settings.rate).min(COOL_DOWN_SECONDS_MAX);
                sleep(Duration::from_secs_f64(seconds)).await;
            }
            stop.cancel();
            injected
        };
        let monitor = probes.as_ref().map(|probes| &probes.monitor);
        let loaded = async {
            let probed = OptionFuture::from(probing);
            let (injected, _, probed) = tokio::join!(faults, load.run(stop.cancelled()), probed);
            probed.transpose().context("the liveness probes failed")?;
            injected
        };
        let observed = async {
            tokio::select! {
                injected = loaded => injected,
                never = target.sample_leaders(monitor) => match never {},
                Some(never) = OptionFuture::from(observer.as_ref().map(Observer::run)) => match never {},
                never = progress::follow(recorder, dir, settings.length) => match never {},
            }
        };
        let (injected, checked) = tokio::join!(observed, session.check_until(&stop));
        // A fault that the tool could not heal may still be on.
        let observer = observer.filter(|_| injected.is_ok());
        if let Err(error) = injected.and(checked) {
            info.tool_failed(format!("{error:#}"));
        }
        say("waiting for the workloads to converge");
        let clean = OptionFuture::from(observer.as_ref().map(Observer::wait_until_clean));
        let (observations, checked, _) = tokio::join!(load.finish(), session.check_after(), clean);
        observations.save(dir)?;
        checked
    };
    tokio::select! {
        result = work => result,
        result = session.run_operator() => result.map(|never: Infallible| match never {}),
    }
}

/// Runs all checkers on the evidence in `dir`. Returns the history with their reports.
///
/// # Errors
///
/// When the evidence cannot be read.
pub fn check(info: &RunInfo, dir: &Path) -> Result<(Vec<Record>, Vec<Report>)> {
    let mut process = Trouble::report(&info.troubles);
    if !info.is_complete {
        process.unknown("the run did not reach its end");
        return Ok((read_lines(&dir.join("history.jsonl"))?, vec![process]));
    }
    let evidence = Evidence::load(dir)?;
    if let Some(reason) = operator::failed_start(&evidence.records).filter(|_| !info.has_check) {
        process.unknown(reason);
    }
    let mut reports = vec![process];
    reports.extend(evidence.check());
    reports.extend(status::check(&evidence.records));
    if let Some(story) = bed::Story::named(&info.scenario) {
        reports.extend(bed::check(story, &evidence)?);
    }
    if info.has_check {
        reports.push(operator::check(&evidence.records));
    }
    reports.push(coverage::check(&evidence.records, &info.required));
    Ok((evidence.records, reports))
}

impl RunInfo {
    fn new(settings: &Settings) -> RunInfo {
        let seconds = settings.length.as_secs();
        let mut required = Required {
            operations: i64::try_from(seconds.div_ceil(2)).unwrap_or(i64::MAX),
            ..Required::default()
        };
        let mut facts = vec![("workloads".to_owned(), settings.workloads.join(", "))];
        let mut fact = |name: &str, value: String| facts.push((name.to_owned(), value));
        let mut schedule = Value::Null;
        match &settings.subject {
            Subject::Own { plan, strikes, .. } => {
                required.faults = strikes.iter().map(|one| one.fault.name().into()).collect();
                required.leader_change = deposing_strike(plan, strikes).is_some();
                schedule = serde_json::to_value(strikes).unwrap_or_default();
                fact("binary", plan.binary.display().to_string());
                fact("masters", plan.masters.to_string());
                let (real, hollow) = (plan.real_nodes, plan.hollow_nodes);
                fact("nodes", format!("{real} real, {hollow} hollow"));
                if let Some(old) = plan.old_release().filter(|_| plan.old_masters > 0) {
                    fact(
                        "old masters",
                        format!("{} of {}", plan.old_masters, old.display()),
                    );
                }
                if let Some(mutant) = &plan.mutant {
                    fact("planted bug", mutant.clone());
                }
            }
            Subject::Bed(plan) => {
                required
                    .faults
                    .extend(plan.story.faults().iter().map(|fault| (*fault).to_owned()));
                fact("binary", plan.binary.display().to_string());
                fact("masters", plan.masters.to_string());
                fact("nodes", format!("{} installed", plan.story.regions().len()));
                if plan.story == bed::Story::Operations {
                    // It has no clients.
                    required.operations = 0;
                    fact("steps", plan.steps_text());
                }
            }
            Subject::External(plan) => {
                for (number, fault) in plan.faults.iter().enumerate() {
                    required.faults.insert(external::fault_name(number));
                    fact(&external::fault_name(number), fault.inject.clone());
                }
            }
        }
        facts.extend(settings.user.facts());
        RunInfo {
            scenario: settings.scenario.clone(),
            seed: settings.seed,
            seconds,
            system: "a cluster that was not reached".to_owned(),
            facts,
            schedule,
            required,
            has_check: settings.user.check.is_some() || settings.user.final_check.is_some(),
            is_complete: false,
            troubles: Vec::new(),
        }
    }

    fn tool_failed(&mut self, message: String) {
        self.troubles.push(Trouble::of_tool(message));
    }

    fn save(&self, dir: &Path) -> Result<()> {
        let path = dir.join("run.json");
        std::fs::write(&path, serde_json::to_string_pretty(self)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

/// A strike whose fault can depose the store's leader, if there is one and another master can take over.
fn deposing_strike<'a>(plan: &Plan, strikes: &'a [Strike]) -> Option<&'a Strike> {
    let has_failover = plan.masters + usize::from(plan.witness) >= 3;
    let strike = strikes.iter().find(|one| scenarios::deposes(one.fault));
    strike.filter(|_| has_failover)
}
