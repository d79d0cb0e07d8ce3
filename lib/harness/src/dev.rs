//! A cluster under `trireme dev`. It uses only the contract for scripts, so it also drives earlier releases.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;
use tempfile::NamedTempFile;

use crate::process::poll;
use crate::{Error, Process, read_pid};

/// Enough for the supervisor to remove real nodes.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// A running cluster, whose masters count from 1. Dropping it stops it gracefully.
pub struct DevCluster {
    program: PathBuf,
    dir: PathBuf,
    supervisor: Process,
}

impl DevCluster {
    /// Runs `command`, which is `trireme dev` with its options, on `dir`, and waits for the line `ready`. The timeout
    /// applies to each line.
    pub fn start(mut command: Command, dir: &Path, timeout: Duration) -> Result<Self, Error> {
        let errors = NamedTempFile::new()?;
        command.arg("--data").arg(dir).stdin(Stdio::null());
        command.stdout(Stdio::piped()).stderr(errors.reopen()?);
        let cluster = Self {
            program: command.get_program().into(),
            dir: dir.into(),
            supervisor: Process::spawn(&mut command)?,
        };
        while let Some(line) = cluster.supervisor.line(timeout) {
            if line == "ready" {
                return Ok(cluster);
            }
        }
        drop(cluster);
        Err(Error::NotReady(fs::read_to_string(errors)?.trim().into()))
    }

    /// The process of `trireme dev`. The masters end with it.
    pub fn supervisor(&self) -> &Process {
        &self.supervisor
    }

    /// A command of the binary on this cluster.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).arg("--data").arg(&self.dir);
        command
    }

    /// The process of a master that is up.
    pub fn pid(&self, master: u16) -> Option<u32> {
        read_pid(&self.dir.join(format!("master-{master}/pid")))
    }

    /// Sends a signal to a master.
    pub fn signal(&self, master: u16, signal: Signal) -> Result<(), Error> {
        let pid = self.pid(master).ok_or(Error::Down(master))?;
        crate::signal(pid, signal).map_err(|_| Error::Down(master))
    }

    /// Waits until the supervisor knows that a master has ended.
    pub fn wait_down(&self, master: u16) -> Result<(), Error> {
        poll(STOP_TIMEOUT, || self.pid(master).map_or(Ok(()), Err)).map_err(Error::StillRunning)
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        // After the timeout, dropping the process kills it.
        let _ = self.supervisor.end(Signal::SIGTERM, STOP_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_start_reports_the_standard_error() {
        let mut command = Command::new("sh");
        command.args(["-c", "echo not ready; echo port in use >&2"]);
        let result = DevCluster::start(command, Path::new("unused"), STOP_TIMEOUT);
        assert!(matches!(result, Err(Error::NotReady(text)) if text == "port in use"));
    }
}
