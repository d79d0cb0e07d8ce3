//! The list of a cluster's epochs in a shared backup target, and the takeovers that it grants.
//!
//! Entries are numbered and created conditionally, so each writer has seen all earlier ones.

use std::collections::BTreeSet;

use thiserror::Error;

use crate::view::is_rival;
use crate::{Epoch, Grant, Verdict, View, decide};

/// The entries that a member has read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Log {
    /// Those that one of its backup secrets authenticates, oldest first.
    pub entries: Vec<Entry>,
    /// The number of the next entry.
    pub next: u64,
    /// Set if an entry is missing or damaged.
    pub damage: Option<String>,
}

/// An entry of the [`Log`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// Random, and not 0.
    pub nonce: u64,
    /// When it was written, in microseconds since 1970.
    pub written_at: i64,
    /// An epoch that has begun, or a grant.
    pub epoch: Epoch,
    /// Whether only a secret that the reader has replaced authenticates it.
    #[serde(skip)]
    pub is_retired: bool,
}

/// A site's request for a takeover.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Claim {
    /// The ID for the takeover, unless the log has granted this one before.
    pub id: u64,
    /// The takeover.
    pub grant: Grant,
    /// The takeovers in the candidate's newest membership.
    pub takeovers: Vec<u64>,
    /// The [`Log::id`] that each voter in the candidate's committed and newest membership has published.
    pub arbiters: BTreeSet<u64>,
    /// Whether an operator vouches for the other site. The log then denies the takeover only if it shows a reason.
    pub is_vouched_for: bool,
}

/// The next step of a [`Claim`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Create the next entry with this epoch. Whatever the outcome, read the log again.
    Append(Epoch),
    /// Take over, with this ID.
    Granted(u64),
}

/// Why a log grants no takeover.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Denial {
    /// It has another site's takeover, or a later recovery or restore.
    #[error("another epoch has begun, or was granted")]
    Superseded,
    /// The entry that it lacks may be the other site's.
    #[error("{0}")]
    Damaged(String),
    /// It was emptied, or the member never reached it while it had a quorum.
    #[error("the arbiter has no record of this member's epoch")]
    Unrecorded,
    /// The other site may ask another log.
    #[error(
        "not all voters use this arbiter: each needs the same backup-target and region-takeover, and none may be a witness"
    )]
    OtherArbiter,
}

impl Log {
    /// Tells this log from that of another bucket, of an emptied one, or of another secret. 0 if it has no entry.
    pub fn id(&self) -> u64 {
        self.current().next().map_or(0, |entry| entry.nonce)
    }

    /// The time for the next entry. It follows all others whatever the clocks say, so that an answer is never late.
    pub fn stamp(&self, now: i64) -> i64 {
        let after = self
            .current()
            .map(|entry| entry.written_at.saturating_add(1));
        after.fold(now, i64::max)
    }

    /// Whether it has an epoch that the member does not obey, because the entry came late or under a retired secret.
    pub fn has_unheeded(&self, view: &View) -> bool {
        let mut others = self.epochs().filter(|other| {
            view.rivals
                .iter()
                .all(|rival| rival.cluster != other.cluster)
        });
        others.any(|other| is_rival(&view.own, other))
    }

    /// The epochs of its entries.
    pub fn epochs(&self) -> impl Iterator<Item = &Epoch> + Clone {
        self.entries.iter().map(|entry| &entry.epoch)
    }

    /// Whether it lacks something that a member with a quorum must record about its epoch.
    pub fn lacks(&self, own: &Epoch) -> bool {
        let mut records = self.records_of(own);
        !records.any(|record| {
            let came_late = self
                .current()
                .any(|other| other.epoch.outlived.contains(&record.nonce));
            record.epoch.outlived.is_superset(&own.outlived) && !came_late
        })
    }

    /// A takeover that has begun after this epoch. If the member then still confirms a quorum without it, disks were
    /// copied: its own are old, unless it has kept that quorum since before the entry was written.
    pub fn takeover_after(&self, own: &Epoch) -> Option<&Entry> {
        self.current().find(|entry| {
            entry.epoch.grant.is_none() && decide(own, &entry.epoch) == Verdict::Behind
        })
    }

    /// Checks that all of a cluster's voters would ask this log, and that it is whole.
    ///
    /// # Errors
    ///
    /// If it cannot decide between two sites.
    pub fn check_arbiter(&self, own: &Epoch, arbiters: &BTreeSet<u64>) -> Result<(), Denial> {
        if let Some(damage) = &self.damage {
            return Err(Denial::Damaged(damage.clone()));
        }
        if self.records_of(own).next().is_none() {
            return Err(Denial::Unrecorded);
        }
        if *arbiters != BTreeSet::from([self.id()]) {
            return Err(Denial::OtherArbiter);
        }
        Ok(())
    }

    fn current(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| !entry.is_retired)
    }

    /// The next step toward a takeover. `candidate` is the view of the survivor with the newest log, and has learned
    /// this log's epochs.
    ///
    /// # Errors
    ///
    /// If the log denies the takeover.
    pub fn step(&self, candidate: &View, claim: &Claim) -> Result<Step, Denial> {
        let mut next = Epoch {
            takeovers: claim.takeovers.clone(),
            ..candidate.own.clone()
        };
        // Raft's votes order the attempts that share a survivor.
        let shares_survivor = |other: &Epoch| {
            let grant = other
                .grant
                .as_ref()
                .filter(|_| other.cluster == next.cluster);
            grant.is_some_and(|grant| !grant.survivors.is_disjoint(&claim.grant.survivors))
        };
        let mut others = self.epochs().chain(&candidate.rivals);
        if others.any(|other| decide(&next, other) != Verdict::Serve && !shares_survivor(other)) {
            return Err(Denial::Superseded);
        }
        if !claim.is_vouched_for {
            self.check_arbiter(&candidate.own, &claim.arbiters)?;
        }
        let granted = self.current().map(|entry| &entry.epoch).find(|other| {
            other.grant.as_ref() == Some(&claim.grant) && decide(&next, other) == Verdict::Behind
        });
        if let Some(granted) = granted {
            return Ok(Step::Granted(granted.id()));
        }
        next.takeovers.push(claim.id);
        next.grant = Some(claim.grant.clone());
        Ok(Step::Append(next))
    }

    /// The entries which say that this epoch has begun.
    fn records_of(&self, own: &Epoch) -> impl Iterator<Item = &Entry> {
        self.current().filter(|Entry { epoch, .. }| {
            epoch.grant.is_none() && (epoch.cluster, epoch.id()) == (own.cluster, own.id())
        })
    }
}
