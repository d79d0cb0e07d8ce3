//! The values of eviction signals. They are read every few seconds on an idle node, so they come
//! from node-level files only.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use api::minor::Minor;

use super::disk::filesystem;
use crate::machine::{Machine, max_pids, usable_memory};
use crate::resources::kernel_files::read;
use crate::resources::thresholds::Signal;

/// How much of a resource is left.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Observation {
    pub(crate) available: u64,
    pub(crate) capacity: u64,
}

/// A signal that could not be read is missing.
pub(crate) type Observations = BTreeMap<Signal, Observation>;

/// Where the signals are read.
pub(super) struct Sources<'a> {
    pub(super) machine: &'a Machine,
    pub(super) minor: Minor,
    pub(super) all_pods: &'a str,
    pub(super) node_fs: &'a Path,
    /// `None` until the runtime has named it.
    pub(super) image_fs: Option<&'a Path>,
}

impl Sources<'_> {
    /// Also returns the error of a signal that cannot be read. Blocks.
    pub(super) fn observe(&self, signals: &[Signal]) -> (Observations, Result<(), String>) {
        let (mut observations, mut result) = (Observations::new(), Ok(()));
        for &signal in signals {
            match self.read(signal) {
                Some(Ok(observation)) => _ = observations.insert(signal, observation),
                Some(Err(error)) => result = Err(format!("{signal:?}: {error}")),
                None => {}
            }
        }
        (observations, result)
    }

    fn read(&self, signal: Signal) -> Option<io::Result<Observation>> {
        Some(match signal {
            Signal::Memory => self.memory("/"),
            Signal::AllocatableMemory => self.memory(self.all_pods),
            Signal::NodeFsBytes => bytes(self.node_fs),
            Signal::NodeFsInodes => inodes(self.node_fs),
            Signal::ImageFsBytes => bytes(self.image_fs?),
            Signal::ImageFsInodes => inodes(self.image_fs?),
            Signal::Pids => pids(),
        })
    }

    fn memory(&self, cgroup: &str) -> io::Result<Observation> {
        let memory = self.machine.hierarchy.memory(cgroup)?;
        let usable = usable_memory(&self.machine.capacity, self.minor);
        let capacity = memory.limit.map_or(usable, |limit| limit.min(usable));
        Ok(Observation {
            available: capacity.saturating_sub(memory.working_set),
            capacity,
        })
    }
}

fn bytes(path: &Path) -> io::Result<Observation> {
    filesystem(path).map(|one| Observation {
        available: one.available,
        capacity: one.capacity,
    })
}

fn inodes(path: &Path) -> io::Result<Observation> {
    filesystem(path).map(|one| Observation {
        available: one.inodes_free,
        capacity: one.inodes,
    })
}

/// The tasks that the kernel allows, and how many of them are left.
pub(super) fn pids() -> io::Result<Observation> {
    let load = read("/proc/loadavg")?;
    let tasks = load.split([' ', '/']).nth(4).unwrap_or_default();
    let tasks: u64 = tasks.parse().map_err(io::Error::other)?;
    let capacity = max_pids()?;
    Ok(Observation {
        available: capacity.saturating_sub(tasks),
        capacity,
    })
}
