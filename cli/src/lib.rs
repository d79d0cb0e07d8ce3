//! The program `trireme`: parses the command line and hands over to the role or command.
//!
//! Each module imports only from those before it:
//!
//! - `embedded`: the version and the console's files; `cli`: the command line.
//! - `base`: runtimes, logs, output and connections; `topology`: the losses that a layout of members survives.
//! - `roles`: the long-running processes; `commands`: the operator's commands.
//! - `console`: the server of the web console; `dev`: a cluster on this machine, with its console.
#![allow(
    clippy::disallowed_methods,
    reason = "the outermost layer, which hands the real world to what runs"
)]

mod base;
mod cli;
mod commands;
mod console;
mod dev;
mod embedded;
mod roles;
mod topology;

use std::time::Duration;

use clap::{ArgMatches, CommandFactory, FromArgMatches};

use self::base::{exit, output, run};
use self::cli::{Cli, Command};
use self::commands::{
    address, backup, certs, config, explain, init, join, keys, man, member, migrate, recover,
    region, reset, status, support_bundle, token, upgrade,
};
use self::roles::{apiserver, control_plane, node, server, store};

pub use embedded::Embedded;

/// Runs the command line of this process, and exits.
pub fn main(embedded: Embedded) -> ! {
    embedded::set(embedded);
    local::die_with_parent();
    let done = roles::multicall::run().unwrap_or_else(|| {
        let (cli, matches) = parse();
        commands::wrong_cluster::check(&cli.command, &matches)?;
        dispatch(cli.command)
    });
    match done {
        Ok(()) => exit::now(0),
        Err(error) => {
            if !error.is::<exit::Said>() {
                let is_root = nix::unistd::geteuid().is_root();
                output::complain(&exit::message(&output::chain(&error), is_root));
            }
            exit::now(exit::code(&error))
        }
    }
}

fn dispatch(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Store(arguments) => store::run(arguments),
        Command::Server(arguments) => server::run(arguments),
        Command::Apiserver(arguments) => apiserver::run(arguments),
        Command::ControllerManager(arguments) => control_plane::run_controllers(arguments),
        Command::CloudControllerManager(arguments) => control_plane::run_cloud(arguments),
        Command::Scheduler(arguments) => control_plane::run_scheduler(arguments),
        Command::Node(arguments) => node::run(arguments),
        Command::Dev(arguments) => dev::run(*arguments),
        Command::Envtest {
            dir,
            emulated_version,
        } => commands::envtest::run(dir.as_deref(), emulated_version),
        Command::Region(arguments) => run::command(region::run(arguments)),
        Command::Volume(arguments) => run::command(commands::volume::run(arguments)),
        Command::Holder { config } => local::holder::run(&config).map_err(Into::into),
        Command::ProviderWatchdog { millis } => {
            Ok(machines::provider::watchdog(Duration::from_millis(millis))?)
        }
        Command::Init(arguments) => init::run(&arguments),
        Command::Join(arguments) => run::command(join::run(*arguments)),
        Command::Reset(arguments) => run::command(reset::run(arguments)),
        Command::Token(arguments) => {
            run::command(token::run(arguments)).map_err(exit::suggest_status)
        }
        Command::Certs(arguments) => certs::run(&arguments),
        Command::Kubeconfig(arguments) => commands::kubeconfig::run(&arguments),
        Command::Secrets(arguments) => run::command(keys::secrets::run(arguments)),
        Command::Config(arguments) => run::command(config::run(arguments)),
        Command::Member(arguments) => {
            run::command(member::run(arguments)).map_err(exit::suggest_status)
        }
        Command::Backup(arguments) => run::command(backup::run(arguments)),
        Command::Migrate(arguments) => run::command(migrate::run(arguments)),
        Command::SetAddress(arguments) => address::set(&arguments),
        Command::Reconnect(arguments) => run::command(address::reconnect(arguments)),
        Command::Recover(arguments) => run::command(recover::run(arguments)),
        Command::Status(arguments) => run::command(status::run(arguments)),
        Command::Upgrade(arguments) => run::command(upgrade::run(arguments)),
        Command::Explain(arguments) => run::command(explain::run(arguments)),
        Command::Console(arguments) => run::command(console::run(arguments)),
        Command::Version => {
            output::say(Cli::command().render_version().trim_end());
            Ok(())
        }
        Command::Man { dir } => man::run(&dir),
        Command::SupportBundle(arguments) => run::command(support_bundle::run(arguments)),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "trireme", &mut script);
            output::say(String::from_utf8_lossy(&script).trim_end());
            Ok(())
        }
    }
}

/// Exits after printing help or a usage error.
fn parse() -> (Cli, ArgMatches) {
    // Grouping renders the help, so only a command line that ends in help or an error pays for it.
    let matches = Cli::command().try_get_matches();
    let matches = matches.unwrap_or_else(|_| cli::with_groups(Cli::command()).get_matches());
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    (cli, matches)
}
