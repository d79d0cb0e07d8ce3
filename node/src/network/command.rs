//! Runs `nft` and `iptables`, with a deadline and without a shell.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

/// Loading 10 000 Services takes seconds; this only ends a hung process.
const DEADLINE: Duration = Duration::from_secs(120);

/// `nft` quotes every rejected command, which can be megabytes.
const MAX_ERROR_CHARS: usize = 1000;

/// The standard output of a program that succeeded. A missing program is `NotFound`.
pub(super) async fn run(program: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    let named = |error: io::Error| io::Error::new(error.kind(), format!("{program}: {error}"));
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(named)?;
    let stdin = child.stdin.take();
    let write = async move {
        match stdin {
            Some(mut stdin) => stdin.write_all(input.as_bytes()).await,
            None => Ok(()),
        }
    };
    let both = async { tokio::join!(write, child.wait_with_output()) };
    let (written, output) = timeout(DEADLINE, both).await.map_err(|e| named(e.into()))?;
    let output = output.map_err(named)?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        let text: String = text.trim().chars().take(MAX_ERROR_CHARS).collect();
        let message = format!("{program}: {}: {text}", output.status);
        return Err(io::Error::other(message));
    }
    written.map_err(named)?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
