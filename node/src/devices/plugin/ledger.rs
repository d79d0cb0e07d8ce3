//! The devices that pods hold, in the form of `checkpoints/device-plugins.json`.

use std::collections::BTreeMap;

use node_base::context::Amounts;
use serde::{Deserialize, Serialize};

use super::choice::Ids;
use super::error::Error;
use crate::devices::Edits;
use crate::runtime::cri;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Ledger {
    format: Format,
    /// The resources that belong to plugins. Other extended resources are mere counters.
    pub(super) capacity: Amounts,
    /// By pod UID, then by resource.
    pub(super) pods: BTreeMap<String, BTreeMap<String, Assignment>>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
enum Format {
    #[default]
    #[serde(rename = "1")]
    V1,
}

/// One pod's allocation of one resource.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Assignment {
    /// In a later boot the devices stay reserved, but the plugin must set them up again.
    pub(super) boot_id: String,
    /// Whether containers cannot restart while the plugin is away.
    pub(super) needs_pre_start: bool,
    pub(super) containers: BTreeMap<String, Grant>,
}

/// A container's devices, and the plugin's response to `Allocate`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Grant {
    /// The NUMA nodes by device ID.
    pub(super) devices: BTreeMap<String, Vec<i64>>,
    pub(super) env: BTreeMap<String, String>,
    pub(super) mounts: Vec<Mount>,
    pub(super) device_nodes: Vec<DeviceNode>,
    pub(super) annotations: BTreeMap<String, String>,
    pub(super) cdi_devices: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Mount {
    pub(super) container_path: String,
    pub(super) host_path: String,
    pub(super) is_read_only: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct DeviceNode {
    pub(super) container_path: String,
    pub(super) host_path: String,
    pub(super) permissions: String,
}

impl Ledger {
    pub(super) fn get(&self, uid: &str, resource: &str) -> Option<&Assignment> {
        self.pods.get(uid)?.get(resource)
    }

    /// A container's grants, each with its resource and assignment.
    pub(super) fn grants(
        &self,
        uid: &str,
        container: &str,
    ) -> impl Iterator<Item = (&String, &Assignment, &Grant)> {
        let assignments = self.pods.get(uid).into_iter().flatten();
        assignments.filter_map(move |(resource, one)| {
            Some((resource, one, one.containers.get(container)?))
        })
    }

    pub(super) fn held_by_others(&self, uid: &str, resource: &str) -> Ids {
        let others = self.pods.iter().filter(|(other, _)| *other != uid);
        let assignments = others.filter_map(|(_, all)| all.get(resource));
        assignments.flat_map(Assignment::ids).collect()
    }

    /// Fails if another pod holds one of the devices.
    pub(super) fn assign(
        &mut self,
        uid: &str,
        resource: &str,
        new: Assignment,
    ) -> Result<(), Error> {
        if !new.ids().is_disjoint(&self.held_by_others(uid, resource)) {
            return Err(Error::Conflict);
        }
        let own = self.pods.entry(uid.into()).or_default();
        own.insert(resource.into(), new);
        Ok(())
    }
}

impl Assignment {
    pub(super) fn ids(&self) -> Ids {
        self.containers.values().flat_map(Grant::ids).collect()
    }
}

impl Grant {
    pub(super) fn ids(&self) -> Ids {
        self.devices.keys().cloned().collect()
    }

    /// Of two entries with the same name or path, the first counts.
    pub(super) fn add_to(self, edits: &mut Edits) {
        for (name, value) in self.env {
            edits.env.entry(name).or_insert(value);
        }
        for (key, value) in self.annotations {
            edits.annotations.entry(key).or_insert(value);
        }
        for mount in self.mounts {
            let is_same = |other: &cri::Mount| other.container_path == mount.container_path;
            if !edits.mounts.iter().any(is_same) {
                edits.mounts.push(cri::Mount {
                    container_path: mount.container_path,
                    host_path: mount.host_path,
                    readonly: mount.is_read_only,
                    ..Default::default()
                });
            }
        }
        for node in self.device_nodes {
            let is_same = |other: &cri::Device| other.container_path == node.container_path;
            if !edits.devices.iter().any(is_same) {
                edits.devices.push(cri::Device {
                    container_path: node.container_path,
                    host_path: node.host_path,
                    permissions: node.permissions,
                });
            }
        }
        edits.cdi_devices.extend(self.cdi_devices);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_str, json};

    use super::*;

    const FORMAT_1: &str = r#"{
        "format": "1",
        "capacity": { "a.io/gpu": 2 },
        "pods": { "uid": { "a.io/gpu": { "boot_id": "boot", "needs_pre_start": true, "containers": { "app": {
            "devices": { "gpu-0": [1] },
            "env": { "GPUS": "0" },
            "mounts": [{ "container_path": "/lib/gpu", "host_path": "/opt/gpu", "is_read_only": true }],
            "device_nodes": [{ "container_path": "/dev/gpu", "host_path": "/dev/gpu0", "permissions": "rw" }],
            "annotations": { "a.io/mode": "compute" },
            "cdi_devices": ["a.io/gpu=0"]
        } } } } }
    }"#;

    #[test]
    fn format_1_is_read_and_written_and_others_are_rejected() {
        let ledger: Ledger = from_str(FORMAT_1).unwrap();
        assert_eq!(json!(ledger), from_str::<Value>(FORMAT_1).unwrap());
        assert!(from_str::<Ledger>(&FORMAT_1.replacen('1', "2", 1)).is_err());
    }

    #[test]
    fn a_device_has_one_pod() {
        let mut ledger: Ledger = from_str(FORMAT_1).unwrap();
        let held = ledger.get("uid", "a.io/gpu").unwrap().clone();
        assert_eq!(
            ledger.assign("other", "a.io/gpu", held.clone()),
            Err(Error::Conflict)
        );
        assert_eq!(ledger.assign("other", "a.io/nic", held.clone()), Ok(()));
        assert_eq!(ledger.assign("uid", "a.io/gpu", held), Ok(()));
    }

    #[test]
    fn the_first_of_two_conflicting_grants_counts() {
        let mut edits = Edits::default();
        for text in [FORMAT_1, &FORMAT_1.replace('0', "7")] {
            let ledger: Ledger = from_str(text).unwrap();
            let (_, _, grant) = ledger.grants("uid", "app").next().unwrap();
            grant.clone().add_to(&mut edits);
        }
        assert_eq!((edits.mounts.len(), edits.devices.len()), (1, 1));
        assert_eq!(
            (&*edits.env["GPUS"], &*edits.devices[0].host_path),
            ("0", "/dev/gpu0")
        );
        assert_eq!(edits.cdi_devices, ["a.io/gpu=0", "a.io/gpu=7"]);
    }
}
