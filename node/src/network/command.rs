//! Runs `iptables`, with a deadline and without a shell.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

/// This only ends a hung process.
const DEADLINE: Duration = Duration::from_secs(120);

/// Errors end up in logs and events.
const MAX_ERROR_CHARS: usize = 1000;

/// The standard output of a program that succeeded. A missing program is `NotFound`.
pub(super) async fn run(program: &str, arguments: &[&str]) -> io::Result<String> {
    let named = |error: io::Error| io::Error::new(error.kind(), format!("{program}: {error}"));
    let child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(named)?;
    let output = timeout(DEADLINE, child.wait_with_output()).await;
    let output = output.map_err(|e| named(e.into()))?.map_err(named)?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        let text: String = text.trim().chars().take(MAX_ERROR_CHARS).collect();
        let message = format!("{program}: {}: {text}", output.status);
        return Err(io::Error::other(message));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
