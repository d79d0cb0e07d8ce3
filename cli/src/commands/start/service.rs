//! One systemd service of this machine: enabling it, and telling a slow start from a failed one.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use deploy::systemd::Unit;

use crate::commands::systemctl;

/// A service that exits this often while the command waits is in a crash loop.
const MAX_RESTARTS: u32 = 5;

const PROPERTIES: &str =
    "--property=ActiveState,Job,NRestarts,ExecMainStatus,ExecStart,UnitFileState,NeedDaemonReload";

pub(super) struct Service {
    pub(super) name: String,
    pub(super) config: PathBuf,
    pub(super) unit_file: PathBuf,
    /// The lowest restart count that was seen; a start by hand resets it.
    restarts: u32,
}

#[derive(Debug, PartialEq)]
pub(super) enum State {
    Starting,
    /// It has told systemd that it is ready.
    Active,
    Failed(String),
}

impl Service {
    pub(super) fn new(unit: Unit, dir: &Path) -> Service {
        let name = format!("trireme-{}.service", unit.role());
        Service {
            config: dir.join(format!("{}.yaml", unit.role())),
            unit_file: dir.join(&name),
            restarts: u32::MAX,
            name,
        }
    }

    /// Returns whether it was not enabled yet.
    pub(super) async fn enable(&self) -> Result<bool> {
        let shown = self.show().await?;
        let is_ours = property(&shown, "ExecStart")
            .contains(&format!(" --config {} ", self.config.display()));
        let is_active = property(&shown, "ActiveState") == "active";
        ensure!(
            is_ours || !is_active,
            "{} is running with other settings than {}: stop and disable it first",
            self.name,
            self.config.display()
        );
        let is_enabled = is_ours && property(&shown, "UnitFileState") == "enabled";
        if !is_enabled {
            systemctl::run(&["enable", &self.unit_file.to_string_lossy()]).await?;
        } else if property(&shown, "NeedDaemonReload") == "yes" {
            systemctl::run(&["daemon-reload"]).await?;
        }
        Ok(!is_enabled)
    }

    /// Queues its start. One that runs is restarted only if it `is_changed`. Returns whether a new process starts.
    pub(super) async fn start(&self, is_changed: bool) -> Result<bool> {
        let is_active = property(&self.show().await?, "ActiveState") == "active";
        let verb = if is_changed { "restart" } else { "start" };
        systemctl::run(&[verb, "--no-block", &self.name]).await?;
        Ok(is_changed || !is_active)
    }

    pub(super) async fn state(&mut self) -> Result<State> {
        let shown = self.show().await?;
        Ok(self.state_of(&shown))
    }

    fn state_of(&mut self, shown: &str) -> State {
        let restarts: u32 = property(shown, "NRestarts").parse().unwrap_or(0);
        self.restarts = self.restarts.min(restarts);
        match property(shown, "ActiveState") {
            _ if restarts - self.restarts >= MAX_RESTARTS => State::Failed("keeps exiting".into()),
            _ if !matches!(property(shown, "Job"), "" | "0") => State::Starting,
            "active" => State::Active,
            "inactive" => State::Failed("was stopped".into()),
            "failed" => State::Failed(format!(
                "exited with code {}",
                property(shown, "ExecMainStatus")
            )),
            _ => State::Starting,
        }
    }

    async fn show(&self) -> Result<String> {
        systemctl::run(&["show", PROPERTIES, &self.name]).await
    }
}

fn property<'a>(shown: &'a str, name: &str) -> &'a str {
    let mut lines = shown.lines();
    lines
        .find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_since_the_start_count() {
        let mut service = Service::new(Unit::Master, Path::new("/etc/trireme"));
        let mut state = |active, job, restarts| {
            service.state_of(&format!(
                "ActiveState={active}\nJob={job}\nNRestarts={restarts}\nExecMainStatus=2\n"
            ))
        };
        assert_eq!(state("failed", "7", 40), State::Starting);
        assert_eq!(state("activating", "", 0), State::Starting);
        assert_eq!(state("active", "", 1), State::Active);
        assert_eq!(
            state("failed", "", 1),
            State::Failed("exited with code 2".into())
        );
        assert_eq!(
            state("activating", "8", 5),
            State::Failed("keeps exiting".into())
        );
    }
}
