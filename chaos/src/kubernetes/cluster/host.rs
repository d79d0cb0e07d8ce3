//! One machine of the cluster in its role: its files, its release and its commands.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::cluster::{DiskDelay, Machine};
use harness::{Guard, INCIDENTS_MAX, Service};
use nix::sys::signal::Signal;
use seams::{FAILING_DUTIES, Mutant, lock};

use super::clock::WallClock;
use super::command::{isolated, output};
use super::{Need, Plan, retry};
use crate::evidence::Trouble;

/// Not the default, which another cluster on this machine may have bound on all addresses.
pub(super) const API_PORT: u16 = 16443;

/// Longer than a master's own bound on draining.
const STOP_GRACE: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kubernetes) enum Role {
    Master,
    Witness,
    RealNode,
    HollowNode,
}

impl Role {
    pub(in crate::kubernetes) fn is_member(self) -> bool {
        matches!(self, Role::Master | Role::Witness)
    }
}

pub(in crate::kubernetes) struct Host {
    /// Its place in the network; of a master, also its server number.
    pub(in crate::kubernetes) index: usize,
    pub(in crate::kubernetes) name: String,
    pub(in crate::kubernetes) role: Role,
    pub(in crate::kubernetes) address: String,
    /// Held while the disk is remounted or its files are changed.
    pub(in crate::kubernetes) disk_lock: tokio::sync::Mutex<()>,
    pub(super) machine: Arc<Machine>,
    dir: PathBuf,
    /// The binary under test, and its planted bug.
    release: (PathBuf, Option<String>),
    clock: Option<WallClock>,
    /// The file with the codes of the duties that fail.
    failing_duties: Option<PathBuf>,
    /// The installed binary.
    binary: Mutex<PathBuf>,
}

impl Host {
    pub(super) fn new(
        plan: &Plan,
        index: usize,
        name: String,
        role: Role,
        address: String,
        namespaces: Option<hosts::Host>,
    ) -> Result<Host> {
        let binary = plan.old_release().filter(|_| role.is_member());
        let dir = plan.dir.join("hosts").join(&name);
        fs::create_dir_all(&dir)?;
        let has_clock = plan.needs.contains(&Need::Compiler);
        let has_delay = plan.needs.contains(&Need::DiskDelay) && role.is_member();
        let disk_delay = has_delay.then(|| DiskDelay::new(&plan.dir.join("hosts"), &name));
        let log = plan.dir.join(format!("logs/{name}.log"));
        File::create(&log)?;
        Ok(Host {
            machine: Arc::new(Machine {
                service: Service::new(log),
                disk: dir.join("disk"),
                disk_delay: disk_delay.transpose()?,
                namespaces,
            }),
            clock: has_clock.then(|| WallClock::new(&dir)).transpose()?,
            failing_duties: plan.fails_duties.then(|| dir.join("failing-duties")),
            dir,
            index,
            name,
            role,
            address,
            disk_lock: tokio::sync::Mutex::default(),
            release: (plan.binary.clone(), plan.mutant.clone()),
            binary: Mutex::new(binary.unwrap_or(&plan.binary).into()),
        })
    }

    pub(in crate::kubernetes) fn service(&self) -> &Service {
        &self.machine.service
    }

    /// The directory of its settings and keys.
    pub(in crate::kubernetes) fn etc(&self) -> PathBuf {
        self.dir.join("etc")
    }

    /// The mount point of its disk, which holds the store and its backups.
    pub(in crate::kubernetes) fn disk(&self) -> &Path {
        &self.machine.disk
    }

    pub(in crate::kubernetes) fn data(&self) -> PathBuf {
        self.disk().join("store")
    }

    /// Hosts take three regions in turn.
    pub(in crate::kubernetes) fn region(&self) -> &'static str {
        ["a", "b", "c"][self.index % 3]
    }

    pub(super) fn url(&self, port: u16) -> String {
        format!("https://{}:{port}", self.address)
    }

    pub(super) fn api_url(&self) -> String {
        self.url(API_PORT)
    }

    /// Sets the arguments of the next start, with the installed binary.
    pub(super) fn configure(&self, arguments: Vec<String>) {
        let binary = lock(&self.binary).clone();
        let mut command = self.with_variables(self.machine.service_command(&binary), &binary);
        command.args(arguments).process_group(0);
        // An earlier release rejects the variable.
        if let Some(path) = self
            .failing_duties
            .as_ref()
            .filter(|_| binary == self.release.0)
        {
            command.env(FAILING_DUTIES, path);
        }
        crate::worker_threads::vary(&mut command, self.index);
        self.machine.bind_lifetime(&mut command);
        if let Some(clock) = &self.clock {
            clock.attach(&mut command);
        }
        self.service().configure(Some(command));
    }

    /// Sets the binary of commands and of the next [`Host::configure`].
    pub(super) fn install(&self, binary: &Path) {
        *lock(&self.binary) = binary.into();
    }

    /// Sets the codes of the duties that fail.
    pub(in crate::kubernetes) fn fail_duties<'a>(
        &self,
        codes: impl Iterator<Item = &'a String>,
    ) -> Result<()> {
        let path = self.failing_duties.as_ref();
        let path = path.context("the cluster is not planned for failing duties")?;
        // A list that is read while it is empty would end all failures.
        let mut file = tempfile::NamedTempFile::new_in(&self.dir)?;
        for code in codes {
            writeln!(file, "{code}")?;
        }
        file.persist(path)?;
        Ok(())
    }

    /// Kills the process, waits for its end and keeps it down.
    pub(in crate::kubernetes) async fn kill(&self) -> Result<Guard> {
        let down = self.service().hold_down(Signal::SIGKILL);
        self.exited().await?;
        Ok(down)
    }

    /// Stops the process as systemd does, and keeps it down.
    pub(in crate::kubernetes) async fn stop(&self) -> Result<Guard> {
        let _down = self.service().hold_down(Signal::SIGTERM);
        // The kill has no effect if the process has exited in time.
        let _ = tokio::time::timeout(STOP_GRACE, self.exited()).await;
        self.kill().await
    }

    async fn exited(&self) -> Result<()> {
        retry(&format!("{} to exit", self.name), || async {
            ensure!(self.service().pid().is_none(), "it is still running");
            Ok(())
        })
        .await
    }

    pub(in crate::kubernetes) fn clock(&self) -> Result<&WallClock> {
        self.clock
            .as_ref()
            .context("the host has no clock of its own")
    }

    /// Replaces the user's variables, which could name another cluster.
    fn with_variables(&self, command: Command, program: &Path) -> Command {
        let mut command = isolated(command);
        command.env("HOME", &self.dir).env("TMPDIR", &self.dir);
        if let (binary, Some(mutant)) = &self.release
            && binary == program
        {
            command.env(Mutant::VARIABLE, mutant);
        }
        command
    }

    pub(super) fn command(&self, program: &Path) -> Command {
        self.with_variables(self.machine.command(program), program)
    }

    /// Runs a program on this host and returns its output.
    pub(in crate::kubernetes) async fn run(&self, program: &str, words: &[&str]) -> Result<String> {
        let result = output(self.command(Path::new(program)), words).await;
        result.with_context(|| format!("{program} on {}", self.name))
    }

    /// Runs this host's `trireme` and returns its output.
    pub(in crate::kubernetes) async fn trireme(&self, words: &[impl AsRef<str>]) -> Result<String> {
        let words: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
        let binary = lock(&self.binary).clone();
        let result = output(self.command(&binary), &words).await;
        // Later words may be secrets.
        let subcommand = words[..words.len().min(2)].join(" ");
        result.with_context(|| format!("`trireme {subcommand}` on {}", self.name))
    }

    /// The last report of a process that keeps exiting.
    pub(super) fn crash_loop(&self) -> Option<String> {
        let mut incidents = self.service().incidents().into_iter();
        Some(incidents.nth(INCIDENTS_MAX - 1)?.message)
    }

    /// A panic is reported even if the exit was excused.
    pub(super) fn troubles(&self) -> Vec<Trouble> {
        let mut troubles = Trouble::of_incidents(self.service());
        troubles.extend(Trouble::of_log(&self.name, self.service().lines()));
        troubles
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(dir: &Path, script: &str) -> Host {
        fs::create_dir(dir.join("logs")).unwrap();
        let (plan, name) = (Plan::new("/bin/sh", dir), "master-1".into());
        let host = Host::new(&plan, 0, name, Role::Master, String::new(), None).unwrap();
        host.configure(vec!["-c".into(), script.into()]);
        host
    }

    #[tokio::test]
    async fn an_excuse_covers_an_exit_but_not_a_panic() {
        for (is_excused, count) in [(false, 2), (true, 1)] {
            let dir = tempfile::tempdir().unwrap();
            let host = shell(dir.path(), "echo thread panicked at main.rs; exit 101");
            let _excuse = is_excused.then(|| host.service().excuse());
            host.service().supervise();
            host.exited().await.unwrap();
            let troubles = host.troubles();
            assert_eq!(troubles.len(), count, "{troubles:?}");
            assert!(troubles.iter().all(|one| one.message.ends_with("main.rs")));
        }
    }
}
