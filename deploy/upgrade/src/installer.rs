//! Installs a package, or rolls back, without help from the cluster.
//!
//! It is a copy of the previous program, in a unit that is outside the master's sandbox and starts again after a
//! reboot. Only the executable is tried, so a rollback is one rename, and dpkg sees only a release that became ready.

use std::fs::{File, TryLockError};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use seams::{Backoff, error_chain};
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::error::failed;
use crate::host::{self, OWN_PROGRAM, systemctl};
use crate::installation::{Installation, Unit};
use crate::journal::{Journal, Step};
use crate::workspace::ROOT;
use crate::{Error, Kind, Order, Result, Service, State, Workspace, running_file};

pub(crate) const UNIT: &str = "trireme-upgrade.service";
/// Exists if the order was taken since the last boot. In a container, the sandbox sees another boot ID than the installer.
const BOOT_MARKER: &str = "/run/trireme-upgrade.ordered";
/// Held by the installer while it runs, by `trireme reset`, and briefly by the agent.
const LOCK_FILE: &str = "/run/trireme-upgrade.lock";
/// Covers an installation and its rollback at the default ready timeout.
const LOCK_TIMEOUT: Duration = Duration::from_secs(600);
/// Covers two restarts of the unit by systemd.
const START_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// One process must be ready at both ends of this time. It exposes early crashes, and lets clients return.
const MIN_READY: Duration = Duration::from_secs(10);
/// A service that exits this often is in a crash loop.
const MAX_RESTARTS: u32 = 3;
/// The new program may be what takes the machine down.
const MAX_ATTEMPTS: u32 = 3;
/// Another program may hold the package manager's lock.
const COMPLETE_TIMEOUT: Duration = Duration::from_secs(300);

/// Checks one process of a service from outside.
pub trait Probe: Default {
    /// Why it is not ready; `None` if it is.
    fn problem(&mut self, service: &Service) -> impl Future<Output = Option<String>>;
}

/// Runs the journal's installation to its end. After an error systemd starts it again.
pub async fn install<P: Probe>() -> Result<()> {
    let _lock = lock().await?;
    let Some(mut journal) = Journal::read().await? else {
        return Ok(());
    };
    loop {
        journal.step = match journal.step.clone() {
            Step::Try if is_outdated(&journal).await => return Journal::remove().await,
            Step::Try => match try_program::<P>(&mut journal).await {
                Ok(()) => Step::Complete,
                Err(error) => Step::RollBack(error_chain(&error)),
            },
            Step::Complete => Step::Ended(complete(&journal).await),
            Step::RollBack(why) => Step::Ended(roll_back::<P>(&journal, &why).await?),
            Step::Ended(_) => return Ok(()),
        };
        match (journal.write().await, &journal.step) {
            // A full disk must not prevent it.
            (_, Step::RollBack(reason)) => tracing::warn!(reason, "rolling back"),
            (written, _) => written?,
        }
    }
}

/// Waits for [`LOCK_FILE`], which stays locked until the result is dropped.
pub(crate) async fn lock() -> Result<File> {
    let began = Instant::now();
    while began.elapsed() < LOCK_TIMEOUT {
        if let Some(file) = try_lock()? {
            return Ok(file);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Error::Busy)
}

/// `None` if another process holds [`LOCK_FILE`].
fn try_lock() -> Result<Option<File>> {
    let path = Path::new(LOCK_FILE);
    let file = File::options()
        .create(true)
        .append(true)
        .mode(deploy::files::SECRET)
        .open(path);
    let file = file.map_err(failed("open", path))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(failed("lock", path)(error)),
    }
}

/// Does the slow work ahead of [`begin`].
pub(crate) async fn keep_previous(workspace: &Workspace) -> Result<()> {
    host::copy_program(Path::new(OWN_PROGRAM), &workspace.previous()).await
}

/// Hands an order to the installer.
pub(crate) async fn begin(order: &Order, installation: Installation) -> Result<()> {
    let (file, previous) = (
        unit_file(&installation),
        Workspace::of(order.rollout).previous(),
    );
    let text = include_str!("../../systemd/trireme-upgrade.service");
    let text = text.replace(&format!("{ROOT}/previous"), &previous.to_string_lossy());
    host::write(&file, text.as_bytes()).await?;
    deploy::systemd::label_unit(&file);
    systemctl(&["enable", "--force", &file.to_string_lossy()]).await?;
    // The links must be on disk before the executable changes.
    let links = [
        "/etc/systemd/system",
        "/etc/systemd/system/multi-user.target.wants",
    ];
    host::run(Command::new("sync").args(links)).await?;
    host::write(Path::new(BOOT_MARKER), b"").await?;
    Journal::new(order.clone(), installation).write().await?;
    // `ensure_running` repeats it, and reports a failure.
    _ = start().await;
    Ok(())
}

async fn start() -> Result<()> {
    systemctl(&["start", "--no-block", UNIT]).await.map(drop)
}

/// The agent repeats this while the journal is open. Returns the failure to report once no installer has run for
/// [`START_TIMEOUT`].
pub(crate) async fn ensure_running(absent_since: &mut Option<Instant>) -> Result<Option<State>> {
    let started = start().await;
    // On a busy machine it may run for a while before it takes the lock.
    if systemctl(&["is-active", UNIT]).await.is_ok() && !has_restarted().await {
        *absent_since = None;
        return Ok(None);
    }
    // The lock also keeps an installer that starts late from reading the journal.
    let Ok(Some(_lock)) = try_lock() else {
        *absent_since = None;
        return Ok(None);
    };
    if absent_since.get_or_insert_with(Instant::now).elapsed() < START_TIMEOUT {
        return Ok(None);
    }
    let Some(journal) = Journal::read().await?.filter(Journal::is_open) else {
        return Ok(None);
    };
    let outcome = if journal.attempts == 0 {
        // Otherwise the machine could restart out of turn, after the rollout has stopped.
        Journal::remove().await?;
        "nothing was changed"
    } else {
        "the installation is unfinished"
    };
    let cause = match started {
        Ok(()) => log_tail().await,
        Err(error) => Err(error),
    };
    let cause = cause.unwrap_or_else(|error| error.to_string());
    tracing::warn!(cause, "cannot start the installer");
    Ok(Some(State::Failed(format!(
        "the installer does not start, and {outcome}: {cause:.800}"
    ))))
}

async fn has_restarted() -> bool {
    let restarts = systemctl(&["show", "--property=NRestarts", "--value", UNIT]).await;
    restarts.is_ok_and(|count| count.trim() != "0")
}

/// The end of the unit's log, on one line. A failed start and its retry write five lines.
async fn log_tail() -> Result<String> {
    let arguments = ["--unit", UNIT, "--lines=5", "--output=cat"];
    let log = host::run(Command::new("journalctl").args(arguments)).await?;
    Ok(Vec::from_iter(log.lines()).join(" | "))
}

pub(crate) async fn remove_unit(file: &Path) -> Result<()> {
    if file.exists() {
        if systemctl(&["is-enabled", UNIT]).await.is_ok() {
            systemctl(&["stop", UNIT]).await?;
            systemctl(&["disable", UNIT]).await?;
        }
        tokio::fs::remove_file(file)
            .await
            .map_err(failed("remove", file))?;
    }
    Ok(())
}

/// Beside the other units: the sandbox allows it, and /var may not be mounted when systemd loads units.
pub(crate) fn unit_file(installation: &Installation) -> PathBuf {
    installation.owner.config.with_file_name(UNIT)
}

/// Whether the machine rebooted before anything changed. It may have lost its turn since, so it needs a new order.
async fn is_outdated(journal: &Journal) -> bool {
    let (program, package) = (&journal.installation.program, &journal.order.package);
    !Path::new(BOOT_MARKER).exists() && !has_checksum(program, &package.program_sha256).await
}

async fn try_program<P: Probe>(journal: &mut Journal) -> Result<()> {
    if journal.attempts >= MAX_ATTEMPTS {
        return Err(Error::Interrupted(journal.attempts));
    }
    journal.attempts += 1;
    journal.write().await?;
    let Order {
        rollout, package, ..
    } = &journal.order;
    let (program, sha256) = (&journal.installation.program, &package.program_sha256);
    if !has_checksum(program, sha256).await {
        host::copy_program(&package.kind.program(&Workspace::of(*rollout)), program).await?;
    }
    for service in journal.installation.services() {
        restart(service, sha256).await?;
        wait_until_ready::<P>(service, &journal.order, MIN_READY).await?;
    }
    Ok(())
}

async fn complete(journal: &Journal) -> State {
    let install = install_package(journal);
    match journal.order.package.kind {
        Kind::Deb | Kind::Rpm => running_file::keep(&journal.installation.program, install).await,
        // tar skips the executable.
        Kind::Tarball => install.await,
    }
}

async fn install_package(journal: &Journal) -> State {
    let (began, workspace) = (Instant::now(), Workspace::of(journal.order.rollout));
    let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
    let (kind, program) = (journal.order.package.kind, &journal.installation.program);
    while let Err(error) = kind.install(&workspace, program).await {
        if began.elapsed() > COMPLETE_TIMEOUT {
            return State::Failed(format!(
                "it runs the new release, but its package is not installed: {error}"
            ));
        }
        tracing::warn!(%error, "cannot install the package; retrying");
        sleep(backoff.next_exact()).await;
    }
    State::Upgraded
}

/// Puts the previous executable back, and returns its checksum.
pub(crate) async fn restore_previous(journal: &Journal) -> Result<String> {
    let (previous, installation) = (
        Workspace::of(journal.order.rollout).previous(),
        &journal.installation,
    );
    let sha256 = host::sha256(&previous).await?;
    if !has_checksum(&installation.program, &sha256).await {
        host::copy_program(&previous, &installation.program).await?;
    }
    Ok(sha256)
}

async fn roll_back<P: Probe>(journal: &Journal, why: &str) -> Result<State> {
    let sha256 = restore_previous(journal).await?;
    let mut text = format!("rolled back: {why}");
    for service in journal.installation.services() {
        restart(service, &sha256).await?;
        if let Err(error) = wait_until_ready::<P>(service, &journal.order, Duration::ZERO).await {
            text += &format!("; with the previous release, {error}");
        }
    }
    Ok(State::Failed(text))
}

async fn has_checksum(path: &Path, sha256: &str) -> bool {
    host::sha256(path).await.is_ok_and(|found| found == sha256)
}

/// Queues a restart, unless the service already runs the program with this checksum.
async fn restart(service: &Service, sha256: &str) -> Result<()> {
    let running = format!(
        "/proc/{}/exe",
        Unit::show(service.role).await?.get("MainPID")
    );
    if !has_checksum(Path::new(&running), sha256).await {
        // A unit with a start limit would refuse after a crash loop.
        _ = systemctl(&["reset-failed", service.role.unit()]).await;
        systemctl(&["restart", "--no-block", service.role.unit()]).await?;
    }
    Ok(())
}

async fn wait_until_ready<P: Probe>(
    service: &Service,
    order: &Order,
    min_ready: Duration,
) -> Result<()> {
    let (began, seconds) = (Instant::now(), order.ready_timeout_seconds);
    let (mut process, mut probe, mut first_ready) = (String::new(), P::default(), None);
    let mut least_restarts = u32::MAX;
    let reason = loop {
        let unit = Unit::show(service.role).await?;
        if unit.get("MainPID") != process {
            (process, probe, first_ready) = (unit.get("MainPID").into(), P::default(), None);
        }
        let restarts = unit.get("NRestarts").parse().unwrap_or(0);
        least_restarts = least_restarts.min(restarts);
        let problem = match (unit.get("ActiveState"), unit.get("Job")) {
            _ if restarts - least_restarts >= MAX_RESTARTS => break "keeps exiting".into(),
            ("failed", "" | "0") => {
                break format!("exited with code {}", unit.get("ExecMainStatus"));
            }
            ("active", "" | "0") => {
                let probed = timeout(PROBE_TIMEOUT, probe.problem(service)).await;
                probed.unwrap_or_else(|_| Some("it does not respond".into()))
            }
            (state, _) => Some(format!("it is {state}")),
        };
        match problem {
            None if first_ready.get_or_insert_with(Instant::now).elapsed() >= min_ready => {
                return Ok(());
            }
            Some(problem) if began.elapsed().as_secs() >= u64::from(seconds) => {
                break format!("was not ready after {seconds} s: {problem:.400}");
            }
            _ => sleep(POLL_INTERVAL).await,
        }
    };
    Err(Error::NotReady {
        unit: service.role.unit().into(),
        reason,
    })
}
