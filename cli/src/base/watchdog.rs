//! systemd's watchdog, which restarts a process that hangs.
//!
//! Only the process's own progress counts. A restart brings back no quorum, API server or container runtime.
//!
//! Without `WatchdogSec=`, the process sets the timeout itself: a unit outlasts a rollback to a release that sends no pings.

use std::sync::Mutex;
use std::time::Duration;
use std::{env, thread};

use seams::lock;
use tokio::runtime::Handle;

use super::notify;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// A pause of half the timeout then still ends in time.
const PINGS_PER_TIMEOUT: u32 = 6;

/// Returns whether its subject makes progress.
type Check = Box<dyn FnMut() -> bool + Send>;

static CHECKS: Mutex<Vec<(String, Check)>> = Mutex::new(Vec::new());

pub(crate) fn watch(name: &str, is_alive: impl FnMut() -> bool + Send + 'static) {
    lock(&CHECKS).push((name.into(), Box::new(is_alive)));
}

/// A check that a runtime has run a task since the last call.
pub(super) fn runs_tasks(runtime: Handle) -> impl FnMut() -> bool {
    let mut probe = runtime.spawn(async {});
    move || {
        let has_run = probe.is_finished();
        if has_run {
            probe = runtime.spawn(async {});
        }
        has_run
    }
}

/// Pings until the process ends, if systemd has started it.
pub(super) fn start() -> std::io::Result<()> {
    let number = |name: &str| env::var(name).ok()?.parse().ok();
    let Some(timeout) = timeout(number, std::process::id().into()).filter(|_| notify::is_service())
    else {
        return Ok(());
    };
    let ping = move || loop {
        // A start may replay a long log or a restore, and a stop has its own deadline.
        match notify::is_serving().then(first_stalled).flatten() {
            Some(part) => tracing::warn!(
                part,
                ?timeout,
                "no progress; systemd restarts the process if that lasts"
            ),
            None => notify::alive(timeout),
        }
        thread::sleep(timeout / PINGS_PER_TIMEOUT);
    };
    thread::Builder::new()
        .name("watchdog".into())
        .spawn(ping)
        .map(drop)
}

fn first_stalled() -> Option<String> {
    lock(&CHECKS)
        .iter_mut()
        .find_map(|(name, is_alive)| (!is_alive()).then(|| name.clone()))
}

/// `variable` reads a number from the environment, which may be that of a parent process.
fn timeout(variable: impl Fn(&str) -> Option<u64>, pid: u64) -> Option<Duration> {
    match variable("WATCHDOG_USEC").filter(|micros| *micros > 0) {
        Some(micros) => variable("WATCHDOG_PID")
            .is_none_or(|it| it == pid)
            .then(|| Duration::from_micros(micros)),
        None => (variable("SYSTEMD_EXEC_PID") == Some(pid)).then_some(DEFAULT_TIMEOUT),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_main_process_of_a_unit_has_a_timeout() {
        let seconds = |set: &[(&str, u64)]| {
            timeout(|name| Some(set.iter().find(|it| it.0 == name)?.1), 7).map(|it| it.as_secs())
        };
        let configured = ("WATCHDOG_USEC", 9_000_000);
        assert_eq!(seconds(&[("SYSTEMD_EXEC_PID", 7)]), Some(60));
        assert_eq!(seconds(&[("SYSTEMD_EXEC_PID", 7), configured]), Some(9));
        assert_eq!(seconds(&[("SYSTEMD_EXEC_PID", 8)]), None);
        assert_eq!(seconds(&[("WATCHDOG_PID", 8), configured]), None);
    }

    #[test]
    fn a_runtime_that_runs_nothing_has_stalled() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let mut is_alive = runs_tasks(runtime.handle().clone());
        assert!(!is_alive());
        runtime.block_on(tokio::task::yield_now());
        assert!(is_alive());
        assert!(!is_alive());
    }
}
