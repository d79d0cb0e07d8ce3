//! The assignments of exclusive CPUs, in the form in which they are stored.

use std::collections::BTreeMap;

use node_base::config::CpuSet;
use serde::{Deserialize, Serialize};

use crate::resources::cpus::{PodCpus, Policy};

/// The content of the checkpoint.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct State {
    version: Version,
    /// Whether containers may be confined to some CPUs, which the policy `none` must then undo.
    pub(super) is_pinned: bool,
    /// By pod UID.
    pub(super) pods: BTreeMap<String, PodCpus>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
enum Version {
    #[default]
    #[serde(rename = "v1")]
    V1,
}

impl State {
    /// Stands in for an unreadable checkpoint: any container may be confined, so all are set anew.
    pub(super) fn unknown() -> Self {
        Self {
            is_pinned: true,
            ..Self::default()
        }
    }

    pub(super) fn assigned(&self) -> CpuSet {
        CpuSet::union_of(self.pods.values().flat_map(PodCpus::values))
    }

    pub(super) fn exclusive(&self, uid: &str, container: &str) -> Option<&CpuSet> {
        self.pods.get(uid)?.get(container)
    }

    /// Keeps the assignments that are valid under `policy`; the other pods get new ones later.
    pub(super) fn under(mut self, policy: &Policy) -> Self {
        let allocatable = policy.allocatable();
        self.pods
            .retain(|_, pod| pod.values().all(|cpus| cpus.is_subset(&allocatable)));
        self.is_pinned = true;
        self
    }
}
