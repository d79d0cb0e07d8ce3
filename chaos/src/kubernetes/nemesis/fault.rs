//! The kinds of fault, with their needs and targets.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

use super::Target::{
    self, All, ControllersLeader, Founder, Majority, Minority, Node, One, SchedulerLeader,
    StoreLeader,
};
use crate::kubernetes::cluster::{Need, Plan};

/// A kind of fault. Members are the voters of the store: masters and the witness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// SIGKILL of members.
    Kill,
    /// SIGSTOP of members.
    Pause,
    /// Members lose power, and all that they did not sync.
    PowerLoss,
    /// Members are cut off from the others; clients still reach all.
    Isolate,
    /// Members cannot send to the others, or cannot receive from them.
    OneWay,
    /// Two halves are connected only through one member.
    Bridge,
    /// Each member receives from a different majority.
    Ring,
    /// A node is cut off from all masters, in one or both directions.
    NodePartition,
    /// SIGKILL of a node's agent; its containers keep running.
    NodeKill,
    /// A node's agent restarts and reaches only a master that is behind.
    StaleAgent,
    /// The nodes of a region lose power, and the operator fences it.
    RegionFence,
    /// Wall clocks jump by up to 262 s, and back.
    ClockJump,
    /// Wall clocks run up to 50 % fast or slow.
    ClockDrift,
    /// Disks are throttled to a few writes per second.
    SlowDisk,
    /// Disks have no space left.
    FullDisk,
    /// Disks fail every read and write.
    FailingDisk,
    /// Bits flip in one member's log and database; it repairs itself.
    BitFlip,
    /// Members get a few MiB of further memory.
    MemoryStarvation,
    /// Members get 1 to 5 % of one CPU.
    CpuStarvation,
    /// The delays of a WAN profile between three regions, with jitter and loss.
    Wan,
    /// A member restarts with an empty disk; it is replaced.
    WipedDisk,
    /// A master restarts with a wrong encryption key.
    WrongKey,
    /// All masters are lost and restored from a backup.
    Restore,
    /// All members but one are lost; `trireme recover` rebuilds the cluster.
    Recover,
    /// Certificates, authorities and the encryption key are replaced.
    CertificateRotation,
    /// A rolling downgrade to an earlier release, and a rolling upgrade.
    Upgrade,
    /// Syncs and other disk calls block.
    HungDisk,
    /// Every sync of a minority takes 400 ms.
    SlowSync,
    /// Every sync of all members takes 400 ms.
    SlowSyncAll,
    /// Full-size packets from or to members are dropped.
    MtuBlackHole,
    /// Members reach the others at 256 kbit/s.
    SlowLink,
    /// A member's wall clock steps two minutes ahead.
    ClockStep,
    /// Members stall for one second in every four.
    Stalls,
    /// SIGKILL of a node's agent, before or after a CSI call takes effect.
    KillInCall,
    /// A node's CSI driver dies, before or after a call takes effect.
    DriverKill,
    /// One method of a node's CSI driver fails or hangs.
    DriverErrors,
    /// A rollback, an upgrade and the switch to the next Kubernetes minor, with leaders killed.
    MinorUpgrade,
}

/// The faults that may run at the same time as one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Overlap {
    Any,
    /// Only those of `Any`.
    NoMaintenance,
    None,
}

const SINGLE: &[Target] = &[StoreLeader, ControllersLeader, SchedulerLeader, One];
const MINORITY: &[Target] = &[StoreLeader, ControllersLeader, SchedulerLeader, Minority];
const MEMBERS: &[Target] = &[
    StoreLeader,
    ControllersLeader,
    SchedulerLeader,
    Minority,
    Majority,
    All,
];

impl Fault {
    /// All faults.
    pub const ALL: &[Fault] = &[
        Fault::Kill,
        Fault::Pause,
        Fault::PowerLoss,
        Fault::Isolate,
        Fault::OneWay,
        Fault::Bridge,
        Fault::Ring,
        Fault::NodePartition,
        Fault::NodeKill,
        Fault::StaleAgent,
        Fault::RegionFence,
        Fault::ClockJump,
        Fault::ClockDrift,
        Fault::SlowDisk,
        Fault::FullDisk,
        Fault::FailingDisk,
        Fault::BitFlip,
        Fault::MemoryStarvation,
        Fault::CpuStarvation,
        Fault::Wan,
        Fault::WipedDisk,
        Fault::WrongKey,
        Fault::Restore,
        Fault::Recover,
        Fault::CertificateRotation,
        Fault::Upgrade,
        Fault::HungDisk,
        Fault::SlowSync,
        Fault::SlowSyncAll,
        Fault::MtuBlackHole,
        Fault::SlowLink,
        Fault::ClockStep,
        Fault::Stalls,
        Fault::KillInCall,
        Fault::DriverKill,
        Fault::DriverErrors,
        Fault::MinorUpgrade,
    ];

    /// The faults that wait for the CSI calls of the workload `volumes`.
    pub const IN_CSI_CALLS: &[Fault] = &[Fault::KillInCall, Fault::DriverKill, Fault::DriverErrors];

    /// The fault with this name.
    pub fn named(name: &str) -> Option<Fault> {
        Fault::ALL.iter().copied().find(|one| one.name() == name)
    }

    /// Its name in scenarios and histories.
    pub fn name(self) -> &'static str {
        self.texts().0
    }

    /// One line for the user.
    pub fn description(self) -> &'static str {
        self.texts().1
    }

    #[rustfmt::skip]
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Fault::Kill => ("kill", "SIGKILL of members"),
            Fault::Pause => ("pause", "SIGSTOP of members"),
            Fault::PowerLoss => ("power-loss", "members lose power, and all that they did not sync"),
            Fault::Isolate => ("isolate", "members are cut off from the others; clients still reach all"),
            Fault::OneWay => ("one-way", "members cannot send to the others, or cannot receive from them"),
            Fault::Bridge => ("bridge", "two halves are connected only through one member"),
            Fault::Ring => ("ring", "each member receives from a different majority"),
            Fault::NodePartition => ("node-partition", "a node is cut off from all masters, in one or both directions"),
            Fault::NodeKill => ("node-kill", "SIGKILL of a node's agent; its containers keep running"),
            Fault::StaleAgent => ("stale-agent", "a node's agent restarts and reaches only a master that is behind"),
            Fault::RegionFence => ("region-fence", "the nodes of a region lose power, and the operator fences it"),
            Fault::ClockJump => ("clock-jump", "wall clocks jump by up to 262 s, and back"),
            Fault::ClockDrift => ("clock-drift", "wall clocks run up to 50 % fast or slow"),
            Fault::SlowDisk => ("slow-disk", "disks are throttled to a few writes per second"),
            Fault::FullDisk => ("full-disk", "disks have no space left"),
            Fault::FailingDisk => ("failing-disk", "disks fail every read and write"),
            Fault::BitFlip => ("bit-flip", "bits flip in one member's log and database; it repairs itself"),
            Fault::MemoryStarvation => ("memory-starvation", "members get a few MiB of further memory"),
            Fault::CpuStarvation => ("cpu-starvation", "members get 1 to 5 % of one CPU"),
            Fault::Wan => ("wan", "the delays of a WAN profile between three regions, with jitter and loss"),
            Fault::WipedDisk => ("wiped-disk", "a member restarts with an empty disk; it is replaced"),
            Fault::WrongKey => ("wrong-key", "a master restarts with a wrong encryption key"),
            Fault::Restore => ("restore", "all masters are lost and restored from a backup"),
            Fault::Recover => ("recover", "all members but one are lost; `trireme recover` rebuilds the cluster"),
            Fault::CertificateRotation => ("certificate-rotation", "certificates, authorities and the encryption key are replaced"),
            Fault::Upgrade => ("upgrade", "a rolling downgrade to an earlier release, and a rolling upgrade"),
            Fault::HungDisk => ("hung-disk", "syncs and other disk calls block"),
            Fault::SlowSync => ("slow-sync", "every sync of a minority takes 400 ms"),
            Fault::SlowSyncAll => ("slow-sync-all", "every sync of all members takes 400 ms"),
            Fault::MtuBlackHole => ("mtu-black-hole", "full-size packets from or to members are dropped"),
            Fault::SlowLink => ("slow-link", "members reach the others at 256 kbit/s"),
            Fault::ClockStep => ("clock-step", "a member's wall clock steps two minutes ahead"),
            Fault::Stalls => ("stalls", "members stall for one second in every four"),
            Fault::KillInCall => ("kill-in-call", "SIGKILL of a node's agent, before or after a CSI call takes effect"),
            Fault::DriverKill => ("driver-kill", "a node's CSI driver dies, before or after a call takes effect"),
            Fault::DriverErrors => ("driver-errors", "one method of a node's CSI driver fails or hangs"),
            Fault::MinorUpgrade => ("minor-upgrade", "a rollback, an upgrade and the switch to the next Kubernetes minor, with leaders killed"),
        }
    }

    /// Its prerequisites. All but [`Need::OldBinary`], [`Need::Compiler`] and [`Need::DiskDelay`] imply root and the sandbox.
    pub fn needs(self) -> &'static [Need] {
        match self {
            Fault::Kill
            | Fault::Pause
            | Fault::NodeKill
            | Fault::RegionFence
            | Fault::BitFlip
            | Fault::WipedDisk
            | Fault::WrongKey
            | Fault::Restore
            | Fault::Recover
            | Fault::Stalls
            | Fault::CertificateRotation => &[],
            Fault::HungDisk | Fault::SlowSync | Fault::SlowSyncAll => &[Need::DiskDelay],
            Fault::PowerLoss | Fault::FullDisk | Fault::FailingDisk => &[Need::LoopDevices],
            Fault::Isolate
            | Fault::OneWay
            | Fault::Bridge
            | Fault::Ring
            | Fault::NodePartition
            | Fault::MtuBlackHole
            | Fault::SlowLink
            | Fault::StaleAgent => &[Need::Nftables],
            Fault::ClockJump | Fault::ClockDrift | Fault::ClockStep => &[Need::Compiler],
            Fault::SlowDisk => &[Need::LoopDevices, Need::IoController],
            Fault::MemoryStarvation => &[Need::MemoryController],
            Fault::CpuStarvation => &[Need::CpuController],
            Fault::Wan => &[Need::Tun],
            Fault::KillInCall | Fault::DriverKill | Fault::DriverErrors => &[Need::Containerd],
            Fault::Upgrade | Fault::MinorUpgrade => &[Need::OldBinary],
        }
    }

    /// The targets that a schedule chooses from. The first strike takes the first.
    pub(in crate::kubernetes) fn targets(self) -> &'static [Target] {
        match self {
            Fault::Kill
            | Fault::Pause
            | Fault::PowerLoss
            | Fault::SlowDisk
            | Fault::FullDisk
            | Fault::FailingDisk
            | Fault::CpuStarvation => MEMBERS,
            Fault::Isolate
            | Fault::OneWay
            | Fault::MemoryStarvation
            | Fault::HungDisk
            | Fault::SlowSync
            | Fault::MtuBlackHole
            | Fault::SlowLink => MINORITY,
            Fault::ClockStep | Fault::Stalls => &[ControllersLeader, StoreLeader, SchedulerLeader],
            Fault::Bridge | Fault::BitFlip | Fault::WrongKey | Fault::Recover => SINGLE,
            Fault::Ring
            | Fault::Wan
            | Fault::Restore
            | Fault::CertificateRotation
            | Fault::SlowSyncAll
            | Fault::Upgrade
            | Fault::MinorUpgrade => &[All],
            Fault::NodePartition
            | Fault::NodeKill
            | Fault::StaleAgent
            | Fault::RegionFence
            | Fault::KillInCall
            | Fault::DriverKill
            | Fault::DriverErrors => &[Node],
            Fault::ClockJump | Fault::ClockDrift => &[
                StoreLeader,
                ControllersLeader,
                SchedulerLeader,
                Majority,
                Node,
            ],
            Fault::WipedDisk => &[Founder, StoreLeader, One],
        }
    }

    pub(super) fn overlap(self) -> Overlap {
        match self {
            Fault::RegionFence
            | Fault::BitFlip
            | Fault::WipedDisk
            | Fault::WrongKey
            | Fault::CertificateRotation
            | Fault::Upgrade
            | Fault::MinorUpgrade => Overlap::NoMaintenance,
            // The repair of one would end the other.
            Fault::SlowSync | Fault::SlowSyncAll => Overlap::NoMaintenance,
            Fault::Restore | Fault::Recover => Overlap::None,
            _ => Overlap::Any,
        }
    }

    /// Whether it changes the release of the masters.
    pub(in crate::kubernetes) fn is_upgrade(self) -> bool {
        matches!(self, Fault::Upgrade | Fault::MinorUpgrade)
    }

    /// Whether it hits exactly one member, whatever the target.
    pub(super) fn is_single(self) -> bool {
        self.targets() == SINGLE || self == Fault::WipedDisk
    }
}

/// The prerequisites of all these faults.
pub fn needs(faults: &[Fault]) -> BTreeSet<Need> {
    let needs = faults.iter().flat_map(|fault| fault.needs());
    needs.copied().collect()
}

/// Checks that the faults suit the cluster and each other.
///
/// # Errors
///
/// Names the first fault that does not.
pub fn validate(faults: &[Fault], plan: &Plan) -> Result<()> {
    let voters = plan.masters + usize::from(plan.witness);
    let has_upgrade = faults.iter().any(|fault| fault.is_upgrade());
    ensure!(
        !faults.contains(&Fault::Upgrade) || !faults.contains(&Fault::MinorUpgrade),
        "the faults upgrade and minor-upgrade exclude each other: a finalized cluster cannot roll back"
    );
    for fault in faults {
        let name = fault.name();
        let needs_quorum = matches!(
            fault,
            Fault::BitFlip | Fault::WipedDisk | Fault::Bridge | Fault::Ring
        );
        ensure!(
            !needs_quorum || voters >= 3,
            "the fault {name} needs three members or more"
        );
        let needs_peer = matches!(
            fault,
            Fault::Isolate
                | Fault::OneWay
                | Fault::StaleAgent
                | Fault::MtuBlackHole
                | Fault::SlowLink
        );
        ensure!(
            !needs_peer || voters >= 2,
            "the fault {name} needs two members or more"
        );
        let has_nodes = plan.hollow_nodes + plan.real_nodes > 0;
        ensure!(
            has_nodes || fault.targets() != [Node],
            "the fault {name} needs a node"
        );
        ensure!(
            fault.needs().iter().all(|need| plan.needs.contains(need)),
            "the cluster is not planned for the fault {name}"
        );
        let writes_new_format = matches!(fault, Fault::Restore | Fault::Recover);
        ensure!(
            plan.old_masters == 0 || !(writes_new_format || fault.is_upgrade()),
            "the fault {name} needs masters of one release"
        );
        ensure!(
            !writes_new_format || !has_upgrade,
            "the faults {name} and upgrade exclude each other: an earlier release may not read the result"
        );
    }
    ensure!(
        !plan.witness || !has_upgrade,
        "the fault upgrade needs a cluster without a witness"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedules_and_histories_use_the_same_names() {
        for fault in Fault::ALL {
            assert_eq!(serde_json::json!(fault), fault.name());
            assert_eq!(Fault::named(fault.name()), Some(*fault));
        }
    }

    #[test]
    fn faults_that_do_not_suit_the_cluster_are_rejected() {
        let check = |faults: &[Fault], masters, witness| {
            let mut plan = Plan::new("trireme", "run");
            (plan.masters, plan.witness, plan.needs) = (masters, witness, needs(faults));
            plan.hollow_nodes = 0;
            validate(faults, &plan).map_err(|error| error.to_string())
        };
        assert_eq!(check(&[Fault::WipedDisk, Fault::Restore], 2, true), Ok(()));
        for (faults, masters, witness, message) in [
            (&[Fault::WipedDisk][..], 2, false, "three members"),
            (&[Fault::NodeKill], 3, false, "needs a node"),
            (&[Fault::Upgrade, Fault::Recover], 3, false, "exclude"),
            (&[Fault::Upgrade], 2, true, "without a witness"),
        ] {
            let error = check(faults, masters, witness).unwrap_err();
            assert!(error.contains(message), "{error}");
        }
        let unplanned = validate(&[Fault::PowerLoss], &Plan::new("trireme", "run"));
        assert!(unplanned.unwrap_err().to_string().contains("not planned"));
    }
}
