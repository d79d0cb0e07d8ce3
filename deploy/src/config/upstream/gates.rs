//! `feature-gates`. Features are compiled in as upstream's defaults have them, so most gates are locked.

use std::fmt;
use std::str::FromStr;

use api::minor::Minor;

use super::catalog::{self, State};
use super::values::parse_bool;
use super::{Problem, problem};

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
    WindowsGracefulNodeShutdown DefaultPodSysctls KubeletAllocatedPodsEndpoint KubeProxyNFTablesLocalhostNodePorts";

/// Gates that select an implementation inside upstream's servers, invisibly to clients.
const OF_INTERNALS: &str = "APIServingWithRoutine ConcurrentWatchObjectDecode ConsistentListFromCache \
    ListFromCacheSnapshot LoggingAlphaOptions SeparateCacheWatchRPC InterPodAffinityHostnameFastPath \
    SchedulerPreQueueingHints";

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

/// The first minor in which a gate has this default.
fn minor_with_default(name: &str, is_on: bool) -> Option<Minor> {
    let has_it = |minor: &Minor| api::gates::default(name, *minor) == Some(is_on);
    Minor::ALL.into_iter().find(has_it)
}

fn exists(name: &str) -> bool {
    let has_it = |minor| api::gates::default(name, minor).is_some();
    Minor::ALL.into_iter().any(has_it)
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
    let check = |Gate { name, is_on }: &Gate| match name.as_str() {
        "AllAlpha" if !is_on => None,
        "AllAlpha" | "AllBeta" => Some(format!(
            "cannot set feature gate {name} to {is_on}, alpha and beta features are locked to their defaults"
        )),
        _ if !exists(name) => Some(format!("unrecognized feature gate: {name}")),
        _ if has_no_effect(name, is_node) || PLUGIN_GATES.iter().any(|(gate, _)| gate == name) => {
            None
        }
        // Settings outlive an upgrade, so the default of either minor is accepted.
        _ => minor_with_default(name, *is_on).is_none().then(|| {
            let default = !is_on;
            format!("cannot set feature gate {name} to {is_on}, feature is locked to {default}")
        }),
    };
    effective(gates)
        .filter_map(check)
        .map(|message| problem("feature-gates", message))
        .collect()
}

pub(super) fn notices(gates: &[Gate]) -> Vec<String> {
    effective(gates).filter_map(notice).collect()
}

fn notice(gate: &Gate) -> Option<String> {
    let start = format!("feature-gates: {gate} has no effect");
    if let Some(note) = note(&gate.name) {
        return Some(format!("{start}. {note}"));
    }
    let other = minor_with_default(&gate.name, !gate.is_on)?;
    match minor_with_default(&gate.name, gate.is_on) {
        Some(_) => Some(format!(
            "{start} while the cluster serves Kubernetes {other}"
        )),
        None => has_no_effect(&gate.name, false).then(|| format!("{start} on this component")),
    }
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
            assert!(exists(name), "{name}");
        }
    }

    #[test]
    fn the_default_of_either_minor_is_accepted() {
        for (text, is_accepted, ignored_in) in [
            ("SidecarContainers=true", true, None),
            ("SidecarContainers=false", false, None),
            ("GangScheduling=false", true, None),
            ("WatchListCompression=true", true, None),
            ("WatchListCompression=false", false, None),
            ("VolumeBindMountOptions=true", false, None),
            ("HPAScaleToZero=true", true, Some("1.36")),
            ("HPAScaleToZero=false", true, Some("1.37")),
        ] {
            let gates = [text.parse().unwrap()];
            assert_eq!(problems(&gates, false).is_empty(), is_accepted, "{text}");
            let notices = notices(&gates);
            let minor = notices.first().and_then(|it| it.rsplit(' ').next());
            assert_eq!(minor, ignored_in, "{text}");
        }
    }
}
