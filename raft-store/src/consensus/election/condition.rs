//! What a peer can still do, by its own description.

use crate::pb::peer::DescribeReply;

/// The impairment of a member that applies no entries.
pub(crate) const APPLY_IMPAIRMENT: &str = "apply";

/// From the worst to the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    /// It takes no part in Raft.
    Paused,
    /// No decision may rely on it: it is damaged, or its log stops once its queue of entries to apply is full.
    Unreliable,
    /// It may count toward a quorum, but should not lead.
    Impaired,
    Healthy,
}

impl DescribeReply {
    pub(crate) fn is_damaged(&self) -> bool {
        self.quarantined || self.lacks_entries
    }

    pub(crate) fn condition(&self) -> Condition {
        if self.paused {
            Condition::Paused
        } else if self.is_damaged()
            || self
                .impairments
                .iter()
                .any(|label| label == APPLY_IMPAIRMENT)
        {
            Condition::Unreliable
        } else if self.disk_full || !self.impairments.is_empty() {
            Condition::Impaired
        } else {
            Condition::Healthy
        }
    }
}
