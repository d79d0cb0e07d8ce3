//! One machine of the cluster, with the process that a service manager would keep running on it.
//!
//! Faults overlap, so they take counted guards: the process stays down, or paused, until the last guard is dropped.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::Process;
use nix::sys::signal::Signal;
use seams::{Backoff, Mutant, lock};

use super::clock::WallClock;
use super::command::{entered, output};
use super::{Need, Plan, retry};
use crate::cluster::DiskDelay;
use crate::evidence::Trouble;

/// Not the defaults, which another cluster on this machine may have bound on all addresses.
pub(super) const API_PORT: u16 = 16443;
pub(super) const CLIENT_PORT: u16 = 12379;
pub(super) const PEER_PORT: u16 = 12380;

/// Longer than a master's own bound on draining.
const STOP_GRACE: Duration = Duration::from_secs(20);
const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));
/// A process may exit for a fault shortly after that was healed.
const EXCUSE_GRACE: Duration = Duration::from_secs(5);
/// A crash loop is reported by its first exits.
const TROUBLES_MAX: usize = 5;
const CRASH_MARKERS: [&str; 3] = ["panicked at", "SIGSEGV", "fatal runtime error"];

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
    dir: PathBuf,
    log: PathBuf,
    /// `None` outside the sandbox.
    namespaces: Option<hosts::Host>,
    /// The binary under test, and its planted bug.
    release: (PathBuf, Option<String>),
    clock: Option<WallClock>,
    disk_delay: Option<DiskDelay>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    binary: PathBuf,
    /// Empty until the host is set up.
    arguments: Vec<String>,
    child: Option<Process>,
    /// Whether the child was told to exit.
    is_stopping: bool,
    downs: usize,
    pauses: usize,
    excuses: usize,
    excused_until: Option<Instant>,
    backoff: Duration,
    restart_at: Option<Instant>,
    troubles: Vec<Trouble>,
}

/// Undoes a change of a host's state when it is dropped.
#[must_use]
pub(in crate::kubernetes) struct Guard<'a> {
    host: &'a Host,
    undo: fn(&mut State),
}

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        (self.undo)(&mut self.host.state());
    }
}

impl State {
    fn signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            child.signal(signal);
        }
    }

    fn report(&mut self, of_store: bool, message: String) {
        if self.troubles.len() < TROUBLES_MAX {
            self.troubles.push(Trouble { of_store, message });
        }
    }

    fn back_off(&mut self) {
        self.backoff = RESTART_BACKOFF.after(self.backoff);
        self.restart_at = Some(Instant::now() + self.backoff);
    }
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
        let host = Host {
            disk_delay: disk_delay.transpose()?,
            clock: has_clock.then(|| WallClock::new(&dir)).transpose()?,
            dir,
            log: plan.dir.join(format!("logs/{name}.log")),
            index,
            name,
            role,
            address,
            disk_lock: tokio::sync::Mutex::default(),
            namespaces,
            release: (plan.binary.clone(), plan.mutant.clone()),
            state: Mutex::new(State {
                binary: binary.unwrap_or(&plan.binary).into(),
                ..State::default()
            }),
        };
        File::create(&host.log)?;
        Ok(host)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// The directory of its settings and keys.
    pub(in crate::kubernetes) fn etc(&self) -> PathBuf {
        self.dir.join("etc")
    }

    /// The mount point of its disk, which holds the store and its backups.
    pub(in crate::kubernetes) fn disk(&self) -> PathBuf {
        self.dir.join("disk")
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

    /// Sets the arguments of the next start.
    pub(super) fn configure(&self, arguments: Vec<String>) {
        self.state().arguments = arguments;
    }

    /// Sets the binary of the next start and of commands.
    pub(in crate::kubernetes) fn install(&self, binary: &Path) {
        self.state().binary = binary.into();
    }

    pub(in crate::kubernetes) fn pid(&self) -> Option<u32> {
        self.state().child.as_ref().map(Process::pid)
    }

    /// Kills the process and keeps it down. [`Host::exited`] waits for its end.
    pub(in crate::kubernetes) fn kill(&self) -> Guard<'_> {
        self.end(Signal::SIGKILL)
    }

    /// Stops the process as systemd does, and keeps it down.
    pub(in crate::kubernetes) async fn stop(&self) -> Result<Guard<'_>> {
        let down = self.end(Signal::SIGTERM);
        if tokio::time::timeout(STOP_GRACE, self.exited())
            .await
            .is_err()
        {
            self.state().signal(Signal::SIGKILL);
        }
        self.exited().await?;
        Ok(down)
    }

    fn end(&self, signal: Signal) -> Guard<'_> {
        let mut state = self.state();
        self.reap(&mut state);
        state.downs += 1;
        state.is_stopping = true;
        state.signal(signal);
        let undo = |state: &mut State| {
            state.downs -= 1;
            (state.backoff, state.restart_at) = (Duration::ZERO, None);
        };
        Guard { host: self, undo }
    }

    pub(in crate::kubernetes) async fn exited(&self) -> Result<()> {
        retry(&format!("{} to exit", self.name), || async {
            let mut state = self.state();
            self.reap(&mut state);
            ensure!(state.child.is_none(), "it is still running");
            Ok(())
        })
        .await
    }

    /// Freezes the process with SIGSTOP.
    pub(in crate::kubernetes) fn pause(&self) -> Guard<'_> {
        let mut state = self.state();
        state.pauses += 1;
        state.signal(Signal::SIGSTOP);
        let undo = |state: &mut State| {
            state.pauses -= 1;
            if state.pauses == 0 {
                state.signal(Signal::SIGCONT);
            }
        };
        Guard { host: self, undo }
    }

    /// Allows the process to exit by itself. A panic is reported nevertheless.
    pub(in crate::kubernetes) fn excuse(&self) -> Guard<'_> {
        self.state().excuses += 1;
        let undo = |state: &mut State| {
            state.excuses -= 1;
            state.excused_until = Some(Instant::now() + EXCUSE_GRACE);
        };
        Guard { host: self, undo }
    }

    pub(in crate::kubernetes) fn clock(&self) -> Result<&WallClock> {
        self.clock
            .as_ref()
            .context("the host has no clock of its own")
    }

    pub(in crate::kubernetes) fn disk_delay(&self) -> Result<&DiskDelay> {
        let delay = self.disk_delay.as_ref();
        delay.context("the host's disk cannot be delayed")
    }

    /// Notes an exit, and starts the process if it should be running.
    pub(super) fn supervise(&self) {
        let mut state = self.state();
        self.reap(&mut state);
        let is_due = state.restart_at.is_none_or(|at| at <= Instant::now());
        let is_wanted = state.downs == 0 && state.pauses == 0 && !state.arguments.is_empty();
        if state.child.is_some() || !is_wanted || !is_due {
            return;
        }
        match self.spawn(&state) {
            Ok(child) => (state.child, state.is_stopping) = (Some(child), false),
            Err(error) => {
                state.report(false, format!("cannot start {}: {error}", self.name));
                state.back_off();
            }
        }
    }

    fn reap(&self, state: &mut State) {
        let Some(status) = state.child.as_ref().and_then(Process::status) else {
            return;
        };
        state.child = None;
        if state.is_stopping {
            return;
        }
        state.back_off();
        if state.excuses == 0 && state.excused_until.is_none_or(|at| at < Instant::now()) {
            let (name, line) = (&self.name, self.last_line());
            let message = format!("{name} exited unexpectedly ({status}): {line}");
            state.report(true, message);
        }
    }

    fn spawn(&self, state: &State) -> std::io::Result<Process> {
        let mut command = self.command(&state.binary, self.disk_delay.as_ref());
        command.args(&state.arguments).process_group(0);
        crate::worker_threads::vary(&mut command, self.index);
        if self.namespaces.is_none() {
            // Without a sandbox, nothing else ends the process if this one is killed.
            command.env("TRIREME_DIE_WITH_PARENT", std::process::id().to_string());
        }
        if let Some(clock) = &self.clock {
            clock.attach(&mut command);
        }
        Process::spawn_logged(&mut command, &self.log)
    }

    /// A command on this host, without the user's variables, which could name another cluster.
    fn command(&self, program: &Path, disk: Option<&DiskDelay>) -> Command {
        let enter = |path: &Path| entered(self.namespaces.as_ref(), path);
        let mut command = disk.map_or_else(|| enter(program), |disk| disk.command(program, enter));
        command.env("HOME", &self.dir).env("TMPDIR", &self.dir);
        if let (binary, Some(mutant)) = &self.release
            && binary == program
        {
            command.env(Mutant::VARIABLE, mutant);
        }
        command
    }

    /// Runs a program on this host and returns its output.
    pub(in crate::kubernetes) async fn run(&self, program: &str, words: &[&str]) -> Result<String> {
        let result = output(self.command(Path::new(program), None), words).await;
        result.with_context(|| format!("{program} on {}", self.name))
    }

    /// Runs this host's `trireme` and returns its output.
    pub(in crate::kubernetes) async fn trireme(&self, words: &[impl AsRef<str>]) -> Result<String> {
        let words: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
        let binary = self.state().binary.clone();
        let result = output(self.command(&binary, None), &words).await;
        // Later words may be secrets.
        let subcommand = words[..words.len().min(2)].join(" ");
        result.with_context(|| format!("`trireme {subcommand}` on {}", self.name))
    }

    fn lines(&self) -> impl Iterator<Item = String> + use<> {
        let file = File::open(&self.log).into_iter();
        let lines = file.flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok));
        lines.map(|line| String::from_utf8_lossy(&line).into_owned())
    }

    /// The last line of its log.
    pub(in crate::kubernetes) fn last_line(&self) -> String {
        let lines = self.lines().filter(|line| !line.trim().is_empty());
        lines.last().unwrap_or_default()
    }

    /// The last report of a process that keeps exiting.
    pub(super) fn crash_loop(&self) -> Option<String> {
        Some(self.state().troubles.get(TROUBLES_MAX - 1)?.message.clone())
    }

    pub(super) fn troubles(&self) -> Vec<Trouble> {
        let mut troubles = self.state().troubles.clone();
        troubles.extend(crashes(&self.name, self.lines()));
        troubles
    }

    /// Kills the process for good.
    pub(super) fn destroy(&self) {
        let mut state = self.state();
        state.arguments.clear();
        state.child = None;
    }
}

/// The first crashes in the log of a host.
pub(in crate::kubernetes) fn crashes(
    host: &str,
    log: impl Iterator<Item = String>,
) -> Vec<Trouble> {
    let is_crash = |line: &String| CRASH_MARKERS.iter().any(|word| line.contains(word));
    let trouble = |line| Trouble::of_store(format!("log of {host}: {line}"));
    log.filter(is_crash)
        .take(TROUBLES_MAX)
        .map(trouble)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(dir: &Path, script: &str) -> Host {
        fs::create_dir(dir.join("logs")).unwrap();
        let (plan, name) = (Plan::new("/bin/sh", dir), "master-1".into());
        let host = Host::new(&plan, 0, name, Role::Master, String::new(), None).unwrap();
        host.configure(vec!["-c".into(), script.into()]);
        host.supervise();
        host
    }

    #[tokio::test]
    async fn a_process_stays_down_until_the_last_guard_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let host = shell(dir.path(), "exec sleep 600");
        let (first, second) = (host.kill(), host.kill());
        host.exited().await.unwrap();
        drop(first);
        host.supervise();
        assert_eq!(host.pid(), None);
        drop(second);
        host.supervise();
        assert!(host.pid().is_some());
        host.destroy();
        assert!(host.troubles().is_empty());
    }

    #[tokio::test]
    async fn an_excuse_covers_an_exit_but_not_a_panic() {
        for (is_excused, count) in [(false, 2), (true, 1)] {
            let dir = tempfile::tempdir().unwrap();
            let host = shell(dir.path(), "echo thread panicked at main.rs; exit 101");
            let _excuse = is_excused.then(|| host.excuse());
            host.exited().await.unwrap();
            let troubles = host.troubles();
            assert_eq!(troubles.len(), count, "{troubles:?}");
            assert!(troubles.iter().all(|one| one.message.ends_with("main.rs")));
        }
    }
}
