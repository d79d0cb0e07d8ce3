//! The executable of this machine, and the systemd services that run it.

use std::path::{Path, PathBuf};

use deploy::master::{CONFIG_FILE, WITNESS_FILE};
use serde::{Deserialize, Serialize};

use crate::host::systemctl;
use crate::{Error, Kind, Package, Result};

/// The role that a service runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// A master.
    Server,
    /// A witness or another member without an API server.
    Store,
    /// A node agent.
    Node,
}

/// A running service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// See [`Role`].
    pub role: Role,
    /// Its settings.
    pub config: PathBuf,
}

/// The executable that an upgrade replaces, and the services that it restarts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Installation {
    pub(crate) program: PathBuf,
    /// The service that took the order.
    pub(crate) owner: Service,
    /// The node on a member's machine.
    pub(crate) node: Option<Service>,
}

/// The output of `systemctl show`.
pub(crate) struct Unit(String);

impl Role {
    pub(crate) fn unit(self) -> &'static str {
        match self {
            Role::Server => "trireme-server.service",
            Role::Store => "trireme-store.service",
            Role::Node => "trireme-node.service",
        }
    }
}

impl Installation {
    /// That of this process. `None` for a node on a member's machine, running or not: the API can redirect a node to
    /// another server, so its orders must never reach a member's executable.
    pub(crate) async fn detect(role: Role) -> Result<Option<Installation>> {
        let unmanaged = || Error::NotAService(role.unit().into());
        if !Path::new("/run/systemd/system").is_dir() {
            return Err(unmanaged());
        }
        let unit = Unit::show(role).await?;
        let own = unit
            .command()
            .filter(|_| unit.get("MainPID") == std::process::id().to_string());
        let (program, config) = own.ok_or_else(unmanaged)?;
        let mut node = None;
        if role != Role::Node {
            let unit = Unit::show(Role::Node).await?;
            let shared = unit
                .command()
                .filter(|(other, _)| *other == program && unit.is_started());
            node = shared.map(|(_, config)| Service {
                role: Role::Node,
                config,
            });
        } else if has_member(&config).await? {
            return Ok(None);
        }
        Ok(Some(Installation {
            program,
            owner: Service { role, config },
            node,
        }))
    }

    /// Rejects a package that would not run, or would make the package manager's database wrong.
    pub(crate) async fn accept(&self, package: &Package) -> Result<()> {
        if package.architecture != std::env::consts::ARCH {
            return Err(Error::Architecture);
        }
        let program = self.program.clone();
        match Kind::of_installed(&program).await? {
            installed if installed == package.kind => Ok(()),
            Kind::Deb => Err(Error::NeedsDeb(program)),
            Kind::Rpm => Err(Error::NeedsRpm(program)),
            Kind::Tarball => Err(Error::NeedsTarball(program)),
        }
    }

    /// In the order of their restarts.
    pub(crate) fn services(&self) -> impl Iterator<Item = &Service> {
        [&self.owner].into_iter().chain(&self.node)
    }
}

async fn has_member(node_config: &Path) -> Result<bool> {
    let may_exist = |path: PathBuf| path.try_exists().unwrap_or(true);
    for (role, file) in [(Role::Server, CONFIG_FILE), (Role::Store, WITNESS_FILE)] {
        let unit = Unit::show(role).await?;
        if unit.is_started()
            || unit.get("UnitFileState") == "enabled"
            || unit.command().is_some_and(|(_, config)| may_exist(config))
            || may_exist(node_config.with_file_name(file))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Unit {
    pub(crate) async fn show(role: Role) -> Result<Unit> {
        let properties =
            "--property=ActiveState,ExecMainStatus,ExecStart,Job,MainPID,NRestarts,UnitFileState";
        systemctl(&["show", properties, role.unit()])
            .await
            .map(Unit)
    }

    pub(crate) fn get(&self, property: &str) -> &str {
        let value = self
            .0
            .lines()
            .find_map(|line| line.strip_prefix(property)?.strip_prefix('='));
        value.unwrap_or_default()
    }

    fn is_started(&self) -> bool {
        !matches!(self.get("ActiveState"), "inactive" | "failed")
    }

    /// Its executable and its settings. `None` for a wrapper such as `taskset`, which must not be replaced.
    pub(crate) fn command(&self) -> Option<(PathBuf, PathBuf)> {
        let mut words = self
            .get("ExecStart")
            .split_once("argv[]=")?
            .1
            .split([' ', '=']);
        let program = Path::new(words.next()?).canonicalize().ok()?;
        words
            .next()
            .filter(|role| ["server", "store", "node"].contains(role))?;
        let config = words.skip_while(|word| *word != "--config").nth(1)?;
        Some((program, config.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrapper_is_not_the_executable() {
        let config = |arguments: &str| {
            let unit = Unit(format!(
                "Job=\nExecStart={{ path=/bin/sh ; argv[]=/bin/sh {arguments} ; pid=1 }}\n"
            ));
            unit.command().map(|(_, config)| config)
        };
        assert_eq!(config("node --config /a.yaml"), Some("/a.yaml".into()));
        assert_eq!(
            config("server --name m1 --config=/a.yaml"),
            Some("/a.yaml".into())
        );
        assert_eq!(config("-c trireme node --config /a.yaml"), None);
        assert_eq!(config("node"), None);
    }
}
