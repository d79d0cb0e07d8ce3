//! A program with a log, which can be ended and started again, as under a service manager.
//!
//! Faults overlap, so they take counted guards: the process stays down, or paused, until the last guard is dropped.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use seams::{Backoff, lock};

use crate::process::poll;
use crate::{Error, Process};

/// A crash loop is reported by its first exits.
pub const INCIDENTS_MAX: usize = 5;
const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));
/// A process may exit for a fault shortly after that was healed. One that starts afterwards may not.
const EXCUSE_GRACE: Duration = Duration::from_secs(5);

/// It has the name of its log. Its process is killed when it and its guards are dropped.
pub struct Service {
    log: PathBuf,
    state: Arc<Mutex<State>>,
}

/// An exit that was neither requested nor excused, or a failure to restart.
#[derive(Debug, Clone)]
pub struct Incident {
    /// Whether the program ran.
    pub is_exit: bool,
    /// Names the service and the cause.
    pub message: String,
}

/// Undoes a change of a service's state when it is dropped.
#[must_use]
pub struct Guard {
    state: Arc<Mutex<State>>,
    undo: fn(&mut State),
}

#[derive(Default)]
struct State {
    command: Option<Command>,
    child: Option<Process>,
    status: Option<ExitStatus>,
    /// Whether the child was told to exit.
    is_stopping: bool,
    downs: usize,
    pauses: usize,
    excuses: usize,
    excused_until: Option<Instant>,
    backoff: Duration,
    restart_at: Option<Instant>,
    incidents: Vec<Incident>,
}

impl Service {
    /// A service without a command.
    pub fn new(log: PathBuf) -> Self {
        let state = Arc::default();
        Self { log, state }
    }

    /// A service that runs.
    pub fn spawn(command: Command, log: PathBuf) -> io::Result<Self> {
        let service = Self::new(log);
        service.configure(Some(command));
        service.start()?;
        Ok(service)
    }

    /// Sets the command of later starts.
    pub fn configure(&self, command: Option<Command>) {
        self.state().command = command;
    }

    /// Starts the process if it is down, whatever the guards.
    pub fn start(&self) -> io::Result<()> {
        self.state().start(&self.log)
    }

    /// Starts the process if it is down, no guard holds it and its backoff is over.
    pub fn supervise(&self) {
        let mut state = self.state();
        let is_due = state.restart_at.is_none_or(|at| at <= Instant::now());
        let is_wanted = state.downs == 0 && state.pauses == 0;
        if is_wanted
            && is_due
            && let Err(error) = state.start(&self.log)
        {
            state.report(false, format!("cannot start {}: {error}", self.name()));
            state.back_off();
        }
    }

    /// The process ID, while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.state().child.as_ref().map(Process::pid)
    }

    /// The exit status until the next start. [`Self::kill`] leaves none.
    pub fn status(&self) -> Option<ExitStatus> {
        self.state().status
    }

    /// Sends a signal. An exit that it causes is an incident.
    pub fn signal(&self, signal: Signal) {
        self.state().signal(signal);
    }

    /// Waits until the process is down.
    pub fn wait_down(&self, timeout: Duration) -> Result<(), Error> {
        poll(timeout, || self.pid().map_or(Ok(()), Err)).map_err(Error::StillRunning)
    }

    /// Kills and reaps the process.
    pub fn kill(&self) {
        let mut state = self.state();
        (state.child, state.status) = (None, None);
    }

    /// Sends SIGTERM and waits for the exit. After the timeout it kills the process, and fails.
    pub fn stop(&self, timeout: Duration) -> Result<(), Error> {
        let _down = self.hold_down(Signal::SIGTERM);
        self.wait_down(timeout).inspect_err(|_| self.kill())
    }

    /// Tells the process to exit, and keeps it down. It does not wait.
    pub fn hold_down(&self, signal: Signal) -> Guard {
        let mut state = self.state();
        state.downs += 1;
        state.is_stopping = true;
        state.signal(signal);
        self.guard(|state| {
            state.downs -= 1;
            (state.backoff, state.restart_at) = (Duration::ZERO, None);
        })
    }

    /// Freezes the process with SIGSTOP.
    pub fn pause(&self) -> Guard {
        let mut state = self.state();
        state.pauses += 1;
        state.signal(Signal::SIGSTOP);
        self.guard(|state| {
            state.pauses -= 1;
            if state.pauses == 0 {
                state.signal(Signal::SIGCONT);
            }
        })
    }

    /// Allows the process to exit by itself.
    pub fn excuse(&self) -> Guard {
        self.state().excuses += 1;
        self.guard(|state| {
            state.excuses -= 1;
            state.excused_until = Some(Instant::now() + EXCUSE_GRACE);
        })
    }

    /// The first [`INCIDENTS_MAX`] incidents.
    pub fn incidents(&self) -> Vec<Incident> {
        self.state().incidents.clone()
    }

    /// The name of its log, without the extension.
    pub fn name(&self) -> String {
        let stem = self.log.file_stem().unwrap_or_default();
        stem.to_string_lossy().into_owned()
    }

    /// The output of all its runs.
    pub fn lines(&self) -> impl Iterator<Item = String> + use<> {
        let file = File::open(&self.log).into_iter();
        let lines = file.flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok));
        lines.map(|line| String::from_utf8_lossy(&line).into_owned())
    }

    /// The last line of its log.
    pub fn last_line(&self) -> String {
        let lines = self.lines().filter(|line| !line.trim().is_empty());
        lines.last().unwrap_or_default()
    }

    fn guard(&self, undo: fn(&mut State)) -> Guard {
        let state = self.state.clone();
        Guard { state, undo }
    }

    /// The state, in which a process that has exited is reaped.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = lock(&self.state);
        let Some(status) = state.child.as_ref().and_then(Process::status) else {
            return state;
        };
        (state.child, state.status) = (None, Some(status));
        if state.is_stopping {
            return state;
        }
        state.back_off();
        if state.excuses == 0 && state.excused_until.is_none_or(|at| at < Instant::now()) {
            let (name, line) = (self.name(), self.last_line());
            let message = format!("{name} exited unexpectedly ({status}): {line}");
            state.report(true, message);
        }
        state
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        (self.undo)(&mut lock(&self.state));
    }
}

impl State {
    fn start(&mut self, log: &Path) -> io::Result<()> {
        if let (None, Some(command)) = (&self.child, &mut self.command) {
            self.child = Some(Process::spawn_logged(command, log)?);
            (self.status, self.is_stopping) = (None, false);
            self.excused_until = None;
        }
        Ok(())
    }

    fn signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            child.signal(signal);
        }
    }

    fn report(&mut self, is_exit: bool, message: String) {
        if self.incidents.len() < INCIDENTS_MAX {
            self.incidents.push(Incident { is_exit, message });
        }
    }

    fn back_off(&mut self) {
        self.backoff = RESTART_BACKOFF.after(self.backoff);
        self.restart_at = Some(Instant::now() + self.backoff);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_stays_down_until_the_last_guard_is_dropped() {
        let (dir, mut command) = (tempfile::tempdir().unwrap(), Command::new("sleep"));
        command.arg("600");
        let service = Service::spawn(command, dir.path().join("sleep.log")).unwrap();
        let [first, second] = [Signal::SIGKILL; 2].map(|signal| service.hold_down(signal));
        service.wait_down(Duration::from_secs(60)).unwrap();
        drop(first);
        service.supervise();
        assert_eq!(service.pid(), None);
        drop(second);
        service.supervise();
        assert!(service.pid().is_some());
        service.kill();
        assert!(service.incidents().is_empty());
    }

    #[test]
    fn neither_an_earlier_excuse_nor_a_later_kill_hides_an_exit() {
        let dir = tempfile::tempdir().unwrap();
        let service = Service::new(dir.path().join("false.log"));
        service.configure(Some(Command::new("false")));
        drop(service.excuse());
        service.supervise();
        // Past the service, which would notice the exit.
        let has_exited = || {
            lock(&service.state)
                .child
                .as_ref()
                .and_then(Process::status)
        };
        poll(Duration::from_secs(60), || has_exited().ok_or(())).unwrap();
        service.kill();
        assert_eq!(service.incidents().len(), 1);
    }
}
