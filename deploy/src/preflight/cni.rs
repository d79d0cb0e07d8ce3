//! Checks that containerd finds the CNI plugins and their configuration, for the built-in pod network or another.

use std::path::{Path, PathBuf};

use cni_files::{ForeignFile, OWN_FILE};
use hosts::programs::{CNI_DIRS, CNI_PLUGINS};

use super::containerd::{CONFIG, values};
use super::{CNI_PACKAGE, Findings, PackageManager};
use crate::config::AgentConfig;
use crate::config::values::PodNetwork;

/// The directory into which the DaemonSets of Calico, Cilium and Flannel copy their plugins.
const INSTALL_DIR: &str = "/opt/cni/bin";

/// containerd's CNI directories, on the machine whose files are below `root`.
struct Directories<'a> {
    root: &'a Path,
    bin: Vec<&'a str>,
    conf: Option<&'a str>,
}

/// Adds the findings for the output of `containerd config dump`.
pub(super) fn check(root: &Path, dump: &str, agent: &AgentConfig, findings: &mut Findings) {
    let directories = Directories {
        root,
        bin: values(dump, "bin_dir")
            .chain(values(dump, "bin_dirs"))
            .collect(),
        conf: values(dump, "conf_dir").next(),
    };
    match agent.pod_network {
        _ if directories.bin.is_empty() => {}
        PodNetwork::None => directories.check_other(findings),
        _ => directories.check_built_in(&agent.cni_conf_dir, findings),
    }
}

impl Directories<'_> {
    fn check_built_in(&self, conf_dir: &Path, findings: &mut Findings) {
        let missing = Vec::from_iter(CNI_PLUGINS.into_iter().filter(|name| !self.finds(name)));
        if !missing.is_empty() {
            let has_all = |dir: &&str| CNI_PLUGINS.iter().all(|name| self.has(dir, name));
            let remedy = match CNI_DIRS.into_iter().find(has_all) {
                Some(dir) => set_bin_dir(dir),
                None => {
                    let manager = PackageManager::of(self.root);
                    format!(
                        "{}, {}",
                        manager.install(CNI_PACKAGE),
                        set_bin_dir(manager.cni_dir())
                    )
                }
            };
            findings.unmet.push(format!(
                "containerd looks for the CNI plugins {} in {}: {remedy}",
                missing.join(", "),
                self.bin.join(", ")
            ));
        }
        if let Some(conf) = self
            .conf
            .filter(|conf| self.resolve(conf) != self.resolve(conf_dir))
        {
            findings.warnings.push(format!(
                "containerd reads CNI configuration from {conf}, not from {}: pass --node-set cni-conf-dir={conf}",
                conf_dir.display()
            ));
        }
        if let Some(file) = self.other_config()
            && file.precedes(OWN_FILE)
            && !file.yields()
        {
            findings.warnings.push(format!(
                "containerd prefers {} to the built-in pod network: remove that file, or pass --node-set \
                 pod-network=none to keep its plugin",
                file.path.display()
            ));
        }
    }

    /// Only warns, since a DaemonSet may install anything once the node has joined.
    fn check_other(&self, findings: &mut Findings) {
        let (searched, mut plugins) = (self.bin.join(", "), self.configured_plugins());
        let is_install_dir = |dir: &&str| self.resolve(dir) == self.resolve(INSTALL_DIR);
        if plugins.is_empty() && !self.bin.iter().any(is_install_dir) {
            findings.warnings.push(format!(
                "containerd looks for CNI plugins in {searched}, but Calico, Cilium and Flannel install theirs in \
                 {INSTALL_DIR}: copy the present ones there, {}",
                set_bin_dir(INSTALL_DIR)
            ));
        }
        // containerd calls it for every pod, whatever the configuration says.
        plugins.push("loopback".into());
        for name in plugins.iter().filter(|name| !self.finds(name)) {
            let remedy = match CNI_DIRS.into_iter().find(|dir| self.has(dir, name)) {
                Some(INSTALL_DIR) => set_bin_dir(INSTALL_DIR),
                Some(dir) => {
                    format!("copy it from {dir}, unless your network's DaemonSet installs it")
                }
                None => "pods cannot start until you or your network's DaemonSet install it".into(),
            };
            findings.warnings.push(format!(
                "containerd does not find the CNI plugin {name:?} in {searched}: {remedy}"
            ));
        }
    }

    fn other_config(&self) -> Option<ForeignFile> {
        ForeignFile::first(&self.resolve(self.conf?)).ok()?
    }

    /// The plugins that [`Self::other_config`] names, if it can be read.
    fn configured_plugins(&self) -> Vec<String> {
        self.other_config()
            .map_or_else(Vec::new, |file| file.plugins)
    }

    fn finds(&self, plugin: &str) -> bool {
        self.bin.iter().any(|dir| self.has(dir, plugin))
    }

    fn has(&self, dir: &str, plugin: &str) -> bool {
        self.resolve(dir).join(plugin).is_file()
    }

    /// Follows links, since one plugin directory is often a link to the other.
    fn resolve(&self, dir: impl AsRef<Path>) -> PathBuf {
        let dir = dir.as_ref();
        let path = self.root.join(dir.strip_prefix("/").unwrap_or(dir));
        path.canonicalize().unwrap_or(path)
    }
}

fn set_bin_dir(dir: &str) -> String {
    format!("set bin_dir = \"{dir}\" in {CONFIG} (or add it to bin_dirs) and restart containerd")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const DEBIAN: &str = "bin_dir = \"/usr/lib/cni\"\nconf_dir = \"/etc/cni/net.d\"";
    const UPSTREAM: &str = "bin_dir = ''\nbin_dirs = ['/opt/cni/bin']\nconf_dir = '/etc/cni/net.d'";
    const BOTH: &str = "bin_dirs = ['/opt/cni/bin', '/usr/lib/cni']\nconf_dir = '/etc/cni/net.d'";
    const USE_INSTALL_DIR: &str = "set bin_dir = \"/opt/cni/bin\"";

    struct Machine(tempfile::TempDir);

    impl Machine {
        fn with_plugins_in(dir: &str) -> Self {
            let machine = Self(tempfile::tempdir().unwrap());
            for plugin in CNI_PLUGINS {
                machine.write(&format!("{dir}/{plugin}"), "");
            }
            machine
        }

        fn write(&self, path: &str, text: &str) {
            let path = self.0.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }

        /// The errors and the warnings.
        fn check(&self, dump: &str, pod_network: PodNetwork) -> (String, String) {
            let agent = AgentConfig {
                pod_network,
                ..AgentConfig::default()
            };
            let mut findings = Findings::default();
            check(self.0.path(), dump, &agent, &mut findings);
            (findings.unmet.join("\n"), findings.warnings.join("\n"))
        }
    }

    #[test]
    fn the_built_in_network_needs_its_plugins_where_containerd_looks() {
        let machine = Machine::with_plugins_in("opt/cni/bin");
        assert!(
            machine
                .check(DEBIAN, PodNetwork::Vxlan)
                .0
                .contains(USE_INSTALL_DIR)
        );
        assert_eq!(
            machine.check(UPSTREAM, PodNetwork::Vxlan),
            Default::default()
        );
        fs::remove_file(machine.0.path().join("opt/cni/bin/ptp")).unwrap();
        machine.write("etc/os-release", "ID=rhel");
        let (error, _) = machine.check(BOTH, PodNetwork::Vxlan);
        assert!(
            error.contains("dnf install") && error.contains("/usr/libexec/cni"),
            "{error}"
        );
        machine.write("usr/lib/cni/ptp", "");
        assert_eq!(machine.check(BOTH, PodNetwork::Vxlan), Default::default());
    }

    #[test]
    fn a_configuration_that_containerd_would_not_use_is_reported() {
        let machine = Machine::with_plugins_in("usr/lib/cni");
        let moved = DEBIAN.replace("/etc/cni", "/srv");
        assert!(
            machine
                .check(&moved, PodNetwork::Vxlan)
                .1
                .contains("cni-conf-dir=/srv/net.d")
        );
        for name in [OWN_FILE, "10-old.conflist.bak", "podman.conflist"] {
            machine.write(&format!("etc/cni/net.d/{name}"), "{}");
        }
        machine.write(
            "etc/cni/net.d/87-podman.conf",
            r#"{"type": "bridge", "ipam": {"type": "host-local"}}"#,
        );
        assert_eq!(machine.check(DEBIAN, PodNetwork::Vxlan), Default::default());
        machine.write("etc/cni/net.d/10-other.conflist", "{}");
        assert!(
            machine
                .check(DEBIAN, PodNetwork::Vxlan)
                .1
                .contains("10-other.conflist")
        );
    }

    #[test]
    fn another_network_may_install_its_plugins_later() {
        let machine = Machine::with_plugins_in("usr/lib/cni");
        assert!(
            machine
                .check(DEBIAN, PodNetwork::None)
                .1
                .contains(USE_INSTALL_DIR)
        );
        let (errors, warnings) = machine.check(UPSTREAM, PodNetwork::None);
        assert_eq!(errors, "");
        assert!(warnings.contains("\"loopback\" in /opt/cni/bin: copy it from /usr/lib/cni"));
        assert_eq!(machine.check(BOTH, PodNetwork::None), Default::default());
    }

    #[test]
    fn the_plugins_of_an_installed_network_are_looked_up() {
        let machine = Machine::with_plugins_in("usr/lib/cni");
        let config = r#"{"plugins": [{"type": "ptp", "ipam": {"type": "other-ipam"}}]}"#;
        machine.write("etc/cni/net.d/10-other.conflist", config);
        machine.write("opt/cni/bin/other-ipam", "");
        let (_, warnings) = machine.check(DEBIAN, PodNetwork::None);
        assert!(warnings.contains("other-ipam") && warnings.contains(USE_INSTALL_DIR));
        machine.write("usr/lib/cni/other-ipam", "");
        assert_eq!(machine.check(DEBIAN, PodNetwork::None), Default::default());
    }
}
