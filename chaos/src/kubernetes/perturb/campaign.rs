//! Records the reference, runs the trials side by side, and checks their findings against a control run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::Result;
use seams::lock;
use tokio_util::sync::CancellationToken;

use super::Settings;
use super::environment::Runner;
use super::outcome::{Abort, Difference, Finding, Outcome};
use super::plan::{self, KINDS, Perturbation};
use super::progress::Progress;
use super::record::record;
use super::reference::{Recording, Reference};
use super::summary::{Summary, TrialResult};
use super::trial::{NOT_REACHED, Trial};
use crate::kubernetes::run::say;

const REFERENCES: [&str; 2] = ["reference-1", "reference-2"];
const CONTROL: &str = "control";
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);

/// Whether a campaign gives this name to the directory of a run.
pub(crate) fn is_run_name(name: &str) -> bool {
    let (number, kind) = name.split_once('-').unwrap_or_default();
    let is_trial = number.parse::<usize>().is_ok() && KINDS.contains(&kind);
    is_trial || name == CONTROL || REFERENCES.contains(&name)
}

/// Blocks until all trials have ended, or until `cancel`.
///
/// # Errors
///
/// If no ports are free.
pub(crate) fn run(settings: &Settings, cancel: &CancellationToken) -> Result<Summary> {
    let reference = match record_reference(settings, cancel) {
        Ok(reference) => reference,
        Err(Abort::Cancelled) => return Ok(Summary::default()),
        Err(abort) => {
            let dir = settings.dir.display();
            return Ok(Summary {
                error: Some(format!("the reference run failed: {abort}\nlogs: {dir}")),
                ..Summary::default()
            });
        }
    };
    let writes = Vec::from_iter(reference.0[0].steps.iter().map(|step| step.writes.len()));
    let mut notes = notes(settings, &reference);
    let perturbations = match writes.iter().any(|count| *count > 0) {
        true => select(settings, plan::plan(&reference), &mut notes),
        false => Vec::new(),
    };
    let jobs = match reference.is_exclusive() {
        true => 1,
        false => settings.jobs.min(perturbations.len()),
    };
    notes
        .iter()
        .map(|note| terminal::escaped(note))
        .for_each(say);
    say(format!(
        "writes in each step: {writes:?}; trials: {}",
        perturbations.len()
    ));
    let runners = (0..jobs).map(|_| Runner::new(settings, cancel));
    let runners = runners.collect::<Result<Vec<_>>>()?;
    let mut trials = run_trials(settings, &runners, &reference, &perturbations);
    if let Err(abort) = apply_control(settings, cancel, &reference, &mut trials) {
        let note = format!("no control run confirms the findings: {abort}");
        say(terminal::escaped(&note));
        notes.push(note);
    }
    Ok(Summary {
        trials,
        reference: Some(settings.dir.join(REFERENCES[0])),
        writes,
        notes,
        disagreement: reference.disagreement(),
        error: None,
    })
}

/// The runs share neither their time nor their ports, so that values which depend on those differ.
fn record_reference(settings: &Settings, cancel: &CancellationToken) -> Result<Reference, Abort> {
    let quiet = |_| settings.quiet;
    say("recording reference run 1 of 2");
    let runner = Runner::new(settings, cancel)?;
    let first = runner.run(REFERENCES[0], None, async |env| record(env, quiet).await)?;
    say("recording reference run 2 of 2");
    let runner = Runner::new(settings, cancel)?;
    let second = runner.run(REFERENCES[1], None, async |env| {
        let mut recording = record(env, quiet).await?;
        env.checks.disable();
        recording.is_exclusive = env.operator.is_exclusive(settings.timeout).await?;
        Ok(recording)
    })?;
    Ok(Reference([first, second]))
}

fn select(
    settings: &Settings,
    all: Vec<Perturbation>,
    notes: &mut Vec<String>,
) -> Vec<Perturbation> {
    let selectors = &settings.selectors;
    let (selected, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|perturbation| {
        selectors.is_empty() || selectors.iter().any(|one| one.selects(perturbation))
    });
    if selected.is_empty() {
        let ids = BTreeSet::from_iter(others.iter().map(|id| format!("\n  {id}")));
        notes.push(format!(
            "no ID matches; choose from:{}",
            String::from_iter(ids)
        ));
    }
    selected
}

fn notes(settings: &Settings, reference: &Reference) -> Vec<String> {
    let obstacle = |kind| {
        Some(format!(
            "{kind} does not apply: {}",
            plan::obstacle(kind, reference)?
        ))
    };
    let mut notes = Vec::from_iter(KINDS.into_iter().filter_map(obstacle));
    if reference.is_exclusive() {
        notes.push(format!(
            "trials run one at a time: a second instance failed, perhaps on a fixed port ({}/logs/second-instance.log)",
            settings.dir.join(REFERENCES[1]).display()
        ));
    }
    let varying = Vec::from_iter(reference.varying_fields()).join(", ");
    if !varying.is_empty() {
        notes.push(format!("these vary between the references: {varying}"));
    }
    notes
}

/// Returns the results in the order of the perturbations.
fn run_trials(
    settings: &Settings,
    runners: &[Runner<'_>],
    reference: &Reference,
    perturbations: &[Perturbation],
) -> Vec<TrialResult> {
    let queue = Mutex::new(perturbations.iter().zip(1_usize..));
    let next = || lock(&queue).next();
    let (sender, finished) = mpsc::sync_channel(runners.len());
    let mut progress = Progress::new(perturbations.len());
    let mut results = BTreeMap::new();
    std::thread::scope(|scope| {
        for runner in runners {
            let sender = sender.clone();
            scope.spawn(move || {
                while let Some((perturbation, number)) = next() {
                    let result = run_trial(settings, runner, reference, perturbation, number);
                    // The receiver outlives this thread.
                    let _ = sender.send((number, result));
                }
            });
        }
        drop(sender);
        loop {
            progress.show();
            match finished.recv_timeout(REDRAW_INTERVAL) {
                Ok((number, result)) => progress.add(results.entry(number).or_insert(result)),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
    });
    progress.erase();
    results.into_values().collect()
}

fn run_trial(
    settings: &Settings,
    runner: &Runner<'_>,
    reference: &Reference,
    perturbation: &Perturbation,
    number: usize,
) -> TrialResult {
    let name = format!("{number:03}-{}", perturbation.kind());
    let started = Instant::now();
    let attempt = || {
        Outcome::from(
            runner.run(&name, Some((reference, perturbation)), async |env| {
                Trial {
                    env,
                    reference,
                    perturbation,
                }
                .run()
                .await
            }),
        )
    };
    let outcome = match attempt() {
        // Processes race, so a second attempt may reach the perturbation.
        Outcome::Skipped(NOT_REACHED) | Outcome::Inconclusive(_) => attempt(),
        outcome => outcome,
    };
    TrialResult {
        id: perturbation.to_string(),
        kind: perturbation.kind(),
        description: perturbation.describe(),
        outcome,
        duration: started.elapsed(),
        dir: settings.dir.join(name),
    }
}

/// Makes the findings inconclusive that an unperturbed run shows too if it waits as long as their trials did. That
/// happens if the operator pauses for longer than `--quiet`, or if the references agreed by chance.
fn apply_control(
    settings: &Settings,
    cancel: &CancellationToken,
    reference: &Reference,
    trials: &mut [TrialResult],
) -> Result<(), Abort> {
    let findings = trials.iter().filter_map(|trial| trial.outcome.finding());
    let steps = BTreeSet::from_iter(findings.map(|finding| finding.step));
    if steps.is_empty() {
        return Ok(());
    }
    say("recording a control run");
    let quiet = |step| match steps.contains(&step) {
        true => settings.recovery.max(settings.quiet),
        false => settings.quiet,
    };
    let runner = Runner::new(settings, cancel)?;
    let control = match runner.run(CONTROL, None, async |env| record(env, quiet).await) {
        Ok(recording) => Ok(recording),
        Err(Abort::Finding(finding)) => Err(finding),
        Err(abort) => return Err(abort),
    };
    let shows = |finding: &&Finding| match &control {
        Ok(recording) => has_same_differences(reference, recording, finding),
        Err(own) => own.anomaly == finding.anomaly && own.step == finding.step,
    };
    for trial in trials {
        if let Some(finding) = trial.outcome.finding().filter(shows) {
            trial.outcome = Outcome::unperturbed(finding);
        }
    }
    Ok(control.map(drop)?)
}

fn has_same_differences(reference: &Reference, control: &Recording, finding: &Finding) -> bool {
    let step = finding.step;
    let snapshot = &control.steps[step].snapshot;
    let own = [
        reference.differences(step..step + 1, snapshot),
        reference.wrong_deletions(step..step + 1, snapshot),
        reference.missing_replacements(step, snapshot),
    ];
    let own = BTreeSet::from_iter(own.iter().flatten().map(Difference::signature));
    !finding.differences.is_empty() && finding.signatures().is_subset(&own)
}
