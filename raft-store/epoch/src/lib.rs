//! Decides which of a cluster's histories may accept writes. No IO. `docs/design/epochs.md` gives the reasons.
//!
//! - `rule`: [`decide`] compares two [`Epoch`]s; [`takeovers`] compares their lists of takeovers.
//! - `view`: what one member knows, and its [`Order`]; `streak`: how long its cluster has had a quorum.
//! - `log`: the epochs in a shared backup target, which also grants takeovers.
//!
//! `tests/model/` checks these functions under faults and operators' commands, and `tests` what its bounds do not reach.

mod log;
mod rule;
mod streak;
pub mod takeovers;
mod view;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use log::{Claim, Denial, Entry, Log, Step};
pub use rule::{Verdict, decide};
pub use streak::Streak;
pub use view::{Committed, LATE_AFTER, Order, Quorum, View};

/// One history of a cluster. A recovery or restore begins one with a new cluster ID, and a takeover one with the same.
///
/// Members exchange it and the backup target stores it, as JSON to which fields are only added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Epoch {
    /// The cluster's ID.
    pub cluster: u64,
    /// The same for all clusters that come from one that was founded; 0 before `finalize`.
    pub family: u64,
    /// When a recovery or restore made the cluster, in microseconds since 1970; 0 if it was founded empty.
    pub began_at: i64,
    /// The IDs of the clusters that its data comes from, or that an operator has given up for it.
    pub ancestors: Vec<u64>,
    /// The clusters that an operator has replaced with this one in place, oldest first.
    pub superseded: Vec<Superseded>,
    /// The random IDs of the cluster's latest takeovers, oldest first.
    pub takeovers: Vec<u64>,
    /// Set if the last takeover is only granted, and may never commit.
    pub grant: Option<Grant>,
    /// The IDs of what this cluster has outlived: unused grants, copies that began while it served, and the entries of
    /// its log that showed up late.
    pub outlived: BTreeSet<u64>,
}

/// A cluster that was replaced in place.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Superseded {
    /// Its ID.
    pub cluster_id: u64,
    /// The peer URLs of the members that set their data aside and join. Its other members stop.
    pub peer_urls: Vec<String>,
}

/// The takeover that a site is about to make.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// The IDs of the voters that continue.
    pub survivors: BTreeSet<u64>,
    /// The term and index of the log entry that the takeover follows, directly or after one blank entry.
    pub after: (u64, u64),
}

impl Epoch {
    /// The ID of its last takeover, or else of its cluster.
    pub fn id(&self) -> u64 {
        self.takeovers.last().copied().unwrap_or(self.cluster)
    }

    /// Whether the two are known to come from one cluster.
    pub fn is_related_to(&self, other: &Epoch) -> bool {
        let mut own = self.ancestors.iter().chain([&self.cluster]);
        let has_family = self.family != 0 && self.family == other.family;
        has_family || own.any(|id| *id == other.cluster || other.ancestors.contains(id))
    }

    /// Whether its cluster began after that of a related epoch. Descent counts before the clocks.
    pub fn is_later_than(&self, other: &Epoch) -> bool {
        if self.cluster == other.cluster || other.ancestors.contains(&self.cluster) {
            return false;
        }
        let is_later_by_clock =
            self.began_at > 0 && (self.began_at, self.cluster) > (other.began_at, other.cluster);
        self.ancestors.contains(&other.cluster) || is_later_by_clock
    }

    /// The clusters that it has replaced in place, and that `other` is or has replaced too.
    fn superseded_with(&self, other: &Epoch) -> impl Iterator<Item = &Superseded> {
        self.superseded.iter().filter(|old| {
            let mut theirs = other.superseded.iter();
            old.cluster_id == other.cluster || theirs.any(|one| one.cluster_id == old.cluster_id)
        })
    }

    /// Whether it tells the member of `other` at these peer URLs to join.
    fn invites(&self, other: &Epoch, peer_urls: &[String]) -> bool {
        // A member that was removed in between is still named by the earlier restores.
        let mut own = self.superseded.iter();
        let direct = own.find(|old| old.cluster_id == other.cluster);
        self.superseded_with(other)
            .filter(|old| direct.is_none_or(|direct| direct == *old))
            .any(|old| peer_urls.iter().any(|url| old.peer_urls.contains(url)))
    }
}

#[cfg(test)]
mod tests;
