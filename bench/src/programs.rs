//! Commands that run to their end, and the benchmark's own network.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use nix::sched::{CloneFlags, unshare};

/// Returns a command's standard output, followed by its standard error. So does the error.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command
        .output()
        .with_context(|| format!("cannot run {command:?}"))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{command:?}: {}", text.trim());
    Ok(text)
}

/// Moves the process into a new network namespace. Call it before any thread starts.
pub(crate) fn isolate_network() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace; run as root")?;
    ip("link set lo up")
}

/// Runs `ip` in the network namespace of the calling thread.
pub(crate) fn ip(arguments: &str) -> Result<()> {
    chaos::sandbox::system("ip", &Vec::from_iter(arguments.split(' '))).map(drop)
}
