//! Runs systemd's programs.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::process::Command;
use tokio::time::timeout;

/// Longer than the units' `TimeoutStopSec`.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The usual length of a log in an error message.
const TAIL_LINES: usize = 12;

/// Whether systemd manages this machine.
pub(crate) fn is_booted() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Runs `systemctl` and returns its output.
pub(crate) async fn run(arguments: &[&str]) -> Result<String> {
    output("systemctl", arguments).await
}

/// The last lines that a unit's processes have logged.
pub(crate) async fn last_lines(unit: &str) -> Result<String> {
    let arguments = [
        "--unit",
        unit,
        "--boot",
        "--lines=40",
        "--output=cat",
        "--quiet",
    ];
    Ok(tail(&output("journalctl", &arguments).await?))
}

/// Reaches back to the last error, since a unit that keeps exiting may be starting again.
fn tail(log: &str) -> String {
    let lines = Vec::from_iter(log.lines());
    let usual = lines.len().saturating_sub(TAIL_LINES);
    let error = lines.iter().rposition(|line| line.contains(" ERROR "));
    lines[error.unwrap_or(usual).min(usual)..].join("\n")
}

async fn output(program: &str, arguments: &[&str]) -> Result<String> {
    let failed = || format!("`{program} {}` failed", arguments.join(" "));
    let output = Command::new(program)
        .args(arguments)
        .kill_on_drop(true)
        .output();
    let output = timeout(TIMEOUT, output)
        .await
        .with_context(failed)?
        .with_context(failed)?;
    if !output.status.success() {
        bail!(
            "{}: {}",
            failed(),
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_includes_the_last_error() {
        let (start, error) = ("1  INFO starting\n".repeat(20), "2 ERROR cannot listen\n");
        let attempt = format!("{start}{error}");
        assert_eq!(tail(&start).lines().count(), TAIL_LINES);
        assert_eq!(tail(&attempt).lines().count(), TAIL_LINES);
        assert_eq!(
            tail(&(attempt.repeat(2) + &start)),
            format!("{error}{}", start.trim_end())
        );
    }
}
