//! The binary `trireme`: parses the command line and hands over to the role or command.
//!
//! - [`cli`]: the command line, and [`man`] its manual pages. [`run`]: the runtime that commands share, and signals.
//! - Roles: [`store`], a member of the store; [`apiserver`](mod@apiserver), an API server;
//!   [`control_plane`], controllers and scheduler, and [`manifests`] kept applied; [`server`], a master, which is all of them;
//!   [`node`](mod@node), a real node or hollow nodes; [`dev`], a cluster on this machine. [`process`] is what those share
//!   that reach the API from outside.
//! - How they move: [`address`], [`migrate`].
//! - How machines come together: [`init`], [`join`], [`token`], [`reset`], [`certs`].
//! - [`keys`]: the rotation of encryption keys and authorities.
//! - Commands: [`member`], [`status`], [`backup`], [`archive`], [`recover`], through [`client`], to [`output`];
//!   [`explain`], [`region`] and [`status`] through [`access`] to the API. [`this_master`] finds the master on this machine, and
//!   [`progress`] is the status line of long commands.
//! - [`console`]: the server of the web console.
//! - [`upgrade`]: releases and the format level; [`vip`]: the API's virtual IP address; both use [`store_key`].
//! - [`support_bundle`]: an archive for bug reports; [`store_metrics`]: the store on a master's `/metrics`.
//! - [`telemetry`]: logs and traces; [`notify`] and [`exit`]: what the service manager hears.
//!
//! It composes and nothing else: what a role does is in its crate.
#![allow(
    clippy::disallowed_methods,
    reason = "the outermost layer, which hands the real world to what runs"
)]

mod access;
mod address;
mod apiserver;
mod archive;
mod backup;
mod certs;
mod cli;
mod client;
mod console;
mod control_plane;
mod dev;
mod exit;
mod explain;
mod init;
mod join;
mod keys;
mod man;
mod manifests;
mod member;
mod migrate;
mod node;
mod notify;
mod output;
mod process;
mod progress;
mod recover;
mod region;
mod reset;
mod run;
mod server;
mod status;
mod store;
mod store_key;
mod store_metrics;
mod support_bundle;
mod telemetry;
mod this_master;
mod token;
mod upgrade;
mod vip;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use cli::{Cli, Command};

/// The store allocates and frees from many threads; jemalloc keeps its memory from fragmenting.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc's options. Freed memory returns to the system soon and without waiting for the next allocation, but not
/// before the store's next memtable would ask for it again. `.cargo/config.toml` sets the same for benchmarks, but
/// `cargo install --git` does not read that file.
#[allow(unsafe_code, reason = "jemalloc reads a C string from this symbol")]
#[unsafe(export_name = "malloc_conf")]
static MALLOC_CONF: &[u8; 60] = b"background_thread:true,dirty_decay_ms:5000,muzzy_decay_ms:0\0";

fn main() -> ExitCode {
    deploy::local::process::die_with_parent();
    let done = match Cli::parse().command {
        Command::Store(arguments) => store::run(arguments),
        Command::Server(arguments) => server::run(arguments),
        Command::Apiserver(arguments) => apiserver::run(arguments),
        Command::ControllerManager(arguments) => control_plane::run_controllers(arguments),
        Command::CloudControllerManager(arguments) => control_plane::run_cloud(arguments),
        Command::Scheduler(arguments) => control_plane::run_scheduler(arguments),
        Command::Node(arguments) => node::run(arguments),
        Command::Dev(arguments) => dev::run(*arguments),
        Command::Region(arguments) => run::command(region::run(arguments)),
        Command::Holder { config } => deploy::local::holder::run(&config).map_err(Into::into),
        Command::Init(arguments) => init::run(&arguments),
        Command::Join(arguments) => run::command(join::run(*arguments)),
        Command::Reset(arguments) => run::command(reset::run(arguments)),
        Command::Token(arguments) => run::command(token::run(arguments)),
        Command::Certs(arguments) => certs::run(&arguments),
        Command::Secrets(arguments) => run::command(keys::secrets::run(arguments)),
        Command::Member(arguments) => run::command(member::run(arguments)),
        Command::Backup(arguments) => run::command(backup::run(arguments)),
        Command::Migrate(arguments) => run::command(migrate::run(arguments)),
        Command::SetAddress(arguments) => address::set(&arguments),
        Command::Reconnect(arguments) => run::command(address::reconnect(arguments)),
        Command::Recover(arguments) => run::command(recover::run(arguments)),
        Command::Status(arguments) => run::command(status::run(arguments)),
        Command::Upgrade(arguments) => run::command(upgrade::run(arguments)),
        Command::Explain(arguments) => run::command(explain::run(arguments)),
        Command::Console(arguments) => run::command(console::run(arguments)),
        Command::Man { dir } => man::run(&dir),
        Command::SupportBundle(arguments) => run::command(support_bundle::run(arguments)),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "trireme", &mut script);
            output::say(String::from_utf8_lossy(&script).trim_end());
            Ok(())
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if !error.is::<exit::Said>() {
                output::complain(&format!("error: {}", output::chain(&error)));
            }
            ExitCode::from(exit::code(&error))
        }
    }
}
