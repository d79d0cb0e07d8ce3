//! `run` for the scenarios on the test bed: validates their flags, and starts this program again inside a new bed.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::options::{ClusterFlags, Run, UserFlags};
use super::{output, programs, verdict};
use crate::kubernetes::bed::{Plan, Step, Story};
use crate::kubernetes::run::Subject;
use crate::kubernetes::workloads;
use crate::sandbox::{self, Interrupt};

const DEFAULT_SCRIPT: &str = "deploy/hosts/bed.sh";
const DEFAULT_STEP_SECONDS: u64 = 300;

/// The cluster and the workloads of a run. `names` are those that the user gave.
pub(super) fn subject(
    options: &Run,
    story: Story,
    mut names: Vec<String>,
) -> Result<(Subject, Vec<String>)> {
    let (name, flags) = (story.name(), &options.bed);
    ensure!(
        options.scenario.len() == 1,
        "{name} needs a command of its own"
    );
    let allowed = ClusterFlags {
        set: options.cluster.set.clone(),
        node_set: options.cluster.node_set.clone(),
        ..ClusterFlags::default()
    };
    ensure!(
        options.cluster == allowed
            && options.external.kubeconfig.is_none()
            && options.old_binary.is_none()
            && options.pace == 1,
        "{name} has its own cluster and faults; only --masters, --set and --node-set change them"
    );
    ensure!(
        options.members >= story.masters_min(),
        "{name} needs --masters {} or more",
        story.masters_min()
    );
    for workload in names.iter().filter_map(|name| workloads::named(name)) {
        let needs = workload.needs();
        ensure!(
            !needs.nodes && !needs.containers,
            "the workload {} cannot run on the nodes of {name}",
            workload.name()
        );
    }
    let mut steps = flags.steps.clone();
    if story == Story::Operations {
        ensure!(
            names.is_empty() && options.user == UserFlags::default(),
            "{name} runs only its own workload, since it rewinds the cluster"
        );
        if steps.is_empty() {
            steps = Step::draw(options.seed);
        }
    } else {
        ensure!(steps.is_empty(), "{name} takes no --steps");
        if names.is_empty() {
            names.push("durability".to_owned());
        }
    }
    let script = flags.bed.clone().unwrap_or(PathBuf::from(DEFAULT_SCRIPT));
    let plan = Plan {
        story,
        steps,
        seed: options.seed,
        script: std::path::absolute(script)?,
        binary: programs::trireme(options.binary.as_deref())?,
        masters: options.members,
        settings: allowed.set,
        node_settings: allowed.node_set,
        outage_bound: flags
            .outage_bound
            .map_or(story.outage_bound(), Duration::from_secs),
        step_timeout: Duration::from_secs(flags.step_timeout.unwrap_or(DEFAULT_STEP_SECONDS)),
    };
    Ok((Subject::Bed(plan), names))
}

/// Runs this program again on the site of a bed that ends with it.
pub(super) async fn enter(options: &Run, plan: &Plan, interrupt: &Interrupt) -> Result<ExitCode> {
    // The inner program takes the lock.
    let (dir, _) = output::prepare(options, plan.story.name())?;
    let name = format!("chaos-{}", std::process::id());
    let launcher = hosts::bed::with(&plan.script, &name, &plan.binary);
    let code = sandbox::enter_through(launcher, interrupt).await?;
    // The script's own exit codes must not pass for verdicts.
    let is_ours = code == ExitCode::SUCCESS
        || interrupt.exit_code().is_some()
        || dir.join(verdict::FILE).exists();
    ensure!(is_ours, "the run on the test bed ended without a verdict");
    Ok(code)
}
