//! The layout of a cluster under test.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::{Need, Role};

const MASTERS_MAX: usize = 9;
/// Each node is a process with an address in the sandbox's subnet.
const NODES_MAX: usize = 100;

/// The layout of a cluster.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The `trireme` under test.
    pub binary: PathBuf,
    /// An earlier release. With [`Need::OldBinary`] it founds the cluster, so that masters can roll back to it.
    pub old_binary: Option<PathBuf>,
    /// The number of masters that keep running the earlier release.
    pub old_masters: usize,
    /// Whether the founder first runs with the oldest `emulated-version`, in place of an earlier release.
    pub emulates_old_release: bool,
    /// The name of a planted bug.
    pub mutant: Option<String>,
    /// Whether each duty is made to fail, before any fault. The binary must have planted bugs.
    pub fails_duties: bool,
    /// The number of masters.
    pub masters: usize,
    /// Whether a witness votes too.
    pub witness: bool,
    /// The number of hollow nodes.
    pub hollow_nodes: usize,
    /// The number of nodes with containerd.
    pub real_nodes: usize,
    /// Settings of all masters. `{name}` in a value stands for the master's name.
    pub settings: Vec<(String, String)>,
    /// Settings of all nodes, likewise.
    pub node_settings: Vec<(String, String)>,
    /// The needs of the faults. Loop disks and wrong clocks are set up only if they are listed.
    pub needs: BTreeSet<Need>,
    /// The directory of logs and data.
    pub dir: PathBuf,
}

impl Plan {
    /// Three masters and three hollow nodes.
    pub fn new(binary: impl Into<PathBuf>, dir: impl Into<PathBuf>) -> Plan {
        Plan {
            binary: binary.into(),
            old_binary: None,
            old_masters: 0,
            emulates_old_release: false,
            mutant: None,
            fails_duties: false,
            masters: 3,
            witness: false,
            hollow_nodes: 3,
            real_nodes: 0,
            settings: Vec::new(),
            node_settings: Vec::new(),
            needs: BTreeSet::new(),
            dir: dir.into(),
        }
    }

    /// One sentence for each need that this machine does not meet.
    pub fn missing(&self) -> Vec<String> {
        let needs = self.all_needs().into_iter();
        needs.filter_map(|need| need.missing(self)).collect()
    }

    /// Whether the cluster must run in the sandbox.
    pub fn wants_sandbox(&self) -> bool {
        self.all_needs().contains(&Need::Namespaces)
    }

    fn all_needs(&self) -> BTreeSet<Need> {
        let mut needs = self.needs.clone();
        if self.real_nodes > 0 {
            needs.insert(Need::Containerd);
        }
        if needs
            .iter()
            .any(|need| !matches!(need, Need::OldBinary | Need::Compiler | Need::DiskDelay))
        {
            needs.extend([Need::Root, Need::Namespaces, Need::Nftables]);
        }
        needs
    }

    /// The release that founds the cluster, if it is not the one under test.
    pub(in crate::kubernetes) fn old_release(&self) -> Option<&Path> {
        let old = self.old_binary.as_deref();
        old.filter(|_| self.needs.contains(&Need::OldBinary))
    }

    pub(super) fn validate(&self) -> Result<()> {
        ensure!(
            (1..=MASTERS_MAX).contains(&self.masters),
            "{} masters are out of range: use 1 to {MASTERS_MAX}",
            self.masters
        );
        ensure!(
            self.hollow_nodes.saturating_add(self.real_nodes) <= NODES_MAX,
            "too many nodes: use up to {NODES_MAX}"
        );
        Ok(())
    }

    /// Makes the paths absolute, since commands in other namespaces start in another directory.
    pub(super) fn resolve_paths(&mut self) -> Result<()> {
        let paths = [&mut self.dir, &mut self.binary].into_iter();
        for path in paths.chain(&mut self.old_binary) {
            *path = path
                .canonicalize()
                .with_context(|| format!("open {}", path.display()))?;
        }
        Ok(())
    }

    /// The names and roles of the hosts.
    pub(super) fn roles(&self) -> Vec<(String, Role)> {
        let numbered = |prefix: &'static str, count: usize, role: Role| {
            (1..=count).map(move |number| (format!("{prefix}-{number}"), role))
        };
        numbered("master", self.masters, Role::Master)
            .chain(self.witness.then(|| ("witness".into(), Role::Witness)))
            .chain(numbered("node", self.real_nodes, Role::RealNode))
            .chain(numbered("hollow", self.hollow_nodes, Role::HollowNode))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_needs_an_old_binary_but_no_sandbox() {
        let mut plan = Plan::new("trireme", "run");
        assert_eq!(plan.missing(), [""; 0]);
        plan.needs.insert(Need::OldBinary);
        assert!(!plan.wants_sandbox());
        assert!(plan.missing()[0].contains("earlier release"));
        plan.old_binary = Some("/nonexistent/trireme".into());
        assert!(plan.missing()[0].contains("/nonexistent/trireme"));
        plan.old_binary = std::env::current_exe().ok();
        assert_eq!(plan.missing(), [""; 0]);
        plan.real_nodes = 1;
        assert!(plan.wants_sandbox());
    }

    #[test]
    fn invalid_layouts_are_rejected() {
        let error = |change: fn(&mut Plan)| {
            let mut plan = Plan::new("trireme", "run");
            change(&mut plan);
            plan.validate().unwrap_err().to_string()
        };
        assert!(error(|plan| plan.masters = 0).contains("use 1 to 9"));
        assert!(error(|plan| plan.real_nodes = usize::MAX).contains("too many nodes"));
    }
}
