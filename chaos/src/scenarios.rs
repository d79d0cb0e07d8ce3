//! The table of scenarios: workload by fault by checkers.

use crate::cluster::Disks;
use crate::evidence::Check;
use crate::faults::{FAULTS, Fault, GRAY_FAULTS};
use crate::workloads::{WORKLOADS, Workload};

/// What a run does.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// `workload-fault`.
    pub name: String,
    /// What clients do.
    pub workload: Workload,
    /// What strikes, in turn.
    pub faults: Vec<Fault>,
    /// Checkers beyond those that always run.
    pub checks: Vec<Check>,
    /// Least size of values: large where a disk is to fill.
    pub value_bytes: usize,
    /// Whether history is compacted all the time.
    pub compacts: bool,
    /// Whether each fault strikes once and stays on.
    pub is_lasting: bool,
}

/// Each member's disk where it has one: room for preallocated logs and an emergency reserve.
const DISK_BYTES: u64 = 768 << 20;

/// All scenarios: every workload, and `compaction`, without faults, with each fault, and with
/// groups of faults: `partitions`, `crashes`, `churn`, `mixed` and `gray`. Under `lasting` they stay on.
pub fn all() -> Vec<Scenario> {
    let faults = groups();
    let mut all = Vec::new();
    for (name, faults) in &faults {
        let is_lasting = name.starts_with("lasting");
        let scenario = |name: String, workload: Workload, compacts| Scenario {
            name,
            workload,
            faults: faults.clone(),
            checks: workload.checks(),
            value_bytes: if faults.contains(&Fault::DiskFull) {
                16 << 10
            } else {
                0
            },
            compacts,
            is_lasting,
        };
        for workload in WORKLOADS {
            let name = format!("{}-{name}", workload.name());
            all.push(scenario(name, *workload, false));
        }
        all.push(scenario(
            format!("compaction-{name}"),
            Workload::Watch,
            true,
        ));
    }
    all
}

fn groups() -> Vec<(String, Vec<Fault>)> {
    let all = |wanted: &dyn Fn(Fault) -> bool| -> Vec<Fault> {
        let faults = FAULTS.iter().copied();
        faults.filter(|fault| wanted(*fault)).collect()
    };
    let single = FAULTS.iter().chain(GRAY_FAULTS);
    let mut groups: Vec<_> = single.map(|f| (f.name(), vec![*f])).collect();
    groups.extend([
        ("none", vec![]),
        ("crashes", all(&is_crash)),
        ("partitions", all(&Fault::needs_networks)),
        ("churn", all(&|f| f.needs_spare() || f == Fault::MoveLeader)),
        // A disk is small or mortal.
        ("mixed", all(&|f| !f.needs_small_disks())),
        ("gray", GRAY_FAULTS.to_vec()),
    ]);
    let clean = [
        Fault::KillLeader,
        Fault::PauseLeader,
        Fault::IsolateLeader,
        Fault::MuteLeader,
        Fault::DeafLeader,
    ];
    let lasting = [&clean, GRAY_FAULTS].concat();
    groups.push(("lasting", lasting.clone()));
    let groups = groups
        .into_iter()
        .map(|(name, faults)| (name.to_owned(), faults));
    let alone = |fault: Fault| (format!("lasting-{}", fault.name()), vec![fault]);
    groups.chain(lasting.into_iter().map(alone)).collect()
}

fn is_crash(fault: Fault) -> bool {
    matches!(
        fault,
        Fault::KillOne | Fault::KillLeader | Fault::KillAll | Fault::TornTail
    )
}

/// The scenario of this name.
pub fn find(name: &str) -> Option<Scenario> {
    all().into_iter().find(|scenario| scenario.name == name)
}

impl Scenario {
    /// Whether members need networks of their own.
    pub fn needs_networks(&self) -> bool {
        self.faults.iter().any(|fault| fault.needs_networks())
    }

    /// Whether members need disks that can be delayed.
    pub fn needs_disk_delays(&self) -> bool {
        self.faults.iter().any(|fault| fault.needs_disk_delays())
    }

    /// The disks that members need.
    pub fn disks(&self) -> Disks {
        if self.faults.iter().any(|fault| fault.needs_small_disks()) {
            Disks::Small(DISK_BYTES)
        } else if self.faults.iter().any(|fault| fault.needs_mortal_disks()) {
            Disks::Mortal(DISK_BYTES)
        } else {
            Disks::Shared
        }
    }

    /// Places that members need to join.
    pub fn spares(&self) -> usize {
        usize::from(self.faults.iter().any(|fault| fault.needs_spare()))
    }

    /// Whether it can run only in a sandbox.
    pub fn needs_sandbox(&self) -> bool {
        self.needs_networks() || self.disks() != Disks::Shared
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_found() {
        let all = all();
        let names: std::collections::BTreeSet<_> = all.iter().map(|s| &s.name).collect();
        assert_eq!(names.len(), all.len());
        assert!(find("register-isolate-leader").is_some_and(|s| s.needs_networks()));
        assert!(find("set-kill-all").is_some_and(|s| !s.needs_sandbox()));
        assert!(find("compaction-partitions").is_some_and(|s| s.compacts));
        assert!(find("append-mixed").is_some_and(|s| s.faults.len() == FAULTS.len() - 1));
    }
}
