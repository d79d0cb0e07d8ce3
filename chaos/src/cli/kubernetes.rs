//! `run` for the scenarios of whole clusters: validates the flags before anything is started.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use seams::Mutant;

use super::options::{Run, UserFlags};
use super::verdict::{self, Summary};
use super::{bed, output, programs};
use crate::checkers::Verdict;
use crate::kubernetes::bed::Story;
use crate::kubernetes::cluster::{Need, Plan};
use crate::kubernetes::nemesis::{self, Fault};
use crate::kubernetes::operator::{UserWorkload, manifests};
use crate::kubernetes::run::{Settings, Subject};
use crate::kubernetes::scenarios::{self, Scenario};
use crate::kubernetes::{external, workloads};
use crate::sandbox::{self, Interrupt};

const DEFAULT_RATE: u32 = 10;
/// A pod needs another node to move to.
const DEFAULT_REAL_NODES: usize = 2;

pub(super) async fn run(options: &Run) -> Result<ExitCode> {
    ensure!(
        options.store == Default::default(),
        "--control, --member-args and --plant need a scenario of the store"
    );
    ensure!(options.seconds > 0, "--seconds must be at least 1");
    let runs = options.scenario.iter().map(|name| settings(options, name));
    let runs = runs.collect::<Result<Vec<_>>>()?;
    let needs_sandbox = |run: &Settings| {
        let plan = run.plan();
        plan.is_some_and(|plan| plan.wants_sandbox() && plan.missing().is_empty())
    };
    let interrupt = Interrupt::listen()?;
    if sandbox::is_inside() {
        sandbox::system("ip", &["link", "set", "lo", "up"])?;
    } else if runs.iter().any(needs_sandbox) {
        return sandbox::enter_until(&interrupt).await;
    } else if let [run] = runs.as_slice()
        && let Subject::Bed(plan) = &run.subject
        && plan.missing().is_empty()
    {
        return bed::enter(options, plan, &interrupt).await;
    }
    let mut worst = Verdict::Valid;
    for settings in runs {
        worst = worst.max(run_one(options, settings, &interrupt).await?);
        if let Some(code) = interrupt.exit_code() {
            return Ok(code);
        }
    }
    Ok(verdict::exit_code(worst))
}

async fn run_one(options: &Run, mut settings: Settings, interrupt: &Interrupt) -> Result<Verdict> {
    let (dir, _lock) = output::prepare(options, &settings.scenario)?;
    if let Subject::Own { plan, .. } = &mut settings.subject {
        plan.dir = std::fs::canonicalize(&dir)?;
    }
    let mut missing = settings.missing();
    if let Some(plan) = settings.plan().filter(|plan| plan.fails_duties)
        && !programs::has_planted_bugs(&plan.binary)?
    {
        missing.push(format!(
            "{} cannot make its duties fail; this scenario needs the binary that `make test` builds",
            plan.binary.display()
        ));
    }
    if !missing.is_empty() {
        let summary = Summary {
            scenario: settings.scenario,
            seed: options.seed,
            seconds: options.seconds,
            system: "trireme".to_owned(),
        };
        return verdict::unknown(&dir, &summary, "prerequisites", &missing.join("; "));
    }
    let result = crate::kubernetes::run::run(settings, &dir, interrupt.received()).await;
    let verdict = verdict::check(&dir);
    let verdict = result.and(verdict)?;
    if verdict == Verdict::Valid {
        output::tidy(options, &dir)?;
    }
    Ok(verdict)
}

fn settings(options: &Run, name: &str) -> Result<Settings> {
    let mut named = Vec::new();
    for name in &options.load.workloads {
        let known = Vec::from_iter(workloads::all().iter().map(|one| one.name()));
        ensure!(
            known.contains(&name.as_str()),
            "no workload is called {name}; choose from {}",
            known.join(", ")
        );
        if !named.contains(name) {
            named.push(name.clone());
        }
    }
    let story = Story::named(name);
    let mut is_lasting = false;
    let (subject, workloads) = if let Some(story) = story {
        bed::subject(options, story, named)?
    } else {
        let scenario = scenario(options, name)?;
        is_lasting = scenario.is_lasting;
        match &options.external.kubeconfig {
            Some(kubeconfig) => existing_cluster(options, kubeconfig.clone(), named)?,
            None => own_cluster(options, &scenario, named)?,
        }
    };
    let mut length = Duration::from_secs(options.seconds);
    if is_lasting
        && let Subject::Own { strikes, .. } = &subject
        && let Some(last) = strikes.last()
    {
        length = last.at + last.lasts;
    }
    Ok(Settings {
        liveness_bound: options.liveness_bound().filter(|_| story.is_none()),
        has_lasting_faults: is_lasting,
        scenario: name.to_owned(),
        seed: options.seed,
        length,
        workloads,
        rate: options.load.rate.unwrap_or(DEFAULT_RATE).into(),
        subject,
        user: user_workload(&options.user)?,
    })
}

fn scenario(options: &Run, name: &str) -> Result<Scenario> {
    let mut scenario = scenarios::find(name)
        .with_context(|| format!("no scenario is called {name}; `scenarios` lists them"))?;
    if !options.cluster.faults.is_empty() {
        scenario.faults = faults(&options.cluster.faults)?;
    }
    Ok(scenario)
}

fn faults(names: &[String]) -> Result<Vec<Fault>> {
    if names == ["none"] {
        return Ok(Vec::new());
    }
    let mut faults = Vec::new();
    for name in names {
        let known = Vec::from_iter(Fault::ALL.iter().map(|fault| fault.name())).join(", ");
        let fault = Fault::named(name)
            .with_context(|| format!("no fault is called {name}; choose from {known}, or none"))?;
        if !faults.contains(&fault) {
            faults.push(fault);
        }
    }
    Ok(faults)
}

fn own_cluster(
    options: &Run,
    scenario: &Scenario,
    mut names: Vec<String>,
) -> Result<(Subject, Vec<String>)> {
    let flags = &options.cluster;
    let binary = programs::trireme(options.binary.as_deref())?;
    if let Some(name) = &flags.mutant {
        let known = Vec::from_iter(Mutant::ALL.iter().map(|(_, name)| *name)).join(", ");
        ensure!(
            Mutant::named(name).is_some(),
            "no planted bug is called {name}; choose from {known}"
        );
        ensure!(
            programs::has_planted_bugs(&binary)?,
            "{} has no planted bugs; --mutant needs the binary that `make test` builds",
            binary.display()
        );
    }
    scenario.select_volumes(&mut names)?;
    let mut plan = Plan::new(binary, PathBuf::new());
    let workloads = names.iter().filter_map(|name| workloads::named(name));
    let needs = Vec::from_iter(workloads.map(|workload| workload.needs()));
    let needs_containers = scenario.has_containers || needs.iter().any(|needs| needs.containers);
    let real_nodes = if needs_containers {
        DEFAULT_REAL_NODES
    } else {
        usize::from(scenario.fails_duties)
    };
    plan.real_nodes = flags.nodes.unwrap_or(real_nodes);
    ensure!(
        !needs_containers || plan.real_nodes > 1,
        "these workloads need --nodes 2 or more"
    );
    plan.hollow_nodes = flags.hollow.unwrap_or(plan.hollow_nodes);
    plan.masters = options.members;
    plan.witness = flags.witness;
    plan.mutant.clone_from(&flags.mutant);
    plan.fails_duties = scenario.fails_duties;
    plan.settings.clone_from(&flags.set);
    plan.node_settings.clone_from(&flags.node_set);
    if plan.real_nodes > 0 {
        // With the defaults, a partition would end before any pod is evicted.
        set_default(&mut plan.settings, "node-monitor-grace-period", "8s");
        set_default(&mut plan.node_settings, "node-lease-duration", "8s");
    }
    if let Some(old) = &options.old_binary {
        plan.old_binary = Some(programs::trireme(Some(old))?);
    } else if scenario.has_one_release || scenario.faults.contains(&Fault::MinorUpgrade) {
        plan.emulates_old_release = scenario.faults.contains(&Fault::MinorUpgrade);
        plan.old_binary = Some(plan.binary.clone());
    }
    plan.needs = nemesis::needs(&scenario.faults);
    if let Some(count) = options.old_members {
        plan.old_masters = count;
        plan.needs.insert(Need::OldBinary);
    }
    nemesis::validate(&scenario.faults, &plan)?;
    let length = Duration::from_secs(options.seconds);
    let bound = options.liveness_bound().unwrap_or_default();
    let strikes = match scenario.is_lasting {
        true => scenario.lasting_schedule(options.seed, length, bound),
        false => scenario.schedule(options.seed, length, options.pace),
    };
    if names.is_empty() {
        names = scenario.workloads(&plan);
    }
    let subject = Subject::Own {
        plan: Box::new(plan),
        strikes,
        order: scenario.order(),
    };
    Ok((subject, names))
}

fn set_default(settings: &mut Vec<(String, String)>, key: &str, value: &str) {
    if !settings.iter().any(|(given, _)| given == key) {
        settings.push((key.to_owned(), value.to_owned()));
    }
}

fn existing_cluster(
    options: &Run,
    kubeconfig: PathBuf,
    mut names: Vec<String>,
) -> Result<(Subject, Vec<String>)> {
    let flags = &options.external;
    for workload in names.iter().filter_map(|name| workloads::named(name)) {
        let needs = workload.needs();
        ensure!(
            !needs.cluster_scope && !needs.nodes && !needs.containers,
            "the workload {} needs more than a namespace, so it cannot run with --kubeconfig",
            workload.name()
        );
    }
    if names.is_empty() {
        names = scenarios::api_workloads();
    }
    let heal_commands = match flags.heal_command.as_slice() {
        [] => vec![None; flags.fault_command.len()],
        [one] => vec![Some(one.clone()); flags.fault_command.len()],
        each if each.len() == flags.fault_command.len() => each.iter().cloned().map(Some).collect(),
        _ => bail!("give one --heal-command for each --fault-command, or one for all"),
    };
    let commands = flags.fault_command.iter().cloned().zip(heal_commands);
    let plan = external::Plan {
        kubeconfig,
        context: flags.context.clone(),
        servers: flags.server.clone(),
        faults: Vec::from_iter(commands.map(|(inject, heal)| external::Fault { inject, heal })),
        fault_time: Duration::from_secs(flags.fault_seconds.unwrap_or(5)),
    };
    Ok((Subject::External(plan), names))
}

pub(super) fn user_workload(flags: &UserFlags) -> Result<UserWorkload> {
    let commands = [&flags.operator, &flags.check, &flags.final_check];
    ensure!(
        !commands
            .into_iter()
            .flatten()
            .any(|one| one.trim().is_empty()),
        "the command of --operator, --check or --final-check is empty"
    );
    Ok(UserWorkload {
        manifests: manifests::read(&flags.manifests)?,
        operator: flags.operator.clone(),
        check: flags.check.clone(),
        final_check: flags.final_check.clone(),
        interval: Duration::from_secs(flags.check_interval.unwrap_or(2)),
        timeout: Duration::from_secs(flags.check_timeout.unwrap_or(30)),
    })
}
