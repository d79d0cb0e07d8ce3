//! The cgroups of a run, under v1 and v2. Each has a random name and is removed when it is dropped.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use hosts::cgroups::{hierarchies, subdirectories};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{AccessFlags, Pid, access};
use seams::{RealRng, Rng};

const MOUNT: &str = "/sys/fs/cgroup";
const PREFIX: &str = "trireme-chaos-";
/// A cgroup is busy until the kernel has finished with its killed processes.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(10);
const REMOVE_RETRY: Duration = Duration::from_millis(20);
/// An empty cgroup of this age was left by a run that was killed.
const STALE_AGE: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kubernetes) enum Controller {
    Cpu,
    Memory,
    Io,
}

impl fmt::Display for Controller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Controller::Cpu => "cpu",
            Controller::Memory => "memory",
            Controller::Io if is_v2() => "io",
            Controller::Io => "blkio",
        })
    }
}

pub(in crate::kubernetes) fn is_v2() -> bool {
    Path::new(MOUNT).join("cgroup.controllers").exists()
}

pub(super) fn is_available(controller: Controller) -> bool {
    let enabled = fs::read_to_string(Path::new(MOUNT).join("cgroup.subtree_control"));
    let name = controller.to_string();
    let is_enabled = enabled.is_ok_and(|all| all.split_whitespace().any(|one| one == name));
    (is_enabled || !is_v2()) && access(&own(controller), AccessFlags::W_OK).is_ok()
}

/// The cgroup of this process. In a container the mount may begin there.
fn own(controller: Controller) -> PathBuf {
    let (root, name) = match is_v2() {
        true => (PathBuf::from(MOUNT), String::new()),
        false => (
            Path::new(MOUNT).join(controller.to_string()),
            controller.to_string(),
        ),
    };
    let table = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let path = membership(&table, &name).map(|path| root.join(path));
    path.filter(|path| path.is_dir()).unwrap_or(root)
}

/// The relative path in `/proc/PID/cgroup` for a v1 controller, or for v2 if the name is empty.
fn membership<'a>(table: &'a str, controller: &str) -> Option<&'a str> {
    table.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let is_match = controllers.split(',').any(|name| name == controller);
        is_match.then(|| path.trim_start_matches('/'))
    })
}

fn random_name() -> String {
    format!("{PREFIX}{:012x}", RealRng.below(1 << 48))
}

/// A cgroup that limits one process. Dropping it moves the process back.
pub(in crate::kubernetes) struct Limit {
    dir: PathBuf,
    origin: PathBuf,
}

impl Limit {
    /// Creates a cgroup and writes `value` to its file `file`.
    pub(in crate::kubernetes) fn new(
        controller: Controller,
        file: &str,
        value: &str,
    ) -> Result<Limit> {
        let origin = own(controller);
        // v2 has no controllers below a cgroup that holds processes.
        let parent = if is_v2() { Path::new(MOUNT) } else { &origin };
        let dir = parent.join(random_name());
        remove_stale(parent);
        fs::create_dir(&dir).with_context(|| format!("create the cgroup {}", dir.display()))?;
        let limit = Limit { dir, origin };
        let path = limit.dir.join(file);
        fs::write(&path, value).with_context(|| format!("write {}", path.display()))?;
        Ok(limit)
    }

    /// Moves a process into the cgroup. One that has exited is ignored.
    pub(in crate::kubernetes) fn add(&self, pid: u32) -> Result<()> {
        match fs::write(self.dir.join("cgroup.procs"), pid.to_string()) {
            Err(error) if error.raw_os_error() == Some(nix::libc::ESRCH) => Ok(()),
            written => written.with_context(|| format!("join {}", self.dir.display())),
        }
    }
}

impl Drop for Limit {
    fn drop(&mut self) {
        remove(&self.dir, &|pid| {
            // The process may have exited.
            let _ = fs::write(self.origin.join("cgroup.procs"), pid.to_string());
        });
    }
}

/// The cgroup root of a real node, in every hierarchy. Dropping it kills the node's containers.
pub(super) struct NodeRoot {
    name: String,
}

impl NodeRoot {
    pub(super) fn new() -> Result<NodeRoot> {
        let root = NodeRoot {
            name: random_name(),
        };
        hierarchies().iter().for_each(|dir| remove_stale(dir));
        hosts::cgroups::create(&root.path())?;
        Ok(root)
    }

    /// The value of the setting `cgroup-root`.
    pub(super) fn path(&self) -> String {
        format!("/{}", self.name)
    }
}

impl Drop for NodeRoot {
    fn drop(&mut self) {
        for hierarchy in hierarchies() {
            remove(&hierarchy.join(&self.name), &|pid| {
                // The process may have exited.
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            });
        }
    }
}

/// Removes the empty cgroups that killed runs left below a directory.
fn remove_stale(parent: &Path) {
    for sibling in subdirectories(parent) {
        let name = sibling.file_name().unwrap_or_default().to_string_lossy();
        let created = sibling.metadata().and_then(|metadata| metadata.modified());
        let is_old = created.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > STALE_AGE));
        if name.starts_with(PREFIX) && is_old && is_empty(&sibling) {
            remove_tree(&sibling, &|_| {});
        }
    }
}

/// Whether a tree has no processes. v1 hides those of other PID namespaces, so there it must have no children either.
fn is_empty(dir: &Path) -> bool {
    match fs::read_to_string(dir.join("cgroup.events")) {
        Ok(events) => events.contains("populated 0"),
        Err(_) => subdirectories(dir).next().is_none(),
    }
}

fn remove(dir: &Path, evict: &dyn Fn(i32)) {
    let deadline = Instant::now() + REMOVE_TIMEOUT;
    while !remove_tree(dir, evict) && Instant::now() < deadline {
        std::thread::sleep(REMOVE_RETRY);
    }
}

/// Calls `evict` for each process in a tree, and returns whether the tree is gone.
fn remove_tree(dir: &Path, evict: &dyn Fn(i32)) -> bool {
    for child in subdirectories(dir) {
        remove_tree(&child, evict);
    }
    let pids = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    // v2 lists processes of other PID namespaces as 0.
    let pids = pids.lines().filter_map(|line| line.parse().ok());
    pids.filter(|pid| *pid > 0).for_each(evict);
    fs::remove_dir(dir).is_ok() || !dir.exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_cgroup_is_found_in_both_versions() {
        let table = "4:memory:/jobs/a:b\n3:cpuset:/pinned\n2:cpuacct,cpu:/\n0::/user.slice\n";
        assert_eq!(membership(table, "memory"), Some("jobs/a:b"));
        assert_eq!(membership(table, "cpu"), Some(""));
        assert_eq!(membership(table, ""), Some("user.slice"));
        assert_eq!(membership(table, "blkio"), None);
    }
}
