//! The last step of `init` and `join`: writes the node's files and the units, and with `--start` runs each [`service`]
//! and waits for its [`readiness`]. Repeating it changes nothing.

mod readiness;
mod service;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use apiserver_access::authentication::node_owner;
use deploy::master::RECEIPT_FILE;
use deploy::systemd::Unit;
use jiff::Timestamp;
use seams::{Backoff, RealRng};
use tokio::time::{Instant, sleep, timeout};

use crate::base::output::{chain, say};
use crate::base::progress::Progress;
use crate::base::run;
use crate::cli::SetupArguments;
use crate::commands::node_setup::NodeSetup;
use crate::commands::receipt::{self, Receipt};
use crate::commands::systemctl;
use readiness::{MasterProbe, NodeProbe, NodeState};
use service::{Service, State};

pub(crate) use readiness::check_readyz;

const POLL_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// Rejects `--start` where it cannot work, before the command changes anything.
pub(crate) fn check(flags: &SetupArguments) -> Result<()> {
    ensure!(
        !flags.start || systemctl::is_booted(),
        "--start needs systemd, which is not running: leave it out, and run the command that is printed then"
    );
    Ok(())
}

/// Installs and starts the services of a store member. `last_steps` runs unless the receipt is finished.
pub(super) async fn member(
    flags: &SetupArguments,
    dir: &Path,
    (kind, unit): (&str, Unit),
    node: Option<NodeSetup>,
    receipt: Receipt,
    last_steps: impl FnOnce(&Services) -> Result<()>,
) -> Result<()> {
    let services = Services::install(flags, dir, Some(unit), node, receipt.is_finished)?;
    if !receipt.is_finished {
        last_steps(&services)?;
        receipt.finish(&dir.join(RECEIPT_FILE))?;
    }
    services.finish(kind).await
}

/// The installed services of a machine.
pub(crate) struct Services {
    dir: PathBuf,
    /// The unit of a master or witness.
    member: Option<Unit>,
    node: Option<NodeSetup>,
    /// `None` without `--start`.
    start_timeout: Option<Duration>,
    is_repeated: bool,
    is_node_changed: bool,
}

impl Services {
    /// Writes the node's files and the units. A repeated command keeps the units, unless it changes the node.
    pub(crate) fn install(
        flags: &SetupArguments,
        dir: &Path,
        member: Option<Unit>,
        node: Option<NodeSetup>,
        is_repeated: bool,
    ) -> Result<Services> {
        let services = Services {
            is_node_changed: node.as_ref().map_or(Ok(false), NodeSetup::write)? || !is_repeated,
            start_timeout: flags.start.then_some(flags.start_timeout.0),
            dir: dir.into(),
            member,
            node,
            is_repeated,
        };
        for unit in services.units() {
            if !is_repeated
                || services.needs_restart(unit)
                || !services.service(unit).unit_file.exists()
            {
                write_unit(unit, dir)?;
            }
        }
        Ok(services)
    }

    /// Instructions to append to a sentence; none with `--start`.
    pub(crate) fn how_to_start(&self) -> String {
        match self.start_timeout {
            Some(_) => String::new(),
            None => format!(" Start it with:\n{}", commands(self.units(), &self.dir)),
        }
    }

    /// Starts the services if that is wanted, and reports the outcome for a machine of this `kind`.
    pub(crate) async fn finish(&self, kind: &str) -> Result<()> {
        let (has_started, node) = match self.start_timeout {
            Some(limit) => self.start(limit).await?,
            None => (false, None),
        };
        if node == Some(NodeState::LacksCni) {
            say(
                "This machine starts its services at every boot. Its Node is NotReady until you install a CNI plugin.",
            );
        } else if has_started {
            say("This machine is ready, and starts its services at every boot.");
        } else if self.is_repeated && self.is_node_changed {
            let start = commands(self.node.iter().map(NodeSetup::unit), &self.dir);
            say(&format!(
                "The node's settings have changed. Restart it if it is running, or start it with:\n{start}"
            ));
        } else if self.is_repeated {
            say(&receipt::unchanged(kind));
        }
        Ok(())
    }

    /// Returns whether a service had to be enabled or started, and the state of the machine's node.
    async fn start(&self, limit: Duration) -> Result<(bool, Option<NodeState>)> {
        let (began, mut is_changed, mut agent_started) = (Instant::now(), false, None);
        let is_late = || began.elapsed() >= limit;
        // All are started first, so that a machine that is merely slow still comes up.
        for unit in self.units() {
            let (service, now) = (self.service(unit), Timestamp::now());
            is_changed |= service.enable().await?;
            let is_new = service.start(self.needs_restart(unit)).await?;
            is_changed |= is_new;
            agent_started = (is_new && Some(unit) != self.member).then_some(now);
        }
        match self.member {
            Some(unit @ Unit::Master) => {
                let probe = MasterProbe::new(&self.dir).await?;
                wait(self.service(unit), is_late, async || probe.check().await).await?;
            }
            // A witness serves no clients. It notifies systemd once it has caught up with the leader.
            Some(unit) => wait(self.service(unit), is_late, async || Ok(())).await?,
            None => {}
        }
        let mut state = None;
        if let Some(node) = &self.node {
            let probe = NodeProbe::new(&self.dir, node, agent_started).await?;
            let service = self.service(node.unit());
            state = Some(wait(service, is_late, async || probe.check().await).await?);
        }
        Ok((is_changed, state))
    }

    fn units(&self) -> impl Iterator<Item = Unit> {
        self.member
            .into_iter()
            .chain(self.node.as_ref().map(NodeSetup::unit))
    }

    fn service(&self, unit: Unit) -> Service {
        Service::new(unit, &self.dir)
    }

    fn needs_restart(&self, unit: Unit) -> bool {
        self.is_node_changed && Some(unit) != self.member
    }
}

/// Writes a unit for this executable, and returns the commands that start its role.
pub(crate) fn write_unit(unit: Unit, dir: &Path) -> Result<String> {
    let own = std::env::current_exe().context("cannot find the path of the trireme executable")?;
    unit.write(&own, dir)
        .context("cannot write the systemd unit")?;
    Ok(commands([unit], dir))
}

/// The commands that start roles: in the foreground, or as services.
fn commands(units: impl IntoIterator<Item = Unit>, dir: &Path) -> String {
    let (mut foreground, mut files) = (String::new(), String::new());
    for unit in units {
        let (program, role, service) = (run::program(), unit.role(), Service::new(unit, dir));
        foreground += &format!("  {program} {role} --config {}\n", service.config.display());
        files += &format!(" {}", service.unit_file.display());
    }
    format!(
        "{foreground}or, now and whenever the machine boots, as a service:\n  systemctl enable --now{files}"
    )
}

/// Waits until the service is active and the probe passes. The error has the reason and the end of the log.
async fn wait<T>(
    mut service: Service,
    is_late: impl Fn() -> bool,
    probe: impl AsyncFn() -> Result<T>,
) -> Result<T> {
    let name = service.name.clone();
    let progress = Progress::start(&format!("starting {name}"));
    let mut backoff = Backoff::new(POLL_BACKOFF.0, POLL_BACKOFF.1);
    let failure = loop {
        let reason = match service.state().await? {
            State::Failed(failure) => break failure,
            State::Starting => "it is still starting".into(),
            State::Active => match timeout(PROBE_TIMEOUT, probe()).await {
                Ok(Ok(outcome)) => return Ok(outcome),
                Ok(Err(error)) => chain(&error),
                Err(_) => "the API does not respond".into(),
            },
        };
        // Another machine has registered first, which no wait changes.
        if reason.contains(node_owner::TAKEN) {
            break format!("is rejected: {reason}");
        }
        if is_late() {
            break format!("is not ready within --start-timeout: {reason}");
        }
        progress.step(&format!("waiting for {name}: {reason}"));
        sleep(backoff.next(&RealRng)).await;
    };
    let log = systemctl::last_lines(&name)
        .await
        .unwrap_or_else(|error| chain(&error));
    bail!(
        "{name} {failure}. Its log ends with:\n  {}\n\
         The machine is set up and the unit stays enabled: fix the cause, and repeat this command.",
        log.trim().replace('\n', "\n  ")
    )
}
