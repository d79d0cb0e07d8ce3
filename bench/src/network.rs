//! The benchmark's own network.

use anyhow::{Context, Result};
use nix::sched::{CloneFlags, unshare};

/// Moves the process into a new network namespace. Call it before any thread starts.
pub(crate) fn isolate() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace; run as root")?;
    ip("link set lo up")
}

/// Runs `ip` in the network namespace of the calling thread.
pub(crate) fn ip(arguments: &str) -> Result<()> {
    chaos::sandbox::system("ip", &Vec::from_iter(arguments.split(' '))).map(drop)
}
