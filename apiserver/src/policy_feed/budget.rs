//! The limits of a namespace that depend on the cluster's pods.

use std::collections::BTreeSet;

use network_policy::{COMPARISONS_MAX, MEMBERS_MAX, SetId};

use super::sets::Sets;

/// The remaining allowance for a namespace's distinct sets.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    pub(super) members: usize,
    pub(super) comparisons: usize,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Excess {
    #[error("the namespace's peers have more than {max} addresses", max = MEMBERS_MAX)]
    Members,
    #[error("the namespace's peers need more than {max} comparisons with pods' labels", max = COMPARISONS_MAX)]
    Comparisons,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            members: MEMBERS_MAX,
            comparisons: COMPARISONS_MAX,
        }
    }
}

impl Budget {
    /// Whether sets that are in use still fit.
    pub(super) fn covers(self, ids: &BTreeSet<SetId>, sets: &Sets) -> bool {
        let members: usize = ids.iter().map(|id| sets.size(*id)).sum();
        let comparisons: usize = ids.iter().filter_map(|id| sets.comparisons(*id)).sum();
        members <= self.members && comparisons <= self.comparisons
    }

    pub(super) fn charge_comparisons(&mut self, cost: usize) -> Result<(), Excess> {
        let left = self.comparisons.checked_sub(cost);
        self.comparisons = left.ok_or(Excess::Comparisons)?;
        Ok(())
    }

    pub(super) fn charge_members(&mut self, size: usize) -> Result<(), Excess> {
        self.members = self.members.checked_sub(size).ok_or(Excess::Members)?;
        Ok(())
    }
}
