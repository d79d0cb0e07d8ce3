//! Runs systemd's programs.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::process::Command;
use tokio::time::timeout;

/// Longer than the units' `TimeoutStopSec`.
const TIMEOUT: Duration = Duration::from_secs(60);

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
        "--lines=12",
        "--output=cat",
        "--quiet",
    ];
    output("journalctl", &arguments).await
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
