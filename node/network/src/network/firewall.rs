//! The pod network's packet rules: masquerading, and passage through a host firewall.
//!
//! A drop in any table is final, so an accept in ours cannot override Docker, ufw or firewalld.
//! Our table marks pod traffic, and one rule in their chains accepts the mark just before they
//! block all that remains. The administrator's more specific rules still come first.
//!
//! - `placement`, `firewalld`: where that rule belongs
//! - `iptables`, `nftables`: reading and editing each kind of firewall
//! - `samples`, `trace`: what a firewall still blocks

mod firewalld;
mod iptables;
mod nftables;
mod placement;
mod samples;
mod trace;

use std::io;

use node_base::ports::Protocol;
use seams::Tasks;
use tokio::time::sleep;

pub(super) use self::samples::{Link, Sample, samples, wireguard_samples};
use super::nft::{Field, Hook, Loaded, Object, Statement, Table};
use super::plan::Plan;
use super::{CHECK_INTERVAL, Family, MASQUERADE_MARK, TUNNEL_LINKS, wireguard};

const TABLE: Table = Table {
    family: None,
    name: "trireme-pods",
};

/// The packet mark of traffic that host firewalls are to accept. `portmap` uses 0x2000.
const ADMIT_MARK: u32 = 0x1000;
/// After iptables' `mangle` table, which may overwrite marks, and before the usual filter chains.
pub(super) const MARK_PRIORITY: i32 = -140;

/// Bounds a fight with a program that deletes the accept rules.
const MAX_PASSES: usize = 8;

/// The agent's table, and its rules in host firewalls.
#[derive(Default)]
pub(super) struct Firewall {
    loaded: Option<Loaded>,
    /// The host's firewalls as [`Self::admit`] last found them.
    seen: Option<nftables::Snapshot>,
}

const REMEDY: &str = "add the cluster's pod range to firewalld's zone `trusted`";

/// Pod traffic that a host firewall does not accept, the most serious kind first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(super) enum Obstacle {
    /// Pods cannot work, and only the firewall's owner can change that.
    #[error("the nftables table {table} is locked and blocks {traffic}; {REMEDY}")]
    Locked { table: String, traffic: String },
    #[error("the nftables table {table} blocks {traffic}; open that port")]
    PortClosed { table: String, traffic: String },
    /// It may be deliberate.
    #[error("the nftables table {table} blocks {traffic}; to admit that, {REMEDY}")]
    Blocked { table: String, traffic: String },
    #[error("cannot tell whether the nftables table {table} blocks {traffic}")]
    Undecided { table: String, traffic: String },
}

/// The traffic that needs a rule in a host firewall.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Traffic {
    /// From and to pods, and through Services.
    Forwarded,
    /// The pods' queries to cluster DNS, which the node answers itself.
    Dns,
}

impl Traffic {
    const ALL: [Self; 2] = [Self::Forwarded, Self::Dns];

    /// Identifies the agent's rule.
    fn comment(self) -> &'static str {
        match self {
            Self::Forwarded => "trireme-pods",
            Self::Dns => "trireme-dns",
        }
    }
}

impl Firewall {
    /// Loads or repairs the agent's table.
    pub(super) async fn ensure(&mut self, tasks: &Tasks, plan: &Plan) -> io::Result<()> {
        TABLE.ensure(tasks, &mut self.loaded, rules(plan)).await
    }

    /// Adds the accept rules that host firewalls lack. A failure in one does not stop the others.
    pub(super) async fn admit(&mut self, tasks: &Tasks, plan: &Plan) -> io::Result<()> {
        // Until nothing changes: after a reload, a firewall looks as it did before the edit.
        for _ in 0..MAX_PASSES {
            let snapshot = tasks.blocking(nftables::Snapshot::read).await?;
            self.admit_once(tasks, plan, snapshot.clone()).await?;
            if tasks.blocking(|| snapshot.if_current()).await?.is_some() {
                break;
            }
        }
        Ok(())
    }

    async fn admit_once(
        &mut self,
        tasks: &Tasks,
        plan: &Plan,
        snapshot: nftables::Snapshot,
    ) -> io::Result<()> {
        self.seen = Some(snapshot.clone());
        let mut filters = snapshot.filters;
        filters.retain(nftables::Filter::may_need_repair);
        let mut result = Ok(());
        for family in Family::ALL {
            if !plan.pod_cidrs.iter().any(|cidr| family.has(cidr.addr())) {
                filters.retain(|filter| filter.table().family != Some(family));
                continue;
            }
            let has_filter = filters.iter().any(|filter| filter.is_of_iptables(family));
            if !has_filter && !iptables::has_legacy_table(tasks, family).await? {
                continue;
            }
            let is_in_charge = iptables::admit(tasks, family).await;
            // A rule in nftables' own form can make the table unreadable to iptables.
            if !matches!(is_in_charge, Ok(false)) {
                filters.retain(|filter| !filter.is_of_iptables(family));
            }
            result = result.and(is_in_charge.map(drop));
        }
        for filter in filters {
            result = result.and(tasks.blocking(move || filter.admit()).await);
        }
        result
    }

    /// The most serious obstacle that [`Self::admit`] has left.
    pub(super) async fn check(
        &self,
        tasks: &Tasks,
        samples: Vec<Sample>,
    ) -> io::Result<Option<Obstacle>> {
        let seen = self.seen.clone();
        let check = move || {
            let mut obstacles = Vec::new();
            for filter in seen.into_iter().flat_map(|seen| seen.filters) {
                if filter.needs_check() {
                    obstacles.extend(filter.obstacles(&samples)?);
                }
            }
            Ok(obstacles.into_iter().min())
        };
        tasks.blocking(check).await
    }

    /// Returns once the agent's table or a host firewall has changed, or cannot be read.
    pub(super) async fn changed(&self, tasks: &Tasks) {
        let (mut loaded, mut seen) = (self.loaded, self.seen.clone());
        loop {
            sleep(CHECK_INTERVAL).await;
            if let Some(loaded) = &mut loaded
                && !matches!(loaded.is_intact(tasks).await, Ok(true))
            {
                return;
            }
            if let Some(snapshot) = seen.take() {
                match tasks.blocking(move || snapshot.if_current()).await {
                    Ok(Some(snapshot)) => seen = Some(snapshot),
                    Ok(None) | Err(_) => return,
                }
            }
        }
    }
}

/// Removes the agent's table, and its rules in host firewalls.
pub(super) async fn remove(tasks: &Tasks) -> io::Result<()> {
    withdraw(tasks).await;
    TABLE.remove(tasks).await
}

/// Removes the agent's rules from host firewalls. Another program's broken table must not stop
/// a reset, so a failure is only logged.
pub(super) async fn withdraw(tasks: &Tasks) {
    if let Err(error) = try_withdraw(tasks).await {
        tracing::warn!(%error, "cannot remove the agent's rules from the host firewall");
    }
}

async fn try_withdraw(tasks: &Tasks) -> io::Result<()> {
    let filters = tasks.blocking(nftables::Snapshot::read).await?.filters;
    let mut result = Ok(());
    for family in Family::ALL {
        let has_table = filters.iter().any(|filter| filter.is_of_iptables(family));
        if has_table || iptables::has_legacy_table(tasks, family).await? {
            result = result.and(iptables::withdraw(tasks, family).await);
        }
    }
    result.and(tasks.blocking(nftables::withdraw).await)
}

/// The contents of [`TABLE`].
fn rules(plan: &Plan) -> Vec<Object> {
    use Statement::{HasAnyBit, Is, IsNot, LinkIs, Outside, Within};
    const MARK: Statement = Statement::SetMarkBits(ADMIT_MARK);
    let mut input = Vec::new();
    let (mut masquerade, mut forward) = (Vec::new(), Vec::new());
    for cidr in &plan.pod_cidrs {
        let ip = Family::of(cidr.addr());
        let if_pod = |field, rest: &[Statement]| {
            [&[Statement::family(ip), Within(field, vec![*cidr])], rest].concat()
        };
        let leaves_cluster = [
            Outside(Field::Destination(ip), ip.ranges(&plan.cluster_cidrs)),
            IsNot(Field::DestinationType, Field::MULTICAST),
            Statement::Masquerade,
        ];
        masquerade.push(if_pod(Field::Source(ip), &leaves_cluster));
        let is_foreign = [
            Statement::family(ip),
            Outside(Field::Source(ip), vec![*cidr]),
            Statement::Masquerade,
        ];
        // Replies to another address of the node would miss the tunnel, so `rp_filter` drops it. Other machines keep
        // theirs, for `ipBlock`.
        let from_node = [
            LinkIs(Field::OutputLinkName, TUNNEL_LINKS.into()),
            Is(Field::SourceType, Field::LOCAL),
        ];
        masquerade.push([&from_node[..], &is_foreign].concat());
        // WireGuard's peers accept only this range from the node.
        let is_encrypted = [LinkIs(Field::OutputLinkName, wireguard::DEVICE.into())];
        masquerade.push([&is_encrypted[..], &is_foreign].concat());
        forward.push(if_pod(Field::Source(ip), &[MARK]));
        forward.push(if_pod(Field::Destination(ip), &[MARK]));
        for protocol in [Protocol::Udp, Protocol::Tcp] {
            // Unlike those to another name server on the node, cluster DNS queries are untracked.
            let is_query = [
                Statement::protocol(protocol),
                Is(Field::DestinationPort, crate::dns::PORT.into()),
                HasAnyBit(Field::ConnectionState, Field::UNTRACKED),
                MARK,
            ];
            input.push(if_pod(Field::Source(ip), &is_query));
        }
    }
    forward.push(vec![
        HasAnyBit(Field::Mark, MASQUERADE_MARK),
        Statement::SetConnectionMarkBits(ADMIT_MARK),
    ]);
    forward.push(vec![HasAnyBit(Field::ConnectionMark, ADMIT_MARK), MARK]);
    // Pods keep their MTU when a tunnel is added or its link's MTU drops.
    forward.extend([Field::InputLinkName, Field::OutputLinkName].map(|link| {
        vec![
            LinkIs(link, TUNNEL_LINKS.into()),
            Statement::protocol(Protocol::Tcp),
            HasAnyBit(Field::TcpFlags, Field::SYN),
            Statement::ClampMss(None),
        ]
    }));
    vec![
        Hook::Postrouting.nat(110, masquerade),
        Hook::Forward.filter(MARK_PRIORITY, forward),
        Hook::Input.filter(MARK_PRIORITY, input),
    ]
}

#[cfg(test)]
mod needs_netns;
