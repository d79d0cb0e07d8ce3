//! `trireme dev --detach`: starts the supervisor in the background, and relays its output until it is ready.

use std::io;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use local::daemon::Daemon;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::time::sleep;

use crate::base::exit::Said;
use crate::base::output::{complain, say};
use crate::base::run::Signals;

/// The line that scripts wait for.
pub(super) const READY: &str = "ready";

/// Enough to import gigabytes of images on a slow machine.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs this command line again as a daemon. If it fails, the cluster is not left running.
pub(super) async fn run(timeout: Option<Duration>) -> Result<()> {
    let timeout = timeout.unwrap_or(DEFAULT_TIMEOUT);
    let mut signals = Signals::new()?;
    let arguments = std::env::args_os().skip(1).chain(["--background".into()]);
    let (mut daemon, stdout, stderr) =
        Daemon::spawn(arguments).context("cannot start the supervisor")?;
    // Both pipes close when the supervisor exits, or switches to its log after `ready`.
    let output = async { tokio::try_join!(relay(stdout, say), relay(stderr, complain)) };
    let error = tokio::select! {
        output = output => match output {
            Ok((true, _)) => return Ok(()),
            Ok(_) => return Err(exit_error(&mut daemon).await),
            Err(error) => anyhow!(error).context("cannot read the supervisor's output"),
        },
        () = sleep(timeout) => anyhow!("the cluster was not ready after {timeout:?} (--timeout), and was stopped"),
        signal = signals.next() => anyhow!("{signal}: the cluster was stopped before it was ready"),
    };
    daemon.stop().await.context("cannot stop the supervisor")?;
    Err(error)
}

/// Prints every line, and returns whether one of them was [`READY`].
async fn relay(pipe: impl AsyncRead + Unpin, print: fn(&str)) -> io::Result<bool> {
    let (mut lines, mut is_ready) = (BufReader::new(pipe).lines(), false);
    while let Some(line) = lines.next_line().await? {
        print(&line);
        is_ready |= line == READY;
    }
    Ok(is_ready)
}

async fn exit_error(daemon: &mut Daemon) -> anyhow::Error {
    let status = match daemon.stop().await {
        Ok(status) => status,
        Err(error) => return error.into(),
    };
    match status.code().and_then(|code| u8::try_from(code).ok()) {
        // The supervisor has printed its error.
        Some(code @ 1..) => Said::with_code(code).into(),
        _ => anyhow!("the supervisor ended before the cluster was ready ({status})"),
    }
}
