//! The table of scenarios: workload by fault by checkers.

use harness::cluster::Disks;
use harness::cluster::Effect::{
    Deaf, FullDisk, HungDisk, Isolate, Kill, Mute, Pause, PowerLoss, SlowSyncs,
};

use crate::evidence::Check;
use crate::faults::Action::{Hold, Tear};
use crate::faults::{FAULTS, Fault, GRAY_FAULTS, Victim};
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
            value_bytes: if faults.iter().any(|f| f.action == Hold(FullDisk)) {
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
    let mut groups: Vec<_> = single.map(|f| (f.name, vec![*f])).collect();
    groups.extend([
        ("none", vec![]),
        ("crashes", all(&|f| matches!(f.action, Hold(Kill) | Tear))),
        ("partitions", all(&Fault::needs_networks)),
        ("churn", all(&Fault::is_over)),
        // A disk is small or mortal.
        ("mixed", all(&|f| f.action != Hold(FullDisk))),
        ("gray", GRAY_FAULTS.to_vec()),
    ]);
    let clean = all(&|f| {
        f.victim == Victim::Leader && matches!(f.action, Hold(Kill | Pause | Isolate | Mute | Deaf))
    });
    let lasting = [&clean[..], GRAY_FAULTS].concat();
    groups.push(("lasting", lasting.clone()));
    let groups = groups
        .into_iter()
        .map(|(name, faults)| (name.to_owned(), faults));
    let alone = |fault: Fault| (format!("lasting-{}", fault.name), vec![fault]);
    groups.chain(lasting.into_iter().map(alone)).collect()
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
        self.faults
            .iter()
            .any(|f| matches!(f.action, Hold(HungDisk | SlowSyncs(_))))
    }

    /// The disks that members need.
    pub fn disks(&self) -> Disks {
        if self.faults.iter().any(|f| f.action == Hold(FullDisk)) {
            Disks::Small(DISK_BYTES)
        } else if self.faults.iter().any(|f| f.action == Hold(PowerLoss)) {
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
        let names = |name| Vec::from_iter(find(name).unwrap().faults.iter().map(|f| f.name));
        assert_eq!(
            names("set-crashes").join(" "),
            "kill-one kill-leader kill-all torn-tail"
        );
        assert_eq!(names("set-lasting").len(), 5 + GRAY_FAULTS.len());
    }
}
