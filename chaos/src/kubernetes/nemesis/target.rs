//! The hosts that a strike hits.

use serde::{Deserialize, Serialize};

use super::{Fault, Strike};
use crate::dice::Dice;
use crate::kubernetes::cluster::{Cluster, Host, Role};
use crate::liveness::Impact;

/// The hosts of a strike, by role. A random member stands in for a leader that is not known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    /// The Raft leader.
    StoreLeader,
    /// The master that runs the controllers.
    ControllersLeader,
    /// The master that runs the scheduler.
    SchedulerLeader,
    /// The master that ran `trireme init`.
    Founder,
    /// A random member.
    One,
    /// The largest minority of the members, at least one.
    Minority,
    /// The smallest majority of the members.
    Majority,
    /// All members.
    All,
    /// A random node; a real one if there is any.
    Node,
}

/// The hosts that a strike hits now, ordered by index.
pub(super) async fn resolve<'a>(
    cluster: &'a Cluster,
    strike: &Strike,
    dice: &mut Dice,
) -> Vec<&'a Host> {
    let (fault, target) = (strike.fault, strike.target);
    let mut hosts = match (fault, target) {
        (Fault::WrongKey | Fault::Recover, _) => cluster.masters(),
        (_, Target::Node) if !fault.is_single() => cluster.node_hosts(),
        _ => cluster.members(),
    };
    if hosts.iter().any(|host| host.role == Role::RealNode) {
        hosts.retain(|host| host.role == Role::RealNode);
    }
    dice.shuffle(&mut hosts);
    let first = match target {
        Target::StoreLeader => cluster.leaders().await.store,
        Target::ControllersLeader => cluster.leaders().await.controllers,
        Target::SchedulerLeader => cluster.leaders().await.scheduler,
        Target::Founder => Some(cluster.founder().name.clone()),
        _ => None,
    };
    hosts.sort_by_key(|host| Some(&host.name) != first.as_ref());
    hosts.truncate(count(fault, target, hosts.len()));
    hosts.sort_by_key(|host| host.index);
    hosts
}

/// What a strike against these hosts impairs.
pub(super) fn impact(cluster: &Cluster, fault: Fault, hosts: &[&Host]) -> Impact {
    let named = |hosts: &[&Host]| Impact::Hosts(hosts.iter().map(|one| one.name.clone()).collect());
    match fault {
        Fault::Bridge | Fault::Upgrade | Fault::MinorUpgrade if cluster.members().len() >= 3 => {
            Impact::SomeMinority
        }
        Fault::SlowSyncAll => Impact::Slowdown,
        // The node must stay Ready.
        Fault::DriverKill | Fault::DriverErrors => named(&[]),
        Fault::RegionFence => named(&cluster.node_hosts()),
        Fault::StaleAgent | Fault::Restore | Fault::Recover | Fault::CertificateRotation => {
            Impact::Everything
        }
        _ => named(hosts),
    }
}

/// The number of hosts among the candidates.
fn count(fault: Fault, target: Target, candidates: usize) -> usize {
    match target {
        _ if fault.is_single() => 1,
        Target::Minority => (candidates.saturating_sub(1) / 2).max(1),
        Target::Majority => candidates / 2 + 1,
        Target::All => candidates,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_destroyed_on_one_member_whatever_the_target() {
        let targets = [Target::One, Target::Minority, Target::Majority, Target::All];
        let counts = |fault, members| targets.map(|target| count(fault, target, members));
        assert_eq!(counts(Fault::Kill, 3), [1, 1, 2, 3]);
        assert_eq!(counts(Fault::Kill, 4), [1, 1, 3, 4]);
        assert_eq!(counts(Fault::Kill, 5), [1, 2, 3, 5]);
        assert_eq!(counts(Fault::WipedDisk, 5), [1; 4]);
        assert_eq!(counts(Fault::BitFlip, 5), [1; 4]);
    }
}
