//! The scenarios on the test bed, and the parameters of a run.

use std::path::PathBuf;
use std::time::Duration;

use super::schedule::Step;
use crate::kubernetes::cluster::{self, Need};

/// A scenario: a sequence of faults and operator's commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Story {
    /// A node and a region are lost under requests to a Service.
    LostNodes,
    /// The node of a StatefulSet's pod is lost and fenced.
    Fencing,
    /// A NodePool changes while masters and its provider fail.
    NodePools,
    /// `trireme upgrade apply` with a broken and a good package.
    UpgradeApply,
    /// Random operator's commands and restores, with power cuts.
    Operations,
}

impl Story {
    /// All of them.
    pub const ALL: [Story; 5] = [
        Story::LostNodes,
        Story::Fencing,
        Story::NodePools,
        Story::UpgradeApply,
        Story::Operations,
    ];

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Story::LostNodes => "kubernetes-lost-nodes",
            Story::Fencing => "kubernetes-fencing",
            Story::NodePools => "kubernetes-node-pools",
            Story::UpgradeApply => "kubernetes-upgrade-apply",
            Story::Operations => "kubernetes-operations",
        }
    }

    /// The scenario of this name.
    pub fn named(name: &str) -> Option<Story> {
        Story::ALL.into_iter().find(|story| story.name() == name)
    }

    /// The faults that a complete run has.
    pub fn faults(self) -> &'static [&'static str] {
        match self {
            Story::LostNodes => &["agent-stop", "power-cut", "kill"],
            Story::Fencing => &["power-cut", "node-partition", "kill"],
            Story::NodePools => &["pause", "kill", "power-cut", "provider-outage"],
            Story::UpgradeApply => &["broken-upgrade", "upgrade"],
            Story::Operations => &[],
        }
    }

    /// The region of each node that joins before the first fault.
    pub fn regions(self) -> &'static [&'static str] {
        match self {
            Story::LostNodes => &["a", "b", "b"],
            Story::Fencing | Story::UpgradeApply | Story::Operations => &["a", "a"],
            Story::NodePools => &["a"],
        }
    }

    /// The least number of masters.
    pub fn masters_min(self) -> usize {
        if self == Story::LostNodes { 1 } else { 3 }
    }

    /// How long requests may fail after the loss of a node, by default.
    pub fn outage_bound(self) -> Duration {
        Duration::from_secs(if self == Story::Fencing { 30 } else { 3 })
    }
}

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The scenario.
    pub story: Story,
    /// Those of [`Story::Operations`].
    pub steps: Vec<Step>,
    /// The seed of the choices within them.
    pub seed: u64,
    /// The path of `bed.sh`.
    pub script: PathBuf,
    /// The binary under test.
    pub binary: PathBuf,
    /// The number of masters.
    pub masters: usize,
    /// Further settings of the masters.
    pub settings: Vec<(String, String)>,
    /// Further settings of the nodes.
    pub node_settings: Vec<(String, String)>,
    /// How long requests may fail after the loss of a node.
    pub outage_bound: Duration,
    /// The deadline of a command, and of each state that the scenario waits for.
    pub step_timeout: Duration,
}

impl Plan {
    /// A sentence for each prerequisite that this machine lacks.
    pub fn missing(&self) -> Vec<String> {
        use Need::*;
        let needs = [
            Root,
            Namespaces,
            Nftables,
            LoopDevices,
            Compiler,
            Containerd,
            Systemd,
        ];
        let plan = cluster::Plan::new(self.binary.clone(), PathBuf::new());
        let mut missing = Vec::from_iter(needs.iter().filter_map(|need| need.missing(&plan)));
        if !self.script.is_file() {
            let script = self.script.display();
            missing.push(format!(
                "{script} is missing; run this in a clone, or give --bed"
            ));
        }
        missing
    }

    /// The steps, as `--steps` takes them.
    pub fn steps_text(&self) -> String {
        Vec::from_iter(self.steps.iter().map(Step::to_string)).join(",")
    }

    /// The flags of `trireme join` for the nodes' settings.
    pub(super) fn node_flags(&self) -> impl Iterator<Item = String> {
        self.node_settings
            .iter()
            .map(|(key, value)| format!("--node-set={key}={value}"))
    }

    pub(super) fn master_names(&self) -> Vec<String> {
        Vec::from_iter((1..=self.masters).map(|number| format!("master-{number}")))
    }

    pub(super) fn node_names(&self) -> Vec<String> {
        Vec::from_iter((1..=self.story.regions().len()).map(|number| format!("node-{number}")))
    }

    pub(super) fn host_names(&self) -> Vec<String> {
        [self.master_names(), self.node_names()].concat()
    }
}
