//! `perturb`: validates the flags, runs the campaign within its budget, and writes the results.

use std::fs;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, value_parser};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::options::{SECONDS_MAX, UserFlags, setting};
use super::{kubernetes, output, print_lines, programs, verdict};
use crate::checkers::{Report, Verdict};
use crate::kubernetes::perturb::{self, Ignore, Selector, Settings, Summary};
use crate::report::{self, Campaign};
use crate::sandbox::Interrupt;

/// A trial spends most of its time waiting.
const JOBS_PER_CPU: usize = 6;
/// Keeps the sockets of all trials within the usual limit of 1024 open files.
const DEFAULT_JOBS_MAX: usize = 16;

#[derive(Args)]
#[command(mut_arg("operator", |flag| flag.required(true)))]
pub(super) struct Perturb {
    /// A shell command that gives the operator work, with KUBECONFIG set. Steps run in order, each after the cluster has settled.
    #[arg(long, value_name = "COMMAND")]
    step: Vec<String>,
    /// The directory for verdict.json, report.html, junit.xml and the logs. Other files in it are kept.
    #[arg(long, value_name = "DIR", default_value = "perturb")]
    out: PathBuf,
    /// Seconds after which the run ends, with the verdict unknown unless it found a bug.
    #[arg(long, value_name = "SECONDS", default_value = "1800", value_parser = seconds)]
    budget: Duration,
    /// Try only these kinds (kill, lose, stale, delay, coalesce, depose), or the IDs that begin so, such as kill:2 for step 2.
    #[arg(long, value_delimiter = ',', value_name = "KINDS")]
    only: Vec<Selector>,
    /// Try only the perturbation with this ID, and write the results to the subdirectory `replay`.
    #[arg(long, value_name = "ID", overrides_with = "replay")]
    replay: Option<Selector>,
    /// Do not compare this field, such as status.attempts or secrets:data.token; RESOURCE[/NAME]:* is a whole object.
    #[arg(long, value_delimiter = ',', value_name = "FIELD")]
    ignore: Vec<Ignore>,
    /// Seconds without a change after which a reference run has settled. It must exceed the operator's pauses.
    #[arg(long, value_name = "SECONDS", default_value = "3", value_parser = seconds)]
    quiet: Duration,
    /// Seconds without a change after which a wrong state is a finding. It must exceed the operator's retry delay.
    #[arg(long, value_name = "SECONDS", default_value = "20", value_parser = seconds)]
    recovery: Duration,
    /// Seconds for the operator to start, for a step to end, and for the cluster to settle.
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = seconds)]
    timeout: Duration,
    /// Number of trials at a time [default: 6 for each CPU, at most 16]
    #[arg(long, value_parser = value_parser!(u8).range(1..))]
    jobs: Option<u8>,
    /// Number of hollow nodes, whose pods only report that they run.
    #[arg(long, default_value_t = 3)]
    hollow: u16,
    /// A setting of the master.
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
    /// The trireme binary [default: trireme beside this program, or on PATH]
    #[arg(long)]
    binary: Option<PathBuf>,
    #[command(flatten)]
    user: UserFlags,
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text
        .parse()
        .ok()
        .filter(|seconds| (1..=SECONDS_MAX).contains(seconds));
    seconds
        .map(Duration::from_secs)
        .ok_or("expected whole seconds, between 1 and a year")
}

pub(super) async fn run(options: &Perturb) -> Result<ExitCode> {
    let started = Instant::now();
    let out = match options.replay {
        Some(_) => options.out.join("replay"),
        None => options.out.clone(),
    };
    // First, so that invalid input does not leave the results of an earlier run.
    let claim = output::claim_trials(&out);
    let _claim = claim.with_context(|| format!("cannot use {}", out.display()))?;
    let settings = settings(options, &out)?;
    let mut facts = settings.user.facts();
    let steps = options.step.iter().zip(1..);
    facts.extend(steps.map(|(command, step)| (format!("step {step}"), command.clone())));
    let interrupt = Interrupt::listen()?;
    let summary = run_within(settings, options.budget, &interrupt).await?;
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let campaign = Campaign {
        summary: &summary,
        facts,
        duration: started.elapsed(),
        command: words.collect(),
    };
    let verdict = publish(&campaign, &out)?;
    if let Some(error) = summary.error {
        anyhow::bail!(terminal::escaped(&error));
    }
    Ok(interrupt.exit_code().unwrap_or(verdict::exit_code(verdict)))
}

fn settings(options: &Perturb, out: &Path) -> Result<Settings> {
    ensure!(
        !options.step.iter().any(|step| step.trim().is_empty()),
        "the command of a --step is empty"
    );
    let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
    let default_jobs = DEFAULT_JOBS_MAX.min(cpus * JOBS_PER_CPU);
    Ok(Settings {
        binary: programs::trireme(options.binary.as_deref())?,
        hollow_nodes: options.hollow,
        master_settings: options.set.clone(),
        user: kubernetes::user_workload(&options.user)?,
        steps: options.step.clone(),
        ignored: options.ignore.clone(),
        selectors: match &options.replay {
            Some(id) => vec![id.clone()],
            None => options.only.clone(),
        },
        quiet: options.quiet,
        recovery: options.recovery,
        timeout: options.timeout,
        jobs: options.jobs.map_or(default_jobs, usize::from),
        dir: out.join(output::TRIALS),
    })
}

async fn run_within(
    settings: Settings,
    budget: Duration,
    interrupt: &Interrupt,
) -> Result<Summary> {
    let cancel = CancellationToken::new();
    let cancelled = cancel.clone();
    let mut campaign = tokio::task::spawn_blocking(move || perturb::run(&settings, &cancelled));
    tokio::select! {
        summary = &mut campaign => return summary?,
        () = sleep(budget) => {}
        () = interrupt.received() => {}
    }
    cancel.cancel();
    campaign.await?
}

fn publish(campaign: &Campaign<'_>, out: &Path) -> Result<Verdict> {
    let reports = campaign.summary.reports();
    let verdict = reports.iter().map(|report| report.verdict).max();
    let verdict = verdict.unwrap_or(Verdict::Unknown);
    if campaign.summary.error.is_none() {
        let seconds = campaign.duration.as_secs();
        let page = out.join(report::FILE);
        let mut lines = findings(campaign);
        lines.push(format!(
            "perturb: {verdict} after {seconds} s ({})",
            page.display()
        ));
        lines.extend(reports.iter().map(counts));
        print_lines(lines.iter().map(|line| terminal::escaped(line)));
    }
    for (name, text) in [
        (verdict::FILE, serde_json::to_string_pretty(&reports)?),
        (output::JUNIT, report::render_junit(campaign)),
        (report::FILE, report::render_trials(campaign)?),
    ] {
        let path = out.join(name);
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(verdict)
}

fn findings(campaign: &Campaign<'_>) -> Vec<String> {
    let mut lines = Vec::new();
    for group in campaign.summary.groups() {
        lines.push(format!(
            "{}: {}",
            group.finding.anomaly.name(),
            group.first.description
        ));
        let details = group.finding.to_string();
        lines.extend(details.lines().map(|line| format!("  {line}")));
        lines.extend(group.similar.iter().map(|id| format!("  similar: {id}")));
        lines.push(format!("  logs: {}", group.first.dir.display()));
        lines.push(format!(
            "  replay: {}\n",
            campaign.replay_command(group.first)
        ));
    }
    lines
}

/// A report without its anomalies, which `findings` shows.
fn counts(report: &Report) -> String {
    let report = Report {
        anomalies: Vec::new(),
        anomaly_count: 0,
        ..report.clone()
    };
    format!("  {report}")
}
