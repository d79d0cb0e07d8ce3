//! The command line of `trireme-chaos`.
//!
//! `options` defines it; `store` and `kubernetes` run the two families of scenarios; `output` prepares a run's
//! directory; `verdict` checks it and writes the results; `programs` finds binaries; `bed` enters the test bed.
//! `perturb` is the command of that name.

mod bed;
mod kubernetes;
mod options;
mod output;
mod perturb;
mod programs;
mod store;
mod verdict;

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use clap::{CommandFactory, FromArgMatches};

use crate::kubernetes::{bed::Story, elle, scenarios::PREFIX};
use options::{Command, Options, Run};

/// The exit code when the tool itself fails. Verdicts have 0 to 2.
const FAILURE: u8 = 3;

/// Parses the program's arguments and runs the command.
pub fn main() -> ExitCode {
    let definition = Options::command().name("trireme-chaos");
    let options = Options::from_arg_matches(&definition.clone().get_matches());
    let options = options.unwrap_or_else(|error| error.exit());
    execute(options.command, definition).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(FAILURE)
    })
}

fn execute(command: Command, mut definition: clap::Command) -> Result<ExitCode> {
    match command {
        Command::Run(options) => return run(&options),
        Command::Perturb(options) => {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            return runtime
                .enable_all()
                .build()?
                .block_on(perturb::run(&options));
        }
        Command::Check { dir } => return Ok(verdict::exit_code(verdict::check(&dir)?)),
        Command::Scenarios => {
            let store = crate::scenarios::all().into_iter().map(|one| one.name);
            let kubernetes = crate::kubernetes::scenarios::all().into_iter();
            let on_bed = Story::ALL.map(|story| story.name().to_owned());
            print_lines(store.chain(kubernetes.map(|one| one.name)).chain(on_bed));
        }
        Command::Workloads => {
            let all = crate::kubernetes::workloads::all();
            print_lines(
                all.iter()
                    .map(|one| format!("{:<22}{}", one.name(), one.description())),
            );
        }
        Command::Faults => {
            let all = crate::kubernetes::nemesis::Fault::ALL;
            print_lines(
                all.iter()
                    .map(|one| format!("{:<22}{}", one.name(), one.description())),
            );
        }
        Command::Export { dir, elle: _ } => {
            let files = elle::export(&dir)?;
            print_lines(files.iter().map(|file| file.display().to_string()));
        }
        Command::Completion { shell } => {
            let (name, mut script) = (definition.get_name().to_owned(), Vec::new());
            clap_complete::generate(shell, &mut definition, name, &mut script);
            std::io::stdout().write_all(&script)?;
        }
        Command::Man { dir } => std::fs::create_dir_all(&dir)
            .and_then(|()| clap_mangen::generate_to(definition, &dir))
            .with_context(|| format!("cannot write manual pages to {}", dir.display()))?,
    }
    Ok(ExitCode::SUCCESS)
}

fn run(options: &Run) -> Result<ExitCode> {
    ensure!(
        options.out.is_none() || options.scenario.len() == 1,
        "--out takes one scenario; --dir makes a directory for each"
    );
    ensure!(options.members > 0, "a cluster needs at least one member");
    ensure!(
        options
            .old_members
            .is_none_or(|count| (1..=options.members).contains(&count)),
        "--old-members must be between 1 and the number of members, {}",
        options.members
    );
    ensure!(
        options.bed == Default::default()
            || options
                .scenario
                .iter()
                .any(|name| Story::named(name).is_some()),
        "--bed, --outage-bound, --step-timeout and --steps need a scenario on the test bed"
    );
    let is_kubernetes = |name: &String| name.starts_with(PREFIX);
    // Faults block this thread while they run commands. The liveness probes go on meanwhile, on the workers.
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).enable_all().build()?;
    if !options.scenario.iter().any(is_kubernetes) {
        return runtime.block_on(store::run(options));
    }
    ensure!(
        options.scenario.iter().all(is_kubernetes),
        "run the {PREFIX}* scenarios and the store's scenarios in separate commands"
    );
    let code = runtime.block_on(kubernetes::run(options));
    runtime.shutdown_background();
    code
}

/// Stops silently when the reader, such as `head`, has closed the pipe.
fn print_lines(mut lines: impl Iterator<Item = String>) {
    let _ = lines.try_for_each(|line| writeln!(std::io::stdout(), "{line}"));
}
