//! The mounted cgroup file systems, v1 or v2: creating, configuring and removing cgroups in them.
//!
//! A cgroup is named by its absolute path within a hierarchy. Every function blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use node_base::files::{at, if_exists};
use rustix::process::{Pid, Signal, kill_process};

use crate::resources::kernel_files::{read, read_number, subdirectories, write};
use crate::resources::values::{CPU_PERIOD, Limits, MAX_SHARES, MIN_SHARES, page_size_name};

const MOUNT_POINT: &str = "/sys/fs/cgroup";

/// The v2 controllers that are enabled for pods.
const CONTROLLERS: [&str; 6] = ["cpu", "cpuset", "hugetlb", "io", "memory", "pids"];

/// cgroup v1 shows "unlimited" as the largest multiple of the page size.
const V1_UNLIMITED: i64 = 1 << 62;

/// The cgroup mounts of the machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Hierarchy {
    is_v2: bool,
    /// Controllers by mount point. The v2 mount of a hybrid machine is listed without any.
    mounts: BTreeMap<PathBuf, BTreeSet<String>>,
}

impl Hierarchy {
    pub(crate) fn detect() -> io::Result<Self> {
        let root = Path::new(MOUNT_POINT);
        if root.join("cgroup.controllers").exists() {
            return Self::v2(root);
        }
        let mut hierarchy = Self::v1(&read("/proc/self/mounts")?);
        // The table also lists mounts that a later mount hides.
        let mounts = &mut hierarchy.mounts;
        mounts.retain(|path, _| path.join("cgroup.procs").exists());
        Ok(hierarchy)
    }

    pub(crate) fn v2(root: &Path) -> io::Result<Self> {
        let controllers = read(root.join("cgroup.controllers"))?;
        let controllers = controllers.split_whitespace().map(String::from).collect();
        Ok(Self {
            is_v2: true,
            mounts: [(root.into(), controllers)].into(),
        })
    }

    fn v1(mount_table: &str) -> Self {
        let mount = |line: &str| {
            let fields: Vec<&str> = line.split(' ').collect();
            let (path, controllers) = match fields[..] {
                [_, path, "cgroup", options, ..] => (path, options),
                [_, path, "cgroup2", ..] => (path, ""),
                _ => return None,
            };
            let controllers = controllers.split_terminator(',').map(String::from);
            let is_standard = Path::new(path).parent() == Some(Path::new(MOUNT_POINT));
            is_standard.then(|| (path.into(), controllers.collect()))
        };
        Self {
            is_v2: false,
            mounts: mount_table.lines().filter_map(mount).collect(),
        }
    }

    pub(crate) fn is_v2(&self) -> bool {
        self.is_v2
    }

    pub(crate) fn has(&self, controller: &str) -> bool {
        self.mounts.values().any(|all| all.contains(controller))
    }

    /// Whether the kernel accounts swap per cgroup.
    pub(crate) fn has_swap_controller(&self) -> io::Result<bool> {
        let Ok(root) = self.directory("memory", "/") else {
            return Ok(false);
        };
        if !self.is_v2 {
            return Ok(root.join("memory.memsw.limit_in_bytes").exists());
        }
        // The root of v2 has no limit files.
        let has_file = |child: &String| root.join(child).join("memory.swap.max").exists();
        Ok(has_file(&String::new()) || subdirectories(&root)?.iter().any(has_file))
    }

    /// The directory of a cgroup in the hierarchy of a controller.
    pub(crate) fn directory(&self, controller: &str, cgroup: &str) -> io::Result<PathBuf> {
        let mut mounts = self.mounts.iter();
        match mounts.find(|(_, controllers)| controllers.contains(controller)) {
            Some((mount, _)) => Ok(mount.join(cgroup.trim_start_matches('/'))),
            None => Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("the {controller} cgroup controller is not available"),
            )),
        }
    }

    fn directories(&self, cgroup: &str) -> impl Iterator<Item = PathBuf> {
        let relative = cgroup.trim_start_matches('/');
        self.mounts.keys().map(move |mount| mount.join(relative))
    }

    /// Whether a cgroup exists in any hierarchy.
    pub(crate) fn exists(&self, cgroup: &str) -> bool {
        self.directories(cgroup).any(|directory| directory.exists())
    }

    /// The names of a cgroup's children in any hierarchy.
    pub(super) fn children(&self, cgroup: &str) -> io::Result<BTreeSet<String>> {
        let mut children = BTreeSet::new();
        for directory in self.directories(cgroup) {
            children.extend(subdirectories(&directory)?);
        }
        Ok(children)
    }

    /// The cgroup that the runtime created for a container or sandbox below that of its pod.
    pub(crate) fn container(&self, pod: &str, id: &str) -> io::Result<Option<String>> {
        let children = subdirectories(&self.directory("memory", pod)?)?;
        // Runtimes decorate the ID: `cri-containerd-ID.scope`, `crio-ID`, `crio-conmon-ID`.
        let is_container = |child: &&String| {
            let name = child.trim_end_matches(".scope");
            name.rsplit(['-', ':']).next() == Some(id) && !name.contains("conmon")
        };
        let found = children.iter().find(is_container);
        Ok(found.map(|child| format!("{pod}/{child}")))
    }

    /// Creates a cgroup and its ancestors in every hierarchy.
    pub(super) fn create(&self, cgroup: &str) -> io::Result<()> {
        for (mount, controllers) in &self.mounts {
            let mut parent = mount.clone();
            for component in cgroup.split('/').filter(|one| !one.is_empty()) {
                let directory = parent.join(component);
                if self.is_v2 {
                    enable_controllers(&parent, controllers)?;
                }
                fs::create_dir_all(&directory).map_err(at(&directory))?;
                if !self.is_v2 && controllers.contains("cpuset") {
                    inherit_cpuset(&parent, &directory)?;
                }
                parent = directory;
            }
        }
        Ok(())
    }

    pub(super) fn set_limits(&self, cgroup: &str, limits: &Limits) -> io::Result<()> {
        let unlimited = if self.is_v2 { "max" } else { "-1" };
        let text = |limit: Option<i64>| limit.map_or(unlimited.into(), |one| one.to_string());
        let cpu = self.directory("cpu", cgroup)?;
        let (quota, memory) = (text(limits.cpu_quota), text(limits.memory));
        if self.is_v2 {
            write(cpu.join("cpu.weight"), cpu_weight(limits.cpu_shares))?;
            write(cpu.join("cpu.max"), format!("{quota} {CPU_PERIOD}"))?;
        } else {
            write(cpu.join("cpu.shares"), limits.cpu_shares)?;
            write(cpu.join("cpu.cfs_period_us"), CPU_PERIOD)?;
            write(cpu.join("cpu.cfs_quota_us"), quota)?;
        }
        write(self.memory_limit_file(cgroup)?, memory)?;
        if let Ok(directory) = self.directory("pids", cgroup) {
            let pids = limits.pids.map_or("max".into(), |one| one.to_string());
            write(directory.join("pids.max"), pids)?;
        }
        for (size, bytes) in &limits.hugepages {
            let suffix = if self.is_v2 { "max" } else { "limit_in_bytes" };
            let file = format!("hugetlb.{}.{suffix}", page_size_name(*size));
            write(self.directory("hugetlb", cgroup)?.join(file), bytes)?;
        }
        Ok(())
    }

    /// The CPU and memory settings of a cgroup.
    pub(crate) fn limits(&self, cgroup: &str) -> io::Result<Limits> {
        let cpu = self.directory("cpu", cgroup)?;
        let (shares, quota) = if self.is_v2 {
            let weight = read_number(cpu.join("cpu.weight"))?;
            (shares_of_weight(weight), "cpu.max")
        } else {
            (read_number(cpu.join("cpu.shares"))?, "cpu.cfs_quota_us")
        };
        Ok(Limits {
            cpu_quota: read_limit(&cpu.join(quota))?,
            memory: self.memory_limit(cgroup)?,
            ..Limits::unlimited(shares.try_into().unwrap_or(MAX_SHARES))
        })
    }

    pub(super) fn memory_limit(&self, cgroup: &str) -> io::Result<Option<i64>> {
        read_limit(&self.memory_limit_file(cgroup)?)
    }

    fn memory_limit_file(&self, cgroup: &str) -> io::Result<PathBuf> {
        let directory = self.directory("memory", cgroup)?;
        Ok(directory.join(match self.is_v2 {
            true => "memory.max",
            false => "memory.limit_in_bytes",
        }))
    }

    /// The processes directly in a cgroup.
    pub(crate) fn processes(&self, cgroup: &str) -> io::Result<Vec<Pid>> {
        processes(&self.directory("memory", cgroup)?)
    }

    /// The processes in and below a cgroup.
    pub(crate) fn all_processes(&self, cgroup: &str) -> io::Result<Vec<Pid>> {
        let (mut pending, mut pids) = (vec![self.directory("memory", cgroup)?], Vec::new());
        while let Some(directory) = pending.pop() {
            // The list is unreadable in a threaded cgroup, whose processes its parent lists.
            pids.extend(processes(&directory).unwrap_or_default());
            pending.extend(
                subdirectories(&directory)?
                    .iter()
                    .map(|child| directory.join(child)),
            );
        }
        Ok(pids)
    }

    /// Kills the processes in and below a cgroup and removes it from every hierarchy. It fails
    /// with `ResourceBusy` until they have exited.
    pub(super) fn remove(&self, cgroup: &str) -> io::Result<()> {
        let results: Vec<_> = self.directories(cgroup).map(|one| remove(&one)).collect();
        results.into_iter().collect()
    }
}

/// The v2 weight of v1 shares.
pub(super) fn cpu_weight(shares: i64) -> i64 {
    1 + (shares - MIN_SHARES) * 9999 / (MAX_SHARES - MIN_SHARES)
}

/// The fewest shares that have this weight.
fn shares_of_weight(weight: u64) -> u64 {
    2 + (weight.saturating_sub(1) * 262_142).div_ceil(9999)
}

/// The first word of a limit file; `None` is unlimited.
pub(super) fn read_limit(path: &Path) -> io::Result<Option<i64>> {
    match read(path)?.split_whitespace().next().unwrap_or_default() {
        "max" | "-1" => Ok(None),
        word => match word.parse() {
            Ok(limit) => Ok((limit < V1_UNLIMITED).then_some(limit)),
            Err(error) => Err(at(path)(io::Error::other(error))),
        },
    }
}

fn enable_controllers(parent: &Path, available: &BTreeSet<String>) -> io::Result<()> {
    let file = parent.join("cgroup.subtree_control");
    let enabled = if_exists(read(&file))?.unwrap_or_default();
    let missing: Vec<String> = CONTROLLERS
        .into_iter()
        .filter(|name| available.contains(*name))
        .filter(|name| !enabled.split_whitespace().any(|one| one == *name))
        .map(|name| format!("+{name}"))
        .collect();
    match missing.is_empty() {
        true => Ok(()),
        false => write(file, missing.join(" ")),
    }
}

/// A new v1 cpuset is empty and accepts no process.
fn inherit_cpuset(parent: &Path, directory: &Path) -> io::Result<()> {
    for file in ["cpuset.cpus", "cpuset.mems"] {
        if read(directory.join(file))?.trim().is_empty() {
            write(directory.join(file), read(parent.join(file))?)?;
        }
    }
    Ok(())
}

/// Processes outside the agent's PID namespace are listed as 0 and left out.
fn processes(directory: &Path) -> io::Result<Vec<Pid>> {
    let text = if_exists(read(directory.join("cgroup.procs")))?.unwrap_or_default();
    let pid = |line: &str| Pid::from_raw(line.parse().ok()?);
    Ok(text.lines().filter_map(pid).collect())
}

fn remove(directory: &Path) -> io::Result<()> {
    let try_remove = || if_exists(fs::remove_dir(directory)).map(drop);
    if try_remove().is_ok() {
        return Ok(());
    }
    // The list is unreadable in a threaded cgroup, whose processes its parent lists.
    for pid in processes(directory).unwrap_or_default() {
        if let Err(error) = kill_process(pid, Signal::KILL) {
            tracing::debug!(?pid, %error, "cannot kill a leftover process");
        }
    }
    let children = subdirectories(directory)?.into_iter();
    let results: Vec<_> = children.map(|one| remove(&directory.join(one))).collect();
    results.into_iter().collect::<io::Result<()>>()?;
    try_remove().map_err(at(directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn v1_mounts_come_from_the_mount_table() {
        let hierarchy = Hierarchy::v1(
            "tmpfs /sys/fs/cgroup tmpfs rw 0 0\n\
             cgroup /sys/fs/cgroup/cpu,cpuacct cgroup rw,cpu,cpuacct 0 0\n\
             cgroup /mnt/memory cgroup rw,memory 0 0\n\
             cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0\n",
        );
        let directory = hierarchy.directory("cpuacct", "/a/b").unwrap();
        assert_eq!(directory, Path::new("/sys/fs/cgroup/cpu,cpuacct/a/b"));
        assert!(!hierarchy.has("memory"));
        assert_eq!(hierarchy.directories("/a").count(), 2);
    }

    #[test]
    fn weights_survive_the_conversion_to_shares() {
        assert_eq!([2, 1024, MAX_SHARES].map(cpu_weight), [1, 39, 10_000]);
        for weight in 1..=10_000 {
            assert_eq!(cpu_weight(shares_of_weight(weight) as i64), weight as i64);
        }
    }
}
