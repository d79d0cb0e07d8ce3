//! What commands and roles run on and under, what the machine tells them, and the signals that end them.

use std::ffi::OsStr;
use std::future::Future;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, timeout};

use crate::base::exit::Said;
use crate::base::output::chain;
use crate::base::telemetry::{self, Host, Telemetry};
use crate::base::{runtimes, watchdog};

/// The outside world of a role. Under `trireme dev`, its network has the cluster's partitions and delays.
pub(crate) async fn seams() -> Result<seams::Seams> {
    let seams = local::network::seams().await;
    seams.context("cannot join the network of the local cluster")
}

/// The variables of this process, as far as they are text.
pub(crate) fn environment() -> Vec<(String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// What this machine is called.
pub(crate) fn host_name() -> Result<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    let name = name.context("cannot read the host name: pass --name")?;
    Ok(name.trim().to_string())
}

/// What a shell runs this program by: its name, if that leads here, or else its path.
pub(crate) fn program() -> String {
    let own = std::env::current_exe().unwrap_or_default();
    let path = std::env::var_os("PATH").unwrap_or_default();
    called(&own, &path)
}

fn called(own: &Path, path: &OsStr) -> String {
    const NAME: &str = "trireme";
    let mut there = std::env::split_paths(path).map(|dir| dir.join(NAME));
    let first = there.find(|file| file.is_file());
    match first.and_then(|file| file.canonicalize().ok()) {
        Some(first) if first == own => NAME.into(),
        _ => own.display().to_string(),
    }
}

/// Runs a command that asks and ends. It logs warnings only: its output is its answer.
pub(crate) fn command(work: impl Future<Output = Result<()>>) -> Result<()> {
    runtimes::for_command()?.block_on(async {
        let logs = Telemetry::init(&telemetry::Settings::for_commands(), Host::default())?;
        let done = work.await;
        logs.shutdown().await;
        done
    })
}

/// What may still run when the process ends is given this long.
pub(crate) const LAST_TASKS: Duration = Duration::from_secs(1);

/// Runs a role until it ends. Why it failed is logged, unless that was [`Said`] already.
pub(crate) fn serving(
    runtime: Runtime,
    settings: &telemetry::Settings,
    role: impl Future<Output = Result<()>>,
) -> Result<()> {
    watchdog::start().context("cannot start the watchdog")?;
    let done = runtime.block_on(async {
        let host = Host {
            name: host_name().unwrap_or_default(),
            environment: environment(),
        };
        let telemetry = Telemetry::init(settings, host)?;
        let done = role.await.map_err(|error| {
            if !error.is::<Said>() {
                // The reason is the last line.
                telemetry.report_repeats();
                tracing::error!("{}", chain(&error));
            }
            Said::mark(error)
        });
        telemetry.shutdown().await;
        done
    });
    runtime.shutdown_timeout(LAST_TASKS);
    done
}

/// Signals that follow each other sooner are one wish.
const ECHO: Duration = Duration::from_secs(1);

static SIGNALLED: AtomicBool = AtomicBool::new(false);

/// The signals by which a user or a service manager ends a process.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub(crate) fn new() -> Result<Signals> {
        let listen = |kind| signal(kind).context("cannot install signal handlers");
        Ok(Signals {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next one; yields its name.
    pub(crate) async fn next(&mut self) -> &'static str {
        let name = tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        };
        SIGNALLED.store(true, Ordering::Relaxed);
        name
    }

    /// Whether this process has received one.
    pub(crate) fn any_received() -> bool {
        SIGNALLED.load(Ordering::Relaxed)
    }

    /// Lets what is under way end within a bound, or until somebody insists. [`Duration::MAX`] is for work that has
    /// bounds of its own.
    pub(crate) async fn drain(&mut self, bound: Duration, work: impl Future) {
        tokio::select! {
            drained = timeout(bound, work) => {
                if drained.is_err() {
                    tracing::warn!(?bound, "the graceful shutdown timed out with requests in flight");
                }
            }
            signal = self.insisted() => tracing::warn!(signal, "stopping immediately"),
        }
    }

    /// Waits for the next one that is meant as a second: some senders (`timeout`, `make`) signal
    /// a process and then its whole group, which is one wish in two signals.
    pub(crate) async fn insisted(&mut self) -> &'static str {
        let first = Instant::now();
        loop {
            let signal = self.next().await;
            if first.elapsed() >= ECHO {
                return signal;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_off_the_path_is_called_by_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        let own = dir.join("trireme");
        std::fs::write(&own, "").unwrap();
        assert_eq!(called(&own, OsStr::new("/none")), own.display().to_string());
        assert_eq!(called(&own, dir.as_os_str()), "trireme");
        // Another one of that name is not this one.
        assert_eq!(
            called(Path::new("/x/trireme"), dir.as_os_str()),
            "/x/trireme"
        );
    }
}
