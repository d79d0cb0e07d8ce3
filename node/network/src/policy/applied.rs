//! The reconciler's progress, as the gate and the report read it.

use std::collections::BTreeMap;

use network_policy::Mode;
use network_policy::report::NodeStatus;

use super::Obstacle;

/// The node's knowledge of the cluster's policies.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) enum Knowledge {
    /// The saved state has not been read yet.
    #[default]
    Loading,
    /// No master has ever sent policies.
    Absent,
    /// The node had policies, and cannot read its copy. The kernel's rules stay as they are.
    Lost,
    /// The masters do not serve the stream.
    Unsupported,
    Known(Mode),
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Applied {
    pub(super) knowledge: Knowledge,
    /// The stream's revision that is in effect; 0 for policies from before a reboot.
    pub(super) revision: u64,
    /// The generation of the node's pods that is in effect.
    pub(super) generation: u64,
    /// A cluster without policies needs no table.
    pub(super) has_rules: bool,
    /// The sandboxes that the rules leave out, and therefore deny, by ID.
    pub(super) omitted: BTreeMap<String, Obstacle>,
    pub(super) isolated_namespaces: BTreeMap<String, String>,
    pub(super) kernel_error: Option<String>,
    pub(super) is_connected: bool,
    pub(super) stream_error: Option<String>,
}

impl Applied {
    /// Whether the reconciler is about to apply a generation of the node's pods.
    pub(super) fn is_applying(&self, generation: u64) -> bool {
        self.generation < generation
            && self.kernel_error.is_none()
            && !matches!(self.knowledge, Knowledge::Absent | Knowledge::Lost)
    }

    pub(super) fn status(&self) -> Option<NodeStatus> {
        Some(match self.knowledge {
            _ if self.kernel_error.is_some() => NodeStatus::Failed,
            Knowledge::Loading => return None,
            Knowledge::Absent | Knowledge::Lost => NodeStatus::Pending,
            Knowledge::Unsupported => NodeStatus::Unsupported,
            Knowledge::Known(Mode::Enforce) => NodeStatus::Enforce,
            Knowledge::Known(Mode::Audit) => NodeStatus::Audit,
            Knowledge::Known(Mode::Off) => NodeStatus::Off,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_reconciler_is_not_applying() {
        let mut applied = Applied::default();
        assert!(applied.is_applying(1) && !applied.is_applying(0));
        applied.knowledge = Knowledge::Absent;
        assert!(!applied.is_applying(1));
        applied.knowledge = Knowledge::Known(Mode::Enforce);
        assert!(applied.is_applying(1));
        applied.kernel_error = Some("no".into());
        assert!(!applied.is_applying(1));
    }
}
