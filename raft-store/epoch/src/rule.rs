//! The one rule that decides between two epochs.

use crate::Epoch;
use crate::takeovers::{self, has_missed};

/// The result of comparing a member's epoch with another of its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing: it is the member's own, an earlier one, or one that was outlived.
    Serve,
    /// The other site has taken over, or may. Raft keeps this one from committing, and it must not take over.
    Behind,
    /// Both may have accepted writes. This side accepts none until an operator chooses.
    Halt,
    /// A recovery or restore came later. The member stops, unless its cluster has kept its quorum since before that.
    Yield,
    /// An operator has replaced the member's cluster in place, or has chosen the other.
    Overruled,
}

/// Decides between two epochs that come from one cluster. If both have begun and neither is the other's past, the
/// verdicts of the two sides are never both [`Verdict::Serve`].
pub fn decide(own: &Epoch, other: &Epoch) -> Verdict {
    if own.cluster == other.cluster {
        decide_takeovers(own, other)
    } else if other.is_later_than(own) {
        decide_later(own, other)
    } else if other.outlived.contains(&own.cluster) && own.superseded_with(other).next().is_none() {
        Verdict::Halt
    } else {
        Verdict::Serve
    }
}

fn decide_later(own: &Epoch, later: &Epoch) -> Verdict {
    if later.superseded_with(own).next().is_some() {
        Verdict::Overruled
    } else if own.outlived.contains(&later.cluster) {
        Verdict::Serve
    } else {
        Verdict::Yield
    }
}

fn decide_takeovers(own: &Epoch, other: &Epoch) -> Verdict {
    let is_unused_grant = other.grant.is_some() && own.outlived.contains(&other.id());
    let (own, other) = (&own.takeovers, &other.takeovers);
    if is_unused_grant || !has_missed(own, other) {
        return Verdict::Serve;
    }
    if !has_missed(other, own) {
        return Verdict::Behind;
    }
    let are_complete = own.len().max(other.len()) < takeovers::MAX;
    if are_complete || own.iter().any(|id| other.contains(id)) {
        return Verdict::Halt;
    }
    // A full list may have dropped all that a shorter one holds.
    if own.len() < takeovers::MAX {
        Verdict::Behind
    } else {
        Verdict::Serve
    }
}
