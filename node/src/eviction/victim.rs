//! The choice of the pod to evict under pressure, and the message that explains it.

use std::cmp::Reverse;

use client::View;
use k8s_openapi::api::core::v1::ResourceRequirements;
use node_base::pod_table::PodEntry;
use node_base::spec::PodExt;

use super::pressure::Shortage;
use crate::machine::signed;
use crate::resources::amounts::{
    EPHEMERAL_STORAGE, MEMORY, all_containers, amount_of, pod_requests, quantity, requests,
};
use crate::resources::thresholds::Signal;
use crate::stats::sample::{Group, Sample};
use crate::stats::storage::{Coverage, Storage};

/// The resource under pressure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resource {
    Memory,
    Storage,
    Inodes,
    Pids,
}

impl Resource {
    pub(super) fn of(signal: Signal) -> Self {
        match signal {
            Signal::Memory | Signal::AllocatableMemory => Self::Memory,
            Signal::NodeFsBytes | Signal::ImageFsBytes => Self::Storage,
            Signal::NodeFsInodes | Signal::ImageFsInodes => Self::Inodes,
            Signal::Pids => Self::Pids,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Memory => MEMORY,
            Self::Storage => EPHEMERAL_STORAGE,
            Self::Inodes => "inodes",
            Self::Pids => "pids",
        }
    }

    pub(super) fn is_disk(self) -> bool {
        matches!(self, Self::Storage | Self::Inodes)
    }
}

/// A pod with its use of the resource that is short.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) entry: PodEntry,
    /// `None` for a pod that has not started or cannot be measured.
    usage: Option<u64>,
    /// Its files are too many or too deep to measure, so `usage` may be far too low.
    pub(super) is_too_large: bool,
    /// Bytes by container name.
    containers: Vec<(String, u64)>,
}

impl Candidate {
    /// A candidate under memory or PID pressure.
    pub(super) fn in_cgroup(entry: PodEntry, sample: &Sample, signal: Signal) -> Self {
        let mut samples = sample.pods.iter();
        let sample = samples.find(|one| one.entry.pod.uid() == entry.pod.uid());
        let working_set = |group: &Group| Some(group.memory?.working_set);
        let (usage, containers) = match sample {
            Some(sample) if signal == Signal::Pids => (sample.tasks, Vec::new()),
            Some(sample) => {
                let containers = sample.containers.iter();
                let used =
                    containers.filter_map(|one| Some((one.name.clone(), working_set(&one.group)?)));
                (working_set(&sample.group), used.collect())
            }
            None => (None, Vec::new()),
        };
        Self {
            entry,
            usage,
            is_too_large: false,
            containers,
        }
    }

    /// A candidate under disk pressure. Only its use of the signal's file system counts.
    pub(super) fn on_disk(entry: PodEntry, storage: &Storage, signal: Signal) -> Self {
        let used = storage.pods.get(entry.pod.uid());
        let usage = used.map(|used| match signal {
            _ if !storage.has_separate_layers => used.ephemeral() + used.earlier_layers,
            Signal::ImageFsBytes | Signal::ImageFsInodes => used.layers() + used.earlier_layers,
            _ => used.logs_and_volumes(),
        });
        let is_bytes = Resource::of(signal) == Resource::Storage;
        let containers = used.filter(|_| is_bytes).into_iter();
        let containers = containers.flat_map(|used| &used.containers);
        Self {
            is_too_large: usage.is_some_and(|one| one.coverage == Coverage::TooLarge),
            usage: usage.map(|one| if is_bytes { one.bytes } else { one.inodes }),
            containers: containers
                .map(|(name, one)| (name.clone(), one.total().bytes))
                .collect(),
            entry,
        }
    }

    pub(super) fn used(&self) -> u64 {
        self.usage.unwrap_or(0)
    }

    /// Whether its resources will return without a further eviction.
    pub(super) fn is_leaving(&self) -> bool {
        self.entry.is_evicted || !self.entry.is_active
    }

    /// The message of the pod's status and of the event.
    pub(super) fn message(&self, shortage: Shortage) -> String {
        let resource = Resource::of(shortage.signal).name();
        let show = |amount| quantity(resource, amount).0;
        let mut message = format!(
            "The node was low on resource: {resource}. Threshold quantity: {}, available: {}. ",
            show(signed(shortage.threshold)),
            show(signed(shortage.available)),
        );
        let mut blame = |subject: String, usage: u64, resources: &Option<ResourceRequirements>| {
            let (usage, request) = (signed(usage), amount_of(&requests(resources), resource));
            if usage > request {
                let (usage, request) = (show(usage), show(request));
                message += &format!(
                    "{subject} was using {usage}, request is {request}, \
                     has larger consumption of {resource}. "
                );
            }
        };
        let pod_level = &self.entry.pod.pod_spec().resources;
        if let Some(usage) = self
            .usage
            .filter(|_| requests(pod_level).contains_key(resource))
        {
            blame(format!("Pod {}", self.entry.pod.name()), usage, pod_level);
        }
        for (name, usage) in &self.containers {
            if let Some(container) = all_containers(&self.entry.pod).find(|one| one.name == *name) {
                blame(format!("Container {name}"), *usage, &container.resources);
            }
        }
        message
    }
}

/// The pod to evict, which is one that is already leaving if those hold enough. `is_complete` says that all figures
/// are current.
pub(super) fn choose(
    candidates: Vec<Candidate>,
    shortage: Shortage,
    is_complete: bool,
) -> Option<Candidate> {
    let (leaving, mut staying): (Vec<_>, Vec<_>) =
        candidates.into_iter().partition(Candidate::is_leaving);
    let (stopping, stopped): (Vec<_>, Vec<_>) =
        leaving.into_iter().partition(|one| one.entry.is_active);
    // Finished pods keep small logs.
    let stopped = stopped
        .into_iter()
        .filter(|one| shortage.is_significant(one.used()));
    let leaving = Vec::from_iter(stopping.into_iter().chain(stopped));
    if leaving.iter().map(Candidate::used).sum::<u64>() >= shortage.deficit() {
        staying.clear();
    } else if !is_complete || !leaving.is_empty() {
        // The cause may be in what is unmeasured or not yet released.
        staying.retain(|one| one.is_too_large || shortage.is_significant(one.used()));
    }
    let first = first_by_rank(staying, Resource::of(shortage.signal));
    first.or_else(|| leaving.into_iter().max_by_key(Candidate::used))
}

/// Pods above their request first, then the lowest priority, then the largest
/// excess. A pod without statistics counts as above its request, and one that is too large to measure as having
/// the largest excess.
fn first_by_rank(candidates: Vec<Candidate>, resource: Resource) -> Option<Candidate> {
    candidates.into_iter().min_by_key(|candidate| {
        let request = amount_of(&pod_requests(&candidate.entry.pod), resource.name());
        let excess = match candidate.is_too_large {
            true => Some(i64::MAX),
            false => candidate.usage.map(|usage| signed(usage) - request),
        };
        let is_within_request = resource != Resource::Pids && excess.is_some_and(|one| one <= 0);
        let priority = candidate.entry.pod.pod_spec().priority.unwrap_or(0);
        (is_within_request, priority, Reverse(excess))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::amounts::tests::{container, pod};
    use crate::stats::storage::{ContainerStorage, PodStorage, Usage};

    fn entry(name: &str, spec: serde_json::Value) -> PodEntry {
        PodEntry {
            pod: pod(name, spec).into(),
            is_active: true,
            ..PodEntry::default()
        }
    }

    fn candidate(name: &str, priority: i32, request: &str, usage: Option<u64>) -> Candidate {
        let container = container("app", json!({ "memory": request }), json!({}));
        Candidate {
            entry: entry(
                name,
                json!({ "containers": [container], "priority": priority }),
            ),
            usage,
            is_too_large: false,
            containers: usage
                .map(|usage| ("app".into(), usage))
                .into_iter()
                .collect(),
        }
    }

    fn order(mut candidates: Vec<Candidate>, resource: Resource) -> Vec<String> {
        let next = || {
            let name = first_by_rank(candidates.clone(), resource)?
                .entry
                .pod
                .name()
                .to_string();
            candidates.retain(|one| one.entry.pod.name() != name);
            Some(name)
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn pods_above_their_requests_go_first_then_by_priority_then_by_excess() {
        let candidates = vec![
            candidate("within", -5, "8Ei", Some(5000)),
            candidate("important", 10, "0", Some(9000)),
            candidate("unmeasured", 0, "0", None),
            candidate("small", 0, "900", Some(1000)),
            candidate("large", 0, "100", Some(500)),
        ];
        let by_memory = order(candidates.clone(), Resource::Memory);
        assert_eq!(
            by_memory,
            ["large", "small", "unmeasured", "important", "within"]
        );
        let by_pids = order(candidates, Resource::Pids);
        assert_eq!(
            by_pids,
            ["within", "small", "large", "unmeasured", "important"]
        );
    }

    #[test]
    fn a_quiet_pod_is_spared_while_a_victim_is_leaving_or_figures_are_missing() {
        let shortage = Shortage {
            signal: Signal::Memory,
            threshold: 1000,
            target: 1000,
            available: 500,
            is_hard: true,
        };
        let chosen = |leaving: Option<u64>, other, is_complete| {
            let mut all = vec![candidate("other", 0, "0", Some(other))];
            if leaving.is_some() {
                all.push(candidate("leaving", 0, "0", leaving));
                all[1].entry.is_evicted = true;
            }
            choose(all, shortage, is_complete).map(|one| one.entry.pod.name().to_string())
        };
        assert_eq!(chosen(Some(500), 900, true).unwrap(), "leaving");
        assert_eq!(chosen(Some(499), 900, true).unwrap(), "other");
        assert_eq!(chosen(Some(0), 10, true).unwrap(), "leaving");
        assert_eq!(chosen(None, 10, true).unwrap(), "other");
        assert_eq!(chosen(None, 10, false), None);
        assert_eq!(chosen(None, 900, false).unwrap(), "other");
    }

    #[test]
    fn the_message_names_the_containers_above_their_requests() {
        let shortage = Shortage {
            signal: Signal::Memory,
            threshold: 100 << 20,
            target: 200 << 20,
            is_hard: true,
            available: 5 << 10,
        };
        let low =
            "The node was low on resource: memory. Threshold quantity: 100Mi, available: 5Ki. ";
        let blame =
            "Container app was using 2Mi, request is 1Mi, has larger consumption of memory. ";
        let message = |usage| candidate("p", 0, "1Mi", Some(usage)).message(shortage);
        assert_eq!(message(2 << 20), format!("{low}{blame}"));
        assert_eq!(message(1 << 20), low);
    }

    #[test]
    fn only_the_short_file_system_counts() {
        let used = |bytes, inodes| Some(Usage::new(bytes, inodes));
        let container = ContainerStorage {
            layer: used(100, 1),
            logs: used(20, 2),
        };
        let used = PodStorage {
            containers: [("app".into(), container)].into(),
            ..PodStorage::default()
        };
        let usage = |has_separate_layers, signal| {
            let storage = Storage {
                has_separate_layers,
                pods: [("p".into(), used.clone())].into(),
                ..Storage::default()
            };
            Candidate::on_disk(entry("p", json!({})), &storage, signal).usage
        };
        assert_eq!(usage(false, Signal::ImageFsBytes), Some(120));
        assert_eq!(usage(true, Signal::ImageFsBytes), Some(100));
        assert_eq!(usage(true, Signal::NodeFsInodes), Some(2));
    }

    #[test]
    fn a_pod_cannot_hide_its_usage_in_a_tree_that_is_too_large() {
        let hiding = Candidate {
            is_too_large: true,
            ..candidate("hiding", 0, "1Mi", Some(1))
        };
        let candidates = vec![candidate("honest", 0, "1Mi", Some(1 << 30)), hiding];
        let first = first_by_rank(candidates, Resource::Storage).unwrap();
        assert_eq!(first.entry.pod.name(), "hiding");
    }
}
