//! The cgroup roots of a cluster's nodes. Agents that shared a root would remove each other's pods
//! as orphans.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::Error;

const MOUNT: &str = "/sys/fs/cgroup";

/// A cgroup is busy until the kernel has finished with its killed processes.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(10);
const REMOVE_RETRY: Duration = Duration::from_millis(50);

/// The mounted hierarchies: one with cgroup v2, one per controller with v1.
pub fn hierarchies() -> Vec<PathBuf> {
    let is_hierarchy = |dir: &PathBuf| dir.join("cgroup.procs").exists();
    match PathBuf::from(MOUNT) {
        unified if is_hierarchy(&unified) => vec![unified],
        parent => subdirectories(&parent).filter(is_hierarchy).collect(),
    }
}

/// Symbolic links, such as `cpu` to `cpu,cpuacct`, are left out.
pub fn subdirectories(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    dirs.map(|entry| entry.path())
}

/// Creates a cgroup such as `/a/b` and its ancestors in every hierarchy.
pub fn create(cgroup: &str) -> Result<(), Error> {
    for mut dir in hierarchies() {
        for name in cgroup.split('/').skip(1) {
            let child = dir.join(name);
            create_child(&dir, &child).map_err(Error::io("create the cgroup", &child))?;
            dir = child;
        }
    }
    Ok(())
}

fn create_child(parent: &Path, child: &Path) -> io::Result<()> {
    fs::create_dir_all(child)?;
    // v1: a cpuset accepts no process until it has CPUs and memory nodes.
    if parent.join("tasks").exists() && parent.join("cpuset.cpus").exists() {
        for file in ["cpuset.cpus", "cpuset.mems"] {
            fs::write(child.join(file), fs::read(parent.join(file))?)?;
        }
    }
    // v2: a child has only the controllers that its parent enables. The agent reports those that it
    // needs and lacks.
    let available = fs::read_to_string(parent.join("cgroup.controllers")).unwrap_or_default();
    for name in available.split_whitespace() {
        let _ = fs::write(parent.join("cgroup.subtree_control"), format!("+{name}"));
    }
    Ok(())
}

/// The directories of a cgroup, in the hierarchies that have it.
fn directories(cgroup: &str) -> impl Iterator<Item = PathBuf> {
    let dirs = hierarchies().into_iter();
    let dirs = dirs.map(|hierarchy| hierarchy.join(cgroup.trim_start_matches('/')));
    dirs.filter(|dir| dir.exists())
}

/// Whether any hierarchy has the cgroup.
pub fn exists(cgroup: &str) -> bool {
    directories(cgroup).next().is_some()
}

/// Removes a cgroup and its descendants, whose processes have been killed.
pub fn remove(cgroup: &str) -> Result<(), Error> {
    let deadline = Instant::now() + REMOVE_TIMEOUT;
    let dirs: Vec<_> = directories(cgroup).collect();
    dirs.iter().for_each(|dir| thaw(dir));
    for dir in dirs {
        while let Err(error) = remove_tree(&dir) {
            if error.kind() != io::ErrorKind::ResourceBusy || Instant::now() > deadline {
                return Err(Error::io("remove the cgroup", &dir)(error));
            }
            sleep(REMOVE_RETRY);
        }
    }
    Ok(())
}

/// runc freezes a v1 cgroup while it updates it, and a frozen process ignores SIGKILL.
fn thaw(dir: &Path) {
    let state = dir.join("freezer.state");
    if state.exists() {
        // If this fails, the removal reports the cgroup as busy.
        let _ = fs::write(state, "THAWED");
        subdirectories(dir).for_each(|child| thaw(&child));
    }
}

fn remove_tree(dir: &Path) -> io::Result<()> {
    subdirectories(dir).try_for_each(|child| remove_tree(&child))?;
    match fs::remove_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
