//! Commands in the namespaces of a host.

use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);

/// The command without input, and with `PATH` as its only variable.
pub(super) fn isolated(mut command: Command) -> Command {
    command.stdin(Stdio::null()).env_clear();
    command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command
}

/// Runs a command to its end, whatever its exit code.
pub(super) async fn run(command: Command, words: &[&str]) -> Result<Output> {
    let mut command = tokio::process::Command::from(command);
    let running = command.args(words).kill_on_drop(true).output();
    Ok(tokio::time::timeout(COMMAND_TIMEOUT, running).await??)
}

/// Runs a command that must succeed. The error holds its standard error.
pub(super) async fn output(command: Command, words: &[&str]) -> Result<String> {
    let output = run(command, words).await?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{}: {}",
        output.status,
        error.trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
