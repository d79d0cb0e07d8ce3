//! What one member knows about its cluster's epochs, and what it must do about them.

use std::collections::BTreeSet;

use crate::{Epoch, Grant, Log, Superseded, Verdict, decide};

/// An entry that shows up this many microseconds after it was written was withheld or copied. It allows for clocks that
/// differ, and for a slow upload.
const WITHHELD_AFTER: i64 = 300_000_000;

/// A member's knowledge. It only grows, so the order in which epochs arrive does not matter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct View {
    /// The member's epoch, with its committed takeovers.
    pub own: Epoch,
    /// The epochs that keep it from serving, one for each cluster.
    pub rivals: Vec<Epoch>,
}

/// What a member knows to be committed. It is of the same instant as the takeovers of [`View::own`].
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

/// What a member must do.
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
    /// Takes in what a peer or the backup target knows.
    pub fn learn<'a, I>(&mut self, others: I, committed: &Committed)
    where
        I: IntoIterator<Item = &'a Epoch> + Clone,
    {
        // First what was outlived, since it changes the verdicts on all others.
        for other in others.clone() {
            if other.cluster != self.own.cluster {
                continue;
            }
            self.own.outlived.extend(&other.outlived);
            if let Some(grant) = &other.grant
                && self.proves_unused(other, grant, committed)
            {
                self.own.outlived.insert(other.id());
            }
        }
        for other in others {
            if is_rival(&self.own, other) {
                self.rivals.retain(|rival| rival.cluster != other.cluster);
                self.rivals.push(other.clone());
            }
        }
        self.rivals.retain(|rival| is_rival(&self.own, rival));
        self.rivals.sort_by_key(|rival| rival.cluster);
    }

    /// Outlives the recoveries and restores that should have been in the log when the member last read it, at `read_at`.
    /// Otherwise a writer of the target could stop a cluster that serves with the entry of a drill that has long ended.
    ///
    /// The member must have a quorum, and must not have learned from this log yet.
    pub fn outlive_withheld(&mut self, log: &Log, read_at: i64) {
        for entry in &log.entries {
            let mut rivals = self.rivals.iter();
            let is_new = rivals.all(|rival| rival.cluster != entry.epoch.cluster);
            let is_late = read_at.saturating_sub(entry.written_at) > WITHHELD_AFTER;
            if is_new && is_late && decide(&self.own, &entry.epoch) == Verdict::Yield {
                self.own.outlived.insert(entry.epoch.cluster);
            }
        }
    }

    /// Outlives the rivals that began while the cluster served, and returns the order that the others give the member at
    /// `peer_urls`.
    pub fn conclude(&mut self, quorum: Quorum, peer_urls: &[String]) -> Order {
        let has_halted = self.halting_rival().is_some();
        let mut decisive: Option<&Epoch> = None;
        for rival in &self.rivals {
            let has_kept_quorum = quorum.since.is_some_and(|since| since <= rival.began_at);
            match decide(&self.own, rival) {
                // In the gap of an election the member cannot write. Either its quorum returns, or its streak ends.
                Verdict::Yield if has_kept_quorum && !has_halted => {
                    if quorum.is_present {
                        self.own.outlived.insert(rival.cluster);
                    }
                }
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

fn is_rival(own: &Epoch, other: &Epoch) -> bool {
    !matches!(decide(own, other), Verdict::Serve | Verdict::Behind)
}
