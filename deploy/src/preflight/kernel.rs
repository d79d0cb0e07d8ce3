//! Checks the kernel's modules and cgroup controllers.

use std::fs;
use std::path::Path;

const MODULES: [&str; 6] = [
    "overlay",
    "veth",
    "vxlan",
    "nf_tables",
    "nf_nat",
    "nf_conntrack",
];

const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

/// One line for each module and controller that is missing below `root`.
pub(super) fn check(root: &Path) -> Vec<String> {
    let read = |path: &str| fs::read_to_string(root.join(path));
    let mut unmet = Vec::new();
    let release = read("proc/sys/kernel/osrelease").unwrap_or_default();
    let index = |name| read(&format!("lib/modules/{}/modules.{name}", release.trim()));
    // A kernel without this index, as in a container, does not tell what it has built in.
    if let (Ok(builtin), Ok(loadable)) = (index("builtin"), index("dep")) {
        for name in MODULES {
            let file = format!("/{name}.ko");
            let is_loaded = root.join("sys/module").join(name).exists();
            if !is_loaded && !builtin.contains(&file) && !loadable.contains(&file) {
                unmet.push(format!(
                    "the kernel module {name} is missing: install your distribution's full kernel \
                     or its extra modules, and reboot"
                ));
            }
        }
    }
    let unified = read("sys/fs/cgroup/cgroup.controllers").unwrap_or_default();
    for name in CONTROLLERS {
        let in_v1 = root.join("sys/fs/cgroup").join(name).join("tasks").exists();
        if !in_v1 && !unified.split_whitespace().any(|found| found == name) {
            unmet.push(format!(
                "the cgroup controller {name} is not available in /sys/fs/cgroup: mount it, or boot \
                 with cgroup_enable={name}"
            ));
        }
    }
    unmet
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_modules_and_controllers_are_named() {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("proc/sys/kernel/osrelease", "6.1\n"),
            (
                "lib/modules/6.1/modules.builtin",
                "a/veth.ko\na/nf_nat.ko\n",
            ),
            (
                "lib/modules/6.1/modules.dep",
                "b/nf_tables.ko.xz: b/nf_conntrack.ko.xz\n",
            ),
            ("sys/module/overlay/refcnt", "0"),
            ("sys/fs/cgroup/cgroup.controllers", "cpuset cpu io pids\n"),
        ] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let unmet = check(root.path());
        assert_eq!(unmet.len(), 2, "{unmet:?}");
        assert!(unmet[0].contains("module vxlan") && unmet[1].contains("controller memory"));
    }
}
