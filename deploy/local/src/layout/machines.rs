//! The nodes that the machine provider has created, beside those of the cluster's definition.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::{fs, io};

use deploy::files;
use deploy::pki::Pair;
use seams::lock;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Layout, Unit};
use crate::LocalError;

const FILE: &str = "machines.json";
const FORMAT: u32 = 1;
/// Above those of `--nodes` and `--hollow`, and within the subnet of the bridge.
const NUMBERS: RangeInclusive<u16> = 101..=132;

/// A node to create. Fields that do not apply are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Machine {
    /// The name of its Node.
    pub name: String,
    /// Its setting `region`.
    pub region: String,
    /// Its setting `zone`.
    pub zone: String,
    /// Its setting `node-labels`.
    pub labels: String,
    /// Its setting `register-with-taints`.
    pub taints: String,
}

/// By the number of the unit. All clones of a layout share them.
pub(super) type Machines = Arc<Mutex<BTreeMap<u16, Machine>>>;

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    machines: BTreeMap<u16, Machine>,
}

pub(super) fn read(dir: &Path) -> Result<Machines, LocalError> {
    let path = dir.join(FILE);
    let stored =
        fs::read(&path).and_then(|bytes| match serde_json::from_slice::<Stored>(&bytes)? {
            Stored {
                format: FORMAT,
                machines,
            } => Ok(machines),
            _ => Err(io::Error::other(
                "its format is unsupported: upgrade trireme",
            )),
        });
    match stored {
        Ok(machines) => Ok(Arc::new(Mutex::new(machines))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Machines::default()),
        Err(error) => Err(LocalError::io("read", &path)(error)),
    }
}

impl Layout {
    pub(super) fn machine_numbers(&self) -> Vec<u16> {
        lock(&self.machines).keys().copied().collect()
    }

    /// The machine behind a unit, if the provider created it.
    pub(crate) fn machine(&self, unit: Unit) -> Option<Machine> {
        let Unit::Node(number) = unit else {
            return None;
        };
        lock(&self.machines).get(&number).cloned()
    }

    /// The name of a unit's Node.
    pub(crate) fn node_name(&self, unit: Unit) -> String {
        self.machine(unit)
            .map_or_else(|| unit.to_string(), |machine| machine.name)
    }

    /// The nodes that can be powered off one by one, by name.
    pub(crate) fn separate_nodes(&self) -> BTreeMap<String, Unit> {
        let nodes = self.nodes().filter(|unit| !self.impersonates(*unit));
        nodes.map(|unit| (self.node_name(unit), unit)).collect()
    }

    /// Gives a machine a free unit, without files. It is not kept until [`Self::save_machines`].
    pub(crate) fn add_machine(&self, machine: Machine) -> Result<Unit, LocalError> {
        let name = &machine.name;
        if !api::name::dns_1123_label(name).is_empty() || Unit::from_name(name).is_some() {
            return Err(LocalError::Refused(format!(
                "{name:?} cannot be the name of a machine"
            )));
        }
        let taken = self.machine_numbers();
        let number = NUMBERS.into_iter().find(|number| !taken.contains(number));
        let number = number.ok_or_else(|| {
            LocalError::Refused(format!(
                "a local cluster has at most {} machines",
                taken.len()
            ))
        })?;
        // A killed supervisor may have left the certificate and the volumes of another machine.
        self.remove_files(Unit::Node(number))?;
        lock(&self.machines).insert(number, machine);
        Ok(Unit::Node(number))
    }

    /// Removes a machine that is off, with its files.
    pub(crate) fn remove_machine(&self, unit: Unit) -> Result<(), LocalError> {
        self.remove_files(unit)?;
        lock(&self.machines).retain(|number, _| Unit::Node(*number) != unit);
        self.save_machines()
    }

    fn remove_files(&self, unit: Unit) -> Result<(), LocalError> {
        let (dir, pair) = (
            self.unit_dir(unit),
            Pair::at(&self.pki(), &unit.to_string()),
        );
        for path in [&pair.cert, &pair.key] {
            files::gone(fs::remove_file(path)).map_err(LocalError::io("remove", path))?;
        }
        files::gone(fs::remove_dir_all(&dir)).map_err(LocalError::io("remove", &dir))
    }

    pub(crate) fn save_machines(&self) -> Result<(), LocalError> {
        let machines = lock(&self.machines).clone();
        write(
            &self.dir.join(FILE),
            &json!(Stored {
                format: FORMAT,
                machines
            }),
        )
    }

    /// The masters' `machine-provider-config`, if the cluster has the provider.
    pub(super) fn provider_file(&self) -> Option<PathBuf> {
        self.definition
            .machine_provider
            .then(|| self.dir.join("machine-provider.json"))
    }

    /// The provider's programs are `trireme dev machine`, which sends requests to the supervisor.
    pub(super) fn configure_provider(&self) -> Result<(), LocalError> {
        let Some(path) = self.provider_file() else {
            return Ok(());
        };
        let program =
            std::env::current_exe().map_err(LocalError::io("find the program for", &path))?;
        let command = |operation: &str| {
            json!([
                program.to_string_lossy(),
                "dev",
                "machine",
                operation,
                "--data",
                "$(DATA)"
            ])
        };
        let file = json!({
            "apiVersion": "trireme.io/v1",
            "kind": "MachineProviderConfiguration",
            "name": "local",
            "joinURL": self.advertised().or(self.balancer()).map(|url| url.to_string()),
            "exec": {
                "env": {"DATA": self.dir.to_string_lossy()},
                "list": command("list"),
                "create": command("create"),
                "delete": command("delete"),
                "powerOff": command("power-off"),
                "powerState": command("power-state"),
            },
        });
        write(&path, &file)
    }
}

fn write(path: &Path, value: &serde_json::Value) -> Result<(), LocalError> {
    files::replace(path, format!("{value:#}\n").as_bytes(), files::PUBLIC)
        .map_err(LocalError::io("write", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_a_damaged_file_is_not_empty() {
        let dir = tempfile::tempdir().unwrap();
        let read = |text: &str| {
            fs::write(dir.path().join(FILE), text).unwrap();
            read(dir.path())
        };
        let machines = read(r#"{"format":1,"machines":{"101":{"name":"a","region":"","zone":"z","labels":"k=v","taints":""}}}"#).unwrap();
        assert_eq!(lock(&machines)[&101].labels, "k=v");
        assert!(read(r#"{"format":2,"machines":{}}"#).is_err() && read("").is_err());
    }
}
