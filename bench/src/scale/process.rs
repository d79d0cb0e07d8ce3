//! Child processes that end with this one, in a network namespace without a route to the outside.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use harness::Service;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::sync::mpsc;

use crate::network::{self, ip};

/// The address of the balancer (0) or of a server. Kubernetes publishes no loopback address.
pub(crate) fn address(number: u8) -> String {
    format!("192.0.2.{}", 100 + number)
}

/// Call it before any thread starts. Process IDs stay those of the machine, for profilers.
pub(crate) fn isolate_network() -> Result<()> {
    network::isolate()?;
    add_address(0)?;
    // Ports count per destination. A node has two connections to a master.
    Ok(fs::write(
        "/proc/sys/net/ipv4/ip_local_port_range",
        "7000 65535",
    )?)
}

/// Makes an [`address`] local.
pub(crate) fn add_address(number: u8) -> Result<()> {
    ip(&format!("address replace {} dev lo", address(number)))
}

/// Raises the limit on open files to the hard limit, and returns that.
pub(crate) fn raise_file_limit() -> Result<u64> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit)?;
    Ok(limit.maximum.unwrap_or(u64::MAX))
}

/// The lines of standard input. Their thread ends with the process.
pub(crate) fn input_lines() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        std::io::stdin()
            .lines()
            .map_while(Result::ok)
            .try_for_each(|line| sender.blocking_send(line))
    });
    receiver
}

/// Starts the program and arguments of `wanted`. Relative paths are in the directory of `log`.
pub(crate) fn spawn(wanted: &Command, log: PathBuf) -> Result<Service> {
    let program = Path::new(wanted.get_program());
    let program = program
        .canonicalize()
        .with_context(|| program.display().to_string())?;
    let mut command = Command::new("setpriv");
    command
        .args(["--pdeathsig", "KILL"])
        .arg(program)
        .args(wanted.get_args());
    command.current_dir(log.parent().context("a log needs a directory")?);
    Service::spawn(command, log).context("cannot run setpriv")
}
