//! `run` for the scenarios of the store alone.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use harness::cluster::Disks;

use super::options::Run;
use super::verdict::{self, Summary};
use super::{output, programs};
use crate::checkers::Verdict;
use crate::cluster::{OldMembers, Plan, System};
use crate::plants;
use crate::run::Settings;
use crate::sandbox::{self, Interrupt};
use crate::scenarios::{self, Scenario};

/// Runs in a sandbox where one can be made: then whatever happens, nothing is left behind.
pub(super) async fn run(options: &Run) -> Result<ExitCode> {
    ensure!(
        options.load == Default::default()
            && options.cluster == Default::default()
            && options.external == Default::default()
            && options.user == Default::default(),
        "some of these flags need a kubernetes-* scenario; `run --help` lists them by family"
    );
    ensure!(
        options.old_binary.is_none() || options.old_members.is_some(),
        "--old-binary needs --old-members or a kubernetes-* scenario"
    );
    let interrupt = Interrupt::listen()?;
    if !sandbox::is_inside() && sandbox::is_possible() {
        return sandbox::enter_until(&interrupt).await;
    }
    if sandbox::is_inside() {
        sandbox::system("ip", &["link", "set", "lo", "up"])?;
    }
    let flags = &options.store;
    let binary = match flags.control {
        Some(_) => options.binary.clone(),
        None => Some(programs::trireme(options.binary.as_deref())?),
    };
    let (control, arguments) = (flags.control.as_deref(), flags.member_args.as_deref());
    let system = System::new(control, binary.as_deref(), arguments)?;
    let mut worst = Verdict::Valid;
    for name in &options.scenario {
        worst = worst.max(run_one(options, name, &system, &interrupt).await?);
        if let Some(code) = interrupt.exit_code() {
            return Ok(code);
        }
    }
    Ok(verdict::exit_code(worst))
}

async fn run_one(
    options: &Run,
    name: &str,
    system: &System,
    interrupt: &Interrupt,
) -> Result<Verdict> {
    let scenario = scenarios::find(name)
        .with_context(|| format!("no scenario is called {name}; `scenarios` lists them"))?;
    ensure!(
        options.members > 1 || !scenario.faults.iter().any(|fault| fault.needs_peer()),
        "{name} needs two members or more"
    );
    let summary = Summary {
        scenario: name.to_owned(),
        seed: options.seed,
        seconds: options.seconds,
        system: system.name().to_owned(),
    };
    let (dir, _lock) = output::prepare(options, name)?;
    if let Some(missing) = missing(&scenario) {
        let message = format!("{name} needs {missing}");
        let verdict = verdict::unknown(&dir, &summary, "prerequisites", &message)?;
        // Scripts that use --dir have always seen this as a failure of the tool.
        if options.out.is_none() {
            bail!(message);
        }
        return Ok(verdict);
    }
    let recorded = tokio::select! {
        recorded = record(options, scenario, system, &dir) => recorded,
        () = interrupt.received() => Err(anyhow!("the run was interrupted")),
    };
    if let Err(error) = recorded {
        let verdict = verdict::unknown(&dir, &summary, "process", &format!("{error:#}"))?;
        // An interruption has an exit code of its own.
        ensure!(
            interrupt.exit_code().is_some(),
            error.context(name.to_owned())
        );
        return Ok(verdict);
    }
    let verdict = verdict::check(&dir)?;
    if verdict == Verdict::Valid {
        output::tidy(options, &dir)?;
    }
    Ok(verdict)
}

async fn record(options: &Run, scenario: Scenario, system: &System, dir: &Path) -> Result<()> {
    let mut members_dir = std::fs::canonicalize(dir)?;
    if options.out.is_some() {
        members_dir.push(output::HOSTS);
        std::fs::create_dir(&members_dir)?;
    }
    let old = match (&options.old_binary, options.old_members) {
        (Some(binary), Some(count)) => Some(OldMembers {
            binary: programs::trireme(Some(binary))?,
            count,
        }),
        _ => None,
    };
    let plan = Plan {
        old,
        spares: scenario.spares(),
        networks: scenario.needs_networks(),
        disks: scenario.disks(),
        disk_delays: scenario.needs_disk_delays(),
        preload: plants::library(&options.store.plant, &members_dir)?,
        ..Plan::new(system.clone(), options.members, members_dir)
    };
    let settings = Settings {
        liveness_bound: options.liveness_bound(),
        scenario,
        plan,
        seed: options.seed,
        time: Duration::from_secs(options.seconds),
        pace: options.pace,
        plants: options.store.plant.clone(),
    };
    crate::run::run(settings, dir).await
}

/// The first prerequisite of the scenario that this machine lacks.
fn missing(scenario: &Scenario) -> Option<&'static str> {
    let lacks = |program| programs::on_path(program).is_none();
    let needs_loops = matches!(scenario.disks(), Disks::Mortal(_));
    if scenario.needs_sandbox() && !sandbox::is_inside() {
        Some("network namespaces or mounts, and so root")
    } else if scenario.needs_networks() && lacks("nft") {
        Some("nft (the package nftables)")
    } else if scenario.needs_disk_delays() && lacks("cc") {
        Some("cc (the packages gcc and libc6-dev)")
    } else if needs_loops && lacks("mkfs.ext4") {
        Some("mkfs.ext4 (the package e2fsprogs)")
    } else if needs_loops && sandbox::system("losetup", &["--find"]).is_err() {
        Some("loop devices")
    } else {
        None
    }
}
