//! The kinds of fault, with their needs and targets.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

use super::Target::{
    self, All, ControllersLeader, Founder, Majority, Minority, Node, One, SchedulerLeader,
    StoreLeader,
};
use crate::kubernetes::cluster::{Need, Plan};

/// A fault's row of the table.
struct Row {
    name: &'static str,
    needs: &'static [Need],
    targets: &'static [Target],
    members_min: usize,
    overlap: Overlap,
    description: &'static str,
}

/// Defines [`Fault`] from its rows, which have the columns of [`Row`].
macro_rules! faults {
    ($($fault:ident($name:literal, [$($need:ident),*], $targets:expr, $members_min:literal, $overlap:ident): $description:literal,)*) => {
        /// A kind of fault. Members are the voters of the store: masters and the witness.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Fault {
            $(#[doc = $description] $fault,)*
        }

        impl Fault {
            /// All faults.
            pub const ALL: &[Fault] = &[$(Fault::$fault),*];

            fn row(self) -> Row {
                match self {
                    $(Fault::$fault => Row {
                        name: $name,
                        needs: &[$(Need::$need),*],
                        targets: $targets,
                        members_min: $members_min,
                        overlap: Overlap::$overlap,
                        description: $description,
                    },)*
                }
            }
        }
    };
}

// Schedules follow the order of the rows, so a new fault goes last.
faults! {
    Kill("kill", [], MEMBERS, 1, Any): "SIGKILL of members",
    Pause("pause", [], MEMBERS, 1, Any): "SIGSTOP of members",
    PowerLoss("power-loss", [LoopDevices], MEMBERS, 1, Any): "members lose power, and all that they did not sync",
    Isolate("isolate", [Nftables], MINORITY, 2, Any): "members are cut off from the others; clients still reach all",
    OneWay("one-way", [Nftables], MINORITY, 2, Any): "members cannot send to the others, or cannot receive from them",
    Bridge("bridge", [Nftables], SINGLE, 3, Any): "two halves are connected only through one member",
    Ring("ring", [Nftables], &[All], 3, Any): "each member receives from a different majority",
    NodePartition("node-partition", [Nftables], &[Node], 1, Any): "a node is cut off from all masters, in one or both directions",
    NodeKill("node-kill", [], &[Node], 1, Any): "SIGKILL of a node's agent; its containers keep running",
    StaleAgent("stale-agent", [Nftables], &[Node], 2, Any): "a node's agent restarts and reaches only a master that is behind",
    RegionFence("region-fence", [], &[Node], 1, NoMaintenance): "the nodes of a region lose power, and the operator fences it",
    ClockJump("clock-jump", [Compiler], CLOCKS, 1, Any): "wall clocks jump by up to 262 s, and back",
    ClockDrift("clock-drift", [Compiler], CLOCKS, 1, Any): "wall clocks run up to 50 % fast or slow",
    SlowDisk("slow-disk", [LoopDevices, IoController], MEMBERS, 1, Any): "disks are throttled to a few writes per second",
    FullDisk("full-disk", [LoopDevices], MEMBERS, 1, Any): "disks have no space left",
    FailingDisk("failing-disk", [LoopDevices], MEMBERS, 1, Any): "disks fail every read and write",
    BitFlip("bit-flip", [], SINGLE, 3, NoMaintenance): "bits flip in one member's log and database; it repairs itself",
    MemoryStarvation("memory-starvation", [MemoryController], MINORITY, 1, Any): "members get a few MiB of further memory",
    CpuStarvation("cpu-starvation", [CpuController], MEMBERS, 1, Any): "members get 1 to 5 % of one CPU",
    Wan("wan", [Tun], &[All], 1, Any): "the delays of a WAN profile between three regions, with jitter and loss",
    WipedDisk("wiped-disk", [], &[Founder, StoreLeader, One], 3, NoMaintenance): "a member restarts with an empty disk; it is replaced",
    WrongKey("wrong-key", [], SINGLE, 1, NoMaintenance): "a master restarts with a wrong encryption key",
    Restore("restore", [], &[All], 1, None): "all masters are lost and restored from a backup",
    Recover("recover", [], SINGLE, 1, None): "all members but one are lost; `trireme recover` rebuilds the cluster",
    CertificateRotation("certificate-rotation", [], &[All], 1, NoMaintenance): "certificates, authorities and the encryption key are replaced",
    Upgrade("upgrade", [OldBinary], &[All], 1, NoMaintenance): "a rolling downgrade to an earlier release, and a rolling upgrade",
    HungDisk("hung-disk", [DiskDelay], MINORITY, 1, Any): "syncs and other disk calls block",
    // The repair of one of these two would end the other.
    SlowSync("slow-sync", [DiskDelay], MINORITY, 1, NoMaintenance): "every sync of a minority takes 400 ms",
    SlowSyncAll("slow-sync-all", [DiskDelay], &[All], 1, NoMaintenance): "every sync of all members takes 400 ms",
    MtuBlackHole("mtu-black-hole", [Nftables], MINORITY, 2, Any): "full-size packets from or to members are dropped",
    SlowLink("slow-link", [Nftables], MINORITY, 2, Any): "members reach the others at 256 kbit/s",
    ClockStep("clock-step", [Compiler], LEADERS, 1, Any): "a member's wall clock steps two minutes ahead",
    Stalls("stalls", [], LEADERS, 1, Any): "members stall for one second in every four",
    KillInCall("kill-in-call", [Containerd], &[Node], 1, Any): "SIGKILL of a node's agent, before or after a CSI call takes effect",
    DriverKill("driver-kill", [Containerd], &[Node], 1, Any): "a node's CSI driver dies, before or after a call takes effect",
    DriverErrors("driver-errors", [Containerd], &[Node], 1, Any): "one method of a node's CSI driver fails or hangs",
    MinorUpgrade("minor-upgrade", [OldBinary], &[All], 1, NoMaintenance): "a rollback, an upgrade and the switch to the next Kubernetes minor, with leaders killed",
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
const LEADERS: &[Target] = &[ControllersLeader, StoreLeader, SchedulerLeader];
const CLOCKS: &[Target] = &[
    StoreLeader,
    ControllersLeader,
    SchedulerLeader,
    Majority,
    Node,
];

impl Fault {
    /// The faults that wait for the CSI calls of the workload `volumes`.
    pub const IN_CSI_CALLS: &[Fault] = &[Fault::KillInCall, Fault::DriverKill, Fault::DriverErrors];

    /// The fault with this name.
    pub fn named(name: &str) -> Option<Fault> {
        Fault::ALL.iter().copied().find(|one| one.name() == name)
    }

    /// Its name in scenarios and histories.
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// One line for the user.
    pub fn description(self) -> &'static str {
        self.row().description
    }

    /// Its prerequisites. All but [`Need::OldBinary`], [`Need::Compiler`] and [`Need::DiskDelay`] imply root and the sandbox.
    pub fn needs(self) -> &'static [Need] {
        self.row().needs
    }

    /// The targets that a schedule chooses from. The first strike takes the first.
    pub(in crate::kubernetes) fn targets(self) -> &'static [Target] {
        self.row().targets
    }

    pub(super) fn overlap(self) -> Overlap {
        self.row().overlap
    }

    /// Whether it changes the release of the masters.
    pub(in crate::kubernetes) fn is_upgrade(self) -> bool {
        matches!(self, Fault::Upgrade | Fault::MinorUpgrade)
    }

    /// Whether its hosts, or their links, are certainly of no use while it lasts. Under the others they may still serve.
    pub(in crate::kubernetes) fn disables_hosts(self) -> bool {
        use Fault::*;
        let stops = [Kill, Pause, PowerLoss, NodeKill, RegionFence, WrongKey];
        let links = [Isolate, OneWay, Bridge, Ring, MtuBlackHole, NodePartition];
        let disks = [FullDisk, FailingDisk, HungDisk, WipedDisk];
        stops.contains(&self) || links.contains(&self) || disks.contains(&self)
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
        let members_min = fault.row().members_min;
        ensure!(
            voters >= members_min,
            "the fault {name} needs {members_min} members or more"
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
            (&[Fault::WipedDisk][..], 2, false, "3 members"),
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
