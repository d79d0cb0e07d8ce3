//! The node's pressure conditions: when they are set, when they end, and which pods they keep out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Toleration};
use tokio::time::Instant;

use super::victim::Resource;
use crate::node_objects::Pressure;
use crate::resources::amounts::{Qos, is_critical, qos_class};
use crate::resources::thresholds::{Signal, Threshold, Thresholds};
use crate::spec::PodExt;
use crate::stats::signals::Observations;

/// How long a condition outlasts its cause, so that it does not oscillate.
const TRANSITION_PERIOD: Duration = Duration::from_secs(300);

const MEMORY_PRESSURE_TAINT: &str = "node.kubernetes.io/memory-pressure";

impl Pressure {
    /// Why a new pod is not admitted, with the reason `Evicted`. Memory pressure alone keeps out
    /// only BestEffort pods that do not tolerate it.
    pub(crate) fn rejects(&self, pod: &Pod) -> Option<String> {
        let mut tolerations = pod.pod_spec().tolerations.iter().flatten();
        let is_kept_out = self.disk
            || self.pid
            || (self.memory
                && qos_class(pod) == Qos::BestEffort
                && !tolerations.any(tolerates_memory_pressure));
        if !is_kept_out || is_critical(pod) {
            return None;
        }
        let conditions = [
            self.memory.then_some("MemoryPressure"),
            self.disk.then_some("DiskPressure"),
            self.pid.then_some("PIDPressure"),
        ];
        let names: Vec<&str> = conditions.into_iter().flatten().collect();
        Some(format!("The node had condition: [{}]. ", names.join(" ")))
    }
}

fn tolerates_memory_pressure(toleration: &Toleration) -> bool {
    let is = |field: &Option<String>, value| {
        let field = field.as_deref().unwrap_or_default();
        field.is_empty() || field == value
    };
    let matches_value = toleration.operator.as_deref() == Some("Exists")
        || (is(&toleration.operator, "Equal") && is(&toleration.value, ""));
    matches_value
        && is(&toleration.key, MEMORY_PRESSURE_TAINT)
        && is(&toleration.effect, "NoSchedule")
}

/// A signal that is below its threshold.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Shortage {
    pub(super) signal: Signal,
    pub(super) threshold: u64,
    pub(super) available: u64,
}

/// The signals below their thresholds, memory first.
pub(super) fn shortages(thresholds: &Thresholds, observations: &Observations) -> Vec<Shortage> {
    let shortage = |(&signal, threshold): (&Signal, &Threshold)| {
        // File systems that allocate inodes on demand report a capacity of 0.
        let observed = observations.get(&signal).filter(|one| one.capacity > 0)?;
        let (threshold, available) = (threshold.of(observed.capacity), observed.available);
        (available < threshold).then_some(Shortage {
            signal,
            threshold,
            available,
        })
    };
    thresholds.iter().filter_map(shortage).collect()
}

/// Derives the conditions from successive observations.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    /// The signals that were short when they were last readable.
    short: BTreeSet<Signal>,
    last_short: BTreeMap<Signal, Instant>,
}

impl Tracker {
    pub(super) fn update(
        &mut self,
        thresholds: &Thresholds,
        observations: &Observations,
        now: Instant,
    ) -> Pressure {
        let current = shortages(thresholds, observations);
        self.short.retain(|one| !observations.contains_key(one));
        self.short.extend(current.iter().map(|one| one.signal));
        let (short, last_short) = (&self.short, &mut self.last_short);
        last_short.extend(short.iter().map(|signal| (*signal, now)));
        last_short.retain(|_, time| now.duration_since(*time) < TRANSITION_PERIOD);
        let resources = || last_short.keys().map(|signal| Resource::of(*signal));
        Pressure {
            memory: resources().any(|one| one == Resource::Memory),
            disk: resources().any(Resource::is_disk),
            pid: resources().any(|one| one == Resource::Pids),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::amounts::tests::{container, pod};
    use crate::stats::signals::Observation;

    /// Whether there is disk pressure after each `(second, inodes available of 1000)`.
    fn disk_pressure(steps: &[(u64, Option<u64>)]) -> Vec<bool> {
        let thresholds = [(Signal::NodeFsInodes, Threshold::Percent(10.0))].into();
        let (mut tracker, start) = (Tracker::default(), Instant::now());
        let step = |&(second, available): &(u64, Option<u64>)| {
            let observation = available.map(|available| Observation {
                available,
                capacity: 1000,
            });
            let observations = observation.map(|one| (Signal::NodeFsInodes, one));
            let observations = observations.into_iter().collect();
            let now = start + Duration::from_secs(second);
            tracker.update(&thresholds, &observations, now).disk
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn a_condition_ends_after_the_transition_period() {
        let steps = [
            (0, Some(100)),
            (1, Some(99)),
            (300, Some(500)),
            (301, Some(500)),
        ];
        assert_eq!(disk_pressure(&steps), [false, true, true, false]);
    }

    #[test]
    fn an_unreadable_signal_neither_starts_nor_ends_pressure() {
        let steps = [(0, None), (1, Some(0)), (1000, None), (1300, Some(500))];
        assert_eq!(disk_pressure(&steps), [false, true, true, false]);
    }

    #[test]
    fn memory_pressure_rejects_only_best_effort_pods_without_a_toleration() {
        let memory = Pressure {
            memory: true,
            ..Pressure::default()
        };
        let rejects = |spec| memory.rejects(&pod("p", spec));
        let bare = json!([{ "name": "a" }]);
        let message = rejects(json!({ "containers": bare }));
        assert_eq!(
            message.unwrap(),
            "The node had condition: [MemoryPressure]. "
        );
        let tolerating = |key| json!([{ "key": key, "operator": "Exists" }]);
        let with = |key| json!({ "containers": bare, "tolerations": tolerating(key) });
        assert_eq!(rejects(with(MEMORY_PRESSURE_TAINT)), None);
        assert!(rejects(with("other")).is_some());
        let burstable = container("a", json!({ "cpu": "1" }), json!({}));
        assert_eq!(rejects(json!({ "containers": [burstable] })), None);
    }

    #[test]
    fn disk_pressure_rejects_all_but_critical_pods() {
        let disk = Pressure {
            disk: true,
            ..Pressure::default()
        };
        let burstable = container("a", json!({ "cpu": "1" }), json!({}));
        let with = |priority| {
            pod(
                "p",
                json!({ "containers": [burstable], "priority": priority }),
            )
        };
        assert!(disk.rejects(&with(1_000_000_000)).is_some());
        assert_eq!(disk.rejects(&with(2_000_000_000)), None);
    }
}
