//! A place of its own for a run: network, processes and mounts that vanish with it.
//!
//! The program starts itself again inside new network, process and mount namespaces. Whatever
//! ends the inner program, the kernel then kills every process in its process namespace and
//! drops its networks and mounts: nothing has to be cleaned up, not even after `kill -9`.

use std::os::unix::fs::MetadataExt;
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Set in the inner program.
const MARK: &str = "CHAOS_SANDBOX";
/// An interrupted inner program that has not ended after this time exits without further cleanup.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether this is the inner program.
pub fn is_inside() -> bool {
    std::env::var_os(MARK).is_some()
}

/// Whether namespaces can be made here: by root, where the machine allows it.
pub fn is_possible() -> bool {
    let us = std::fs::metadata("/proc/self");
    let try_it = [
        "--net",
        "--pid",
        "--mount",
        "--fork",
        "--mount-proc",
        "--",
        "true",
    ];
    us.is_ok_and(|us| us.uid() == 0) && system("unshare", &try_it).is_ok()
}

/// Runs this program again with the same arguments in a sandbox, and waits for it. After an interrupt the inner program
/// has time to clean up. It sees an [`Interrupt`] of its own.
///
/// # Errors
///
/// When it cannot be started.
pub async fn enter_until(interrupt: &Interrupt) -> Result<ExitCode> {
    enter_through(unshare(), interrupt).await
}

/// As [`enter_until`], in the namespaces of a `launcher` that runs its further arguments.
pub(crate) async fn enter_through(launcher: Command, interrupt: &Interrupt) -> Result<ExitCode> {
    let failure = format!("start {} (util-linux)", launcher.get_program().display());
    // In its own process group, so that the terminal's Ctrl-C does not reach the cluster.
    let child = inner(launcher)?.process_group(0).spawn();
    let mut child = child.context(failure)?;
    // The inner program ends when this pipe does, so it cannot outlive us.
    let lifeline = child.stdin.take();
    tokio::select! {
        status = child.wait() => return Ok(exit_code(status?)),
        () = interrupt.received() => drop(lifeline),
    }
    let status = child.wait().await?;
    Ok(interrupt.exit_code().unwrap_or(exit_code(status)))
}

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--net", "--pid", "--mount", "--fork", "--kill-child"]);
    command.args(["--mount-proc", "--"]);
    command
}

fn inner(launcher: Command) -> Result<tokio::process::Command> {
    let program = std::env::current_exe().context("find this program")?;
    let mut command = tokio::process::Command::from(launcher);
    command
        .arg(program)
        .args(std::env::args_os().skip(1))
        .env(MARK, "1")
        .stdin(Stdio::piped())
        .kill_on_drop(true);
    Ok(command)
}

fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    ExitCode::from(code.unwrap_or(3))
}

/// A request to stop: SIGINT, SIGTERM, SIGHUP or, in the inner program, the end of the outer one.
pub struct Interrupt {
    /// The exit code, as shells give it: 128 and the signal's number.
    code: watch::Receiver<Option<u8>>,
    listener: JoinHandle<()>,
}

impl Interrupt {
    /// Installs the signal handlers.
    ///
    /// # Errors
    ///
    /// When they cannot be installed.
    pub fn listen() -> Result<Interrupt> {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let mut hangup = signal(SignalKind::hangup())?;
        let (sender, code) = watch::channel(None);
        if is_inside() {
            let sender = sender.clone();
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
                sender.send_replace(Some(130));
                std::thread::sleep(CLEANUP_TIMEOUT);
                std::process::exit(130);
            });
        }
        let listener = tokio::spawn(async move {
            sender.send_replace(Some(tokio::select! {
                _ = hangup.recv() => 129,
                _ = interrupt.recv() => 130,
                _ = terminate.recv() => 143,
            }));
        });
        Ok(Interrupt { code, listener })
    }

    /// Waits for the request.
    pub async fn received(&self) {
        let _ = self.code.clone().wait_for(Option::is_some).await;
    }

    /// The code to exit with, if there was a request.
    pub fn exit_code(&self) -> Option<ExitCode> {
        self.code.borrow().map(ExitCode::from)
    }
}

impl Drop for Interrupt {
    fn drop(&mut self) {
        self.listener.abort();
    }
}

/// Runs a command of the system and returns what it printed.
///
/// # Errors
///
/// With what it printed to standard error when it failed.
pub fn system(program: &str, arguments: &[&str]) -> Result<String> {
    Ok(hosts::programs::run(program, arguments, "")?)
}
