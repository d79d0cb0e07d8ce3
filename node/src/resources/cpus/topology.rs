//! The machine's online CPUs by NUMA node, socket, last-level cache and core, as sysfs reports them.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use node_base::config::CpuSet;
use node_base::files::{at, if_exists};

use crate::resources::kernel_files::{read, subdirectories};

/// Each grouping is a partition of `online`.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Topology {
    pub(super) online: CpuSet,
    pub(crate) numa_nodes: BTreeMap<u16, CpuSet>,
    pub(super) sockets: Vec<CpuSet>,
    pub(crate) caches: Vec<CpuSet>,
    pub(super) cores: Vec<CpuSet>,
}

/// The parent of `cpu` and `node` in sysfs.
pub(super) const SYSTEM_DEVICES: &str = "/sys/devices/system";

/// Blocks.
pub(crate) fn online_cpus() -> io::Result<CpuSet> {
    read_list(&Path::new(SYSTEM_DEVICES).join("cpu/online"))
}

fn read_list(path: &Path) -> io::Result<CpuSet> {
    let list = read(path)?.parse::<CpuSet>();
    list.map_err(|error| at(path)(io::Error::other(error)))
}

impl Topology {
    /// Blocks. A kernel without NUMA has one node, and a socket stands in for a missing L3 cache.
    pub(super) fn read(system: &Path) -> io::Result<Self> {
        let online = read_list(&system.join("cpu/online"))?;
        let groups = |file: &str| -> io::Result<Vec<CpuSet>> {
            let (mut groups, mut rest) = (Vec::new(), online.clone());
            while let Some(cpu) = rest.first().copied() {
                let siblings = read_list(&system.join(format!("cpu/cpu{cpu}/{file}")))?;
                let group: CpuSet = siblings.intersection(&rest).copied().chain([cpu]).collect();
                rest = &rest - &group;
                groups.push(group);
            }
            Ok(groups)
        };
        let mut numa_nodes = BTreeMap::new();
        for name in subdirectories(&system.join("node"))? {
            if let Some(Ok(id)) = name.strip_prefix("node").map(str::parse::<u16>) {
                let cpus = read_list(&system.join(format!("node/{name}/cpulist")))?.within(&online);
                numa_nodes.extend((!cpus.is_empty()).then_some((id, cpus)));
            }
        }
        if numa_nodes.is_empty() {
            numa_nodes.insert(0, online.clone());
        }
        let sockets = groups("topology/core_siblings_list")?;
        let caches = if_exists(groups("cache/index3/shared_cpu_list"))?;
        Ok(Self {
            cores: groups("topology/thread_siblings_list")?,
            caches: caches.unwrap_or_else(|| sockets.clone()),
            sockets,
            numa_nodes,
            online,
        })
    }

    /// The hardware threads of the largest core.
    pub(super) fn threads_per_core(&self) -> usize {
        self.cores.iter().map(|core| core.len()).max().unwrap_or(1)
    }

    /// The part of `cpus` that consists of whole cores with [`Self::threads_per_core`] threads.
    pub(super) fn full_cores(&self, cpus: &CpuSet) -> CpuSet {
        let threads = self.threads_per_core();
        let is_full = |core: &&CpuSet| core.len() == threads && core.is_subset(cpus);
        CpuSet::union_of(self.cores.iter().filter(is_full))
    }
}
