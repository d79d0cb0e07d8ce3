//! A child process with one owner. Unlike `hosts::process`, it needs no runtime and is forked by the calling thread.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;
use seams::lock;

use crate::Error;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A child with more unread lines blocks, as on a full pipe.
const QUEUED_LINES_MAX: usize = 10_000;

/// A child process. Dropping it kills and reaps it.
pub struct Process {
    child: Mutex<Child>,
    lines: Mutex<mpsc::Receiver<String>>,
}

impl Process {
    /// Starts a command. If its standard output is piped, [`Self::line`] reads it.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let mut child = command.spawn()?;
        let (sender, lines) = mpsc::sync_channel(QUEUED_LINES_MAX);
        if let Some(output) = child.stdout.take() {
            thread::spawn(move || {
                // Reads on after the owner is gone: the child's own children may share the pipe.
                for line in BufReader::new(output).lines().map_while(Result::ok) {
                    let _ = sender.send(line);
                }
            });
        }
        Ok(Self {
            child: Mutex::new(child),
            lines: Mutex::new(lines),
        })
    }

    /// Starts a command without input, and appends its output to a log. That is never rotated: checkers read all of it.
    pub fn spawn_logged(command: &mut Command, log: &Path) -> io::Result<Self> {
        let log = File::options().create(true).append(true).open(log)?;
        command.stdout(log.try_clone()?).stderr(log);
        Self::spawn(command.stdin(Stdio::null()))
    }

    /// The process ID.
    pub fn pid(&self) -> u32 {
        lock(&self.child).id()
    }

    /// The next line of output; `None` at its end, or after the timeout.
    pub fn line(&self, timeout: Duration) -> Option<String> {
        lock(&self.lines).recv_timeout(timeout).ok()
    }

    /// The exit status, if it has exited.
    pub fn status(&self) -> Option<ExitStatus> {
        lock(&self.child).try_wait().ok()?
    }

    /// Sends a signal, unless it has exited.
    pub fn signal(&self, signal: Signal) {
        let mut child = lock(&self.child);
        if let Ok(None) = child.try_wait() {
            // The child is not reaped yet, so its ID is still ours.
            let _ = crate::signal(child.id(), signal);
        }
    }

    /// Waits for its exit.
    pub fn wait(&self, timeout: Duration) -> Result<ExitStatus, Error> {
        poll(timeout, || {
            self.status().ok_or(Error::StillRunning(self.pid()))
        })
    }

    /// Sends a signal and waits for its exit.
    pub fn end(&self, signal: Signal, timeout: Duration) -> Result<ExitStatus, Error> {
        self.signal(signal);
        self.wait(timeout)
    }

    /// Sends SIGKILL and reaps it.
    pub fn kill(&self) {
        self.signal(Signal::SIGKILL);
        // It fails only if the child is gone.
        let _ = lock(&self.child).wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

pub(crate) fn poll<T, E>(timeout: Duration, attempt: impl Fn() -> Result<T, E>) -> Result<T, E> {
    seams::wait::blocking::poll(timeout, POLL_INTERVAL..=POLL_INTERVAL, attempt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_survives_a_timeout_but_not_its_owner() {
        let process = Process::spawn(Command::new("sleep").arg("60")).unwrap();
        let pid = process.pid();
        assert!(process.wait(Duration::ZERO).is_err());
        assert!(crate::processor_time(pid).is_some());
        drop(process);
        assert_eq!(crate::processor_time(pid), None);
    }
}
