//! One member's view of its cluster's epochs, and the action that follows from it.

use std::collections::BTreeSet;

use crate::{Entry, Epoch, Grant, Log, Superseded, Verdict, decide};

/// The microseconds within which an entry shows up. They allow for clocks that differ, and for a slow upload.
pub const LATE_AFTER: i64 = 300_000_000;

/// A member's knowledge. It only grows, so the order in which epochs arrive does not matter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct View {
    /// The member's epoch, with its committed takeovers.
    pub own: Epoch,
    /// The epochs that keep it from serving, one for each cluster.
    pub rivals: Vec<Epoch>,
}

/// A member's commit state. It is of the same instant as the takeovers of [`View::own`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Committed {
    /// The index of the last entry.
    pub index: u64,
    /// The IDs of the voters, and of the member itself.
    pub members: BTreeSet<u64>,
}

/// The quorum of a member's cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Quorum {
    /// See [`crate::Streak::since`].
    pub since: Option<i64>,
    /// Whether the member hears one now.
    pub is_present: bool,
}

impl Quorum {
    /// Whether it was kept since before a recovery or restore began this epoch.
    fn predates(self, other: &Epoch) -> bool {
        self.since.is_some_and(|since| since <= other.began_at)
    }
}

/// The action that a member must take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// Go on.
    Serve,
    /// Reject writes, until an operator chooses between its own epoch and this one.
    Halt(Epoch),
    /// Exit, and keep its data.
    Stop(Epoch),
    /// Set its data aside, and join this epoch's cluster.
    Follow(Epoch),
}

impl View {
    /// Takes in what a peer knows.
    pub fn learn(&mut self, others: &[Epoch], committed: &Committed) {
        // First what was outlived, since it changes the verdicts on all others.
        for other in others {
            self.merge_outlived(other, committed);
        }
        self.add_rivals(others);
    }

    /// Takes in the log of the backup target. `checked_at` is a time at which the member had read all that was in it.
    ///
    /// A writer of the target can withhold an entry, or copy that of a drill. So one that should have been there by
    /// `checked_at` counts for nothing. If its writer still runs, that one records its epoch again.
    pub fn learn_log(&mut self, log: &Log, checked_at: i64, quorum: Quorum, committed: &Committed) {
        for entry in log.entries.iter().filter(|entry| !entry.is_retired) {
            self.merge_outlived(&entry.epoch, committed);
        }
        let mut heeded = Vec::new();
        for Entry {
            nonce,
            written_at,
            epoch,
            is_retired,
        } in &log.entries
        {
            let is_known = self
                .rivals
                .iter()
                .any(|rival| rival.cluster == epoch.cluster);
            let is_late = checked_at.saturating_sub(*written_at) > LATE_AFTER;
            if is_late
                && !is_known
                && is_rival(&self.own, epoch)
                && !self.would_outlive(epoch, quorum)
            {
                self.own.outlived.insert(*nonce);
            }
            // A removed master knows the earlier secrets, and must not stop a cluster that serves.
            let is_trusted =
                !is_retired || quorum.since.is_none() || self.would_outlive(epoch, quorum);
            if is_trusted && !self.own.outlived.contains(nonce) {
                heeded.push(epoch.clone());
            }
        }
        self.add_rivals(&heeded);
    }

    fn would_outlive(&self, other: &Epoch, quorum: Quorum) -> bool {
        decide(&self.own, other) == Verdict::Yield && quorum.predates(other)
    }

    fn merge_outlived(&mut self, other: &Epoch, committed: &Committed) {
        if other.cluster != self.own.cluster {
            return;
        }
        self.own.outlived.extend(&other.outlived);
        if let Some(grant) = &other.grant
            && self.proves_unused(other, grant, committed)
        {
            self.own.outlived.insert(other.id());
        }
    }

    fn add_rivals(&mut self, others: &[Epoch]) {
        for other in others.iter().filter(|other| is_rival(&self.own, other)) {
            let mut rival = other.clone();
            for known in self
                .rivals
                .extract_if(.., |known| known.cluster == other.cluster)
            {
                rival.outlived.extend(known.outlived);
            }
            self.rivals.push(rival);
        }
        self.rivals.retain(|rival| is_rival(&self.own, rival));
        self.rivals.sort_by_key(|rival| rival.cluster);
    }

    /// Outlives the rivals that began while the cluster served, and returns the order that the others give the member at
    /// `peer_urls`.
    pub fn conclude(&mut self, quorum: Quorum, peer_urls: &[String]) -> Order {
        let has_halted = self.halting_rival().is_some();
        let mut decisive: Option<&Epoch> = None;
        for rival in &self.rivals {
            match decide(&self.own, rival) {
                // In the gap of an election the member cannot write. Either its quorum returns, or its streak ends.
                Verdict::Yield if quorum.predates(rival) && !has_halted => {
                    if quorum.is_present {
                        self.own.outlived.insert(rival.cluster);
                    }
                }
                // The rival that has outlived it decides.
                Verdict::Yield if self.is_outlived_by_successor(rival) => {}
                Verdict::Yield | Verdict::Overruled => {
                    if decisive.is_none_or(|earlier| rival.is_later_than(earlier)) {
                        decisive = Some(rival);
                    }
                }
                Verdict::Serve | Verdict::Behind | Verdict::Halt => {}
            }
        }
        let order = match (decisive, self.halting_rival()) {
            (Some(rival), _) if rival.invites(&self.own, peer_urls) => Order::Follow(rival.clone()),
            (Some(rival), _) => Order::Stop(rival.clone()),
            (None, Some(rival)) => Order::Halt(rival.clone()),
            (None, None) => Order::Serve,
        };
        self.rivals.retain(|rival| is_rival(&self.own, rival));
        order
    }

    fn is_outlived_by_successor(&self, rival: &Epoch) -> bool {
        let mut successors = self
            .rivals
            .iter()
            .filter(|other| other.is_later_than(&self.own));
        successors
            .any(|other| other.outlived.contains(&rival.cluster) && rival.is_later_than(other))
    }

    /// The epoch that makes this member reject writes.
    pub fn halting_rival(&self) -> Option<&Epoch> {
        let mut rivals = self.rivals.iter();
        rivals.find(|rival| decide(&self.own, rival) == Verdict::Halt)
    }

    /// The other clusters that an operator gives up by choosing this one. Their members stop, and do not join.
    pub fn given_up(&self) -> Vec<Superseded> {
        let rivals = self.rivals.iter().map(|rival| Superseded {
            cluster_id: rival.cluster,
            peer_urls: Vec::new(),
        });
        rivals
            .filter(|old| old.cluster_id != self.own.cluster)
            .collect()
    }

    /// Whether the takeover of a grant can no longer commit.
    fn proves_unused(&self, granted: &Epoch, grant: &Grant, committed: &Committed) -> bool {
        match decide(&self.own, granted) {
            // Its entry would have been at one of the next two indexes.
            Verdict::Behind => committed.index >= grant.after.1.saturating_add(2),
            // It needs all its survivors, and one of them has another takeover.
            Verdict::Halt => !grant.survivors.is_disjoint(&committed.members),
            Verdict::Serve | Verdict::Yield | Verdict::Overruled => false,
        }
    }
}

pub(crate) fn is_rival(own: &Epoch, other: &Epoch) -> bool {
    !matches!(decide(own, other), Verdict::Serve | Verdict::Behind)
}
