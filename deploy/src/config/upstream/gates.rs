//! `feature-gates`. Features are compiled in as upstream's defaults have them, so most gates are locked.

use std::fmt;
use std::str::FromStr;

use super::catalog::{self, State};
use super::values::parse_bool;
use super::{Problem, problem};

/// `NAME on` or `NAME off` for each gate of the Kubernetes minor version.
pub(super) const DEFAULTS: &str = include_str!("../../../../lib/api/schema/gates.txt");

/// Gates that can be turned off, with the admission plugin that they stand for.
pub(super) const PLUGIN_GATES: [(&str, &str); 2] = [
    ("MutatingAdmissionPolicy", "MutatingAdmissionPolicy"),
    ("PodTopologyLabelsAdmission", "PodTopologyLabels"),
];

/// Gates that only the kubelet or kube-proxy reads. Installers pass one list to all components.
const OF_NODES: &str = "AllowOverwriteTerminationGracePeriodSeconds GitRepoVolumeDriver \
    AllowServiceExternalIPs CPUManagerPolicyAlphaOptions CPUManagerPolicyBetaOptions \
    CPUManagerPolicyOptions CRIListStreaming ChangeContainerStatusOnKubeletRestart ContainerCheckpoint \
    CustomCPUCFSQuotaPeriod DisableCPUQuotaWithExclusiveCPUs EventedPLEG GracefulNodeShutdown \
    GracefulNodeShutdownBasedOnPodPriority ImageMaximumGCAge InPlacePodVerticalScalingExclusiveCPUs \
    InPlacePodVerticalScalingExclusiveMemory KubeletCrashLoopBackOffMax KubeletEnsureSecretPulledImages \
    KubeletInUserNamespace KubeletPSI KubeletPodResourcesGet KubeletSeparateDiskGC MemoryQoS NodeLogQuery \
    PLEGOnDemandRelist PodAndContainerStatsFromCRI PodLevelResourceManagers PodReadyToStartContainersCondition \
    PodsAPI QOSReserved ReduceDefaultCrashLoopBackOffDecay RotateKubeletServerCertificate \
    TopologyManagerPolicyAlphaOptions TopologyManagerPolicyBetaOptions WindowsCPUAndMemoryAffinity \
    WindowsGracefulNodeShutdown";

/// Gates that select an implementation inside upstream's servers, invisibly to clients.
const OF_INTERNALS: &str = "APIServingWithRoutine ConcurrentWatchObjectDecode ConsistentListFromCache \
    ListFromCacheSnapshot LoggingAlphaOptions SeparateCacheWatchRPC";

/// `NAME=BOOL`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Gate {
    pub(super) name: String,
    is_on: bool,
}

impl FromStr for Gate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, value) = text
            .split_once('=')
            .ok_or_else(|| format!("missing bool value for {text}"))?;
        let name = name.trim().trim_start_matches("kube:").to_string();
        let value = value.trim();
        let is_on = parse_bool(value)
            .map_err(|why| format!("invalid value of {name}={value}, err: {why}"))?;
        Ok(Self { name, is_on })
    }
}

impl fmt::Display for Gate {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}={}", self.name, self.is_on)
    }
}

fn default(name: &str) -> Option<bool> {
    let known = DEFAULTS.lines().filter(|line| !line.starts_with('#'));
    let found = known
        .filter_map(|line| line.split_once(' '))
        .find(|(known, _)| *known == name);
    found.map(|(_, state)| state == "on")
}

/// Why a gate that is on by default has no effect, if it has none.
fn note(name: &str) -> Option<&'static str> {
    let row = catalog::gate(name)?;
    (row.state == State::NoEffect).then_some(row.note)
}

fn has_no_effect(name: &str, is_node: bool) -> bool {
    let is_in = |list: &str| list.split_whitespace().any(|known| known == name);
    note(name).is_some() || is_in(OF_INTERNALS) || (!is_node && is_in(OF_NODES))
}

/// The last setting of each gate.
fn effective(gates: &[Gate]) -> impl Iterator<Item = &Gate> {
    let is_last =
        |(at, gate): &(usize, &Gate)| gates[at + 1..].iter().all(|later| later.name != gate.name);
    gates
        .iter()
        .enumerate()
        .filter(is_last)
        .map(|(_, gate)| gate)
}

pub(super) fn is_turned_off(gates: &[Gate], name: &str) -> bool {
    effective(gates).any(|gate| gate.name == name && !gate.is_on)
}

pub(super) fn problems(gates: &[Gate], is_node: bool) -> Vec<Problem> {
    let check = |Gate { name, is_on }: &Gate| match (name.as_str(), default(name)) {
        ("AllAlpha", _) if !is_on => None,
        ("AllAlpha" | "AllBeta", _) => Some(format!(
            "cannot set feature gate {name} to {is_on}, alpha and beta features are locked to their defaults"
        )),
        (_, None) => Some(format!("unrecognized feature gate: {name}")),
        _ if has_no_effect(name, is_node) || PLUGIN_GATES.iter().any(|(gate, _)| gate == name) => {
            None
        }
        (_, Some(default)) => (default != *is_on).then(|| {
            format!("cannot set feature gate {name} to {is_on}, feature is locked to {default}")
        }),
    };
    effective(gates)
        .filter_map(check)
        .map(|message| problem("feature-gates", message))
        .collect()
}

pub(super) fn notices(gates: &[Gate]) -> Vec<String> {
    let notice = |gate: &Gate| match note(&gate.name) {
        Some(note) => Some(format!("feature-gates: {gate} has no effect. {note}")),
        None => (has_no_effect(&gate.name, false) && default(&gate.name) != Some(gate.is_on))
            .then(|| format!("feature-gates: {gate} has no effect on this component")),
    };
    effective(gates).filter_map(notice).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_does_not_ignore_its_own_gates() {
        let gates = ["kube:AllowServiceExternalIPs=false".parse().unwrap()];
        assert!(problems(&gates, false).is_empty());
        assert!(problems(&gates, true)[0].message.contains("locked to true"));
    }

    #[test]
    fn the_listed_gates_exist() {
        let lists = [OF_NODES, OF_INTERNALS]
            .into_iter()
            .flat_map(str::split_whitespace);
        for name in lists.chain(PLUGIN_GATES.map(|(gate, _)| gate)) {
            assert_eq!(default(name), Some(api::gates::is_on(name)), "{name}");
        }
    }
}
