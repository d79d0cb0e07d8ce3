//! The node's pressure conditions: when they are set, when they end, and which pods they keep out.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Taint, Toleration};
use node_base::spec::PodExt;
use tokio::time::Instant;

use super::victim::Resource;
use crate::machine::Machine;
use crate::node_objects::Pressure;
use crate::resources::amounts::{Qos, is_critical, qos_class};
use crate::resources::thresholds::{Signal, Threshold};
use crate::stats::signals::{Observation, Observations};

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
    let taint = Taint {
        key: MEMORY_PRESSURE_TAINT.into(),
        effect: "NoSchedule".into(),
        ..Taint::default()
    };
    client::taint::tolerates(toleration, &taint)
}

/// A signal that is below its threshold.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Shortage {
    pub(super) signal: Signal,
    pub(super) threshold: u64,
    /// The threshold plus the minimum reclaim.
    pub(super) target: u64,
    pub(super) available: u64,
    pub(super) is_hard: bool,
}

impl Shortage {
    pub(super) fn deficit(self) -> u64 {
        self.target.saturating_sub(self.available)
    }

    /// Whether an amount is more than the background use of a quiet pod.
    pub(super) fn is_significant(self, amount: u64) -> bool {
        amount > self.target / 20
    }
}

/// A hard or soft threshold.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rule {
    pub(super) signal: Signal,
    threshold: Threshold,
    /// Zero for a hard threshold.
    grace: Duration,
    minimum_reclaim: Option<Threshold>,
}

pub(super) fn rules(machine: &Machine) -> Vec<Rule> {
    let hard = machine.thresholds.iter();
    let hard = hard.map(|(signal, threshold)| (*signal, (*threshold, Duration::ZERO)));
    let rule = |(signal, (threshold, grace))| Rule {
        signal,
        threshold,
        grace,
        minimum_reclaim: machine.minimum_reclaim.get(&signal).copied(),
    };
    hard.chain(machine.soft_thresholds.clone())
        .map(rule)
        .collect()
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum State {
    Clear,
    /// Below the threshold since then, for less than the grace period.
    Pending(Instant),
    /// It lasts until the minimum reclaim is available too.
    Reclaiming,
}

#[derive(Debug)]
struct Tracked {
    rule: Rule,
    state: State,
    last_short: Option<Instant>,
}

impl Tracked {
    fn update(&mut self, observed: Option<&Observation>, now: Instant) -> Option<Shortage> {
        let Some(&Observation {
            available,
            capacity,
        }) = observed
        else {
            // The condition stands, but a grace period must be observed without a gap.
            if let State::Pending(since) = &mut self.state {
                *since = now;
            }
            return None;
        };
        let rule = self.rule;
        let threshold = rule.threshold.of(capacity);
        let target =
            threshold.saturating_add(rule.minimum_reclaim.map_or(0, |one| one.of(capacity)));
        let is_hard = rule.grace.is_zero();
        self.state = match self.state {
            // File systems that allocate inodes on demand report a capacity of 0.
            _ if capacity == 0 => State::Clear,
            State::Reclaiming if available < target => State::Reclaiming,
            _ if available >= threshold => State::Clear,
            State::Clear if !is_hard => State::Pending(now),
            State::Pending(since) if now.duration_since(since) < rule.grace => self.state,
            _ => State::Reclaiming,
        };
        (self.state == State::Reclaiming).then_some(Shortage {
            signal: rule.signal,
            threshold,
            target,
            available,
            is_hard,
        })
    }
}

/// Derives conditions and shortages from successive observations.
#[derive(Debug)]
pub(super) struct Tracker {
    rules: Vec<Tracked>,
    /// How long a condition outlasts its cause, so that it does not oscillate.
    transition_period: Duration,
}

impl Tracker {
    pub(super) fn new(rules: Vec<Rule>, transition_period: Duration) -> Self {
        let track = |rule| Tracked {
            rule,
            state: State::Clear,
            last_short: None,
        };
        Self {
            rules: rules.into_iter().map(track).collect(),
            transition_period,
        }
    }

    pub(super) fn signals(&self) -> Vec<Signal> {
        self.rules.iter().map(|one| one.rule.signal).collect()
    }

    /// The conditions, and the shortage to act on: hard before soft, then in the order of the signals.
    pub(super) fn update(
        &mut self,
        observations: &Observations,
        now: Instant,
    ) -> (Pressure, Option<Shortage>) {
        let (mut pressure, mut shortages) = (Pressure::default(), Vec::new());
        for tracked in &mut self.rules {
            let signal = tracked.rule.signal;
            shortages.extend(tracked.update(observations.get(&signal), now));
            let is_recent = |time: &Instant| now.duration_since(*time) < self.transition_period;
            tracked.last_short = match tracked.state {
                State::Clear => tracked.last_short.filter(is_recent),
                _ => Some(now),
            };
            let condition = match Resource::of(signal) {
                Resource::Memory => &mut pressure.memory,
                Resource::Storage | Resource::Inodes => &mut pressure.disk,
                Resource::Pids => &mut pressure.pid,
            };
            *condition |= tracked.last_short.is_some();
        }
        (
            pressure,
            shortages
                .into_iter()
                .min_by_key(|one| (!one.is_hard, one.signal)),
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::amounts::tests::{container, pod};

    const HARD: Rule = Rule {
        signal: Signal::NodeFsInodes,
        threshold: Threshold::Percent(10.0),
        grace: Duration::ZERO,
        minimum_reclaim: None,
    };

    /// Whether there is disk pressure, and whether pods are evicted, after each `(second, inodes available of 1000)`.
    fn track(rule: Rule, steps: &[(u64, Option<u64>)]) -> (Vec<bool>, Vec<bool>) {
        let (mut tracker, start) = (
            Tracker::new(vec![rule], Duration::from_secs(300)),
            Instant::now(),
        );
        let step = |&(second, available): &(u64, Option<u64>)| {
            let observation = available.map(|available| Observation {
                available,
                capacity: 1000,
            });
            let observations = observation.map(|one| (Signal::NodeFsInodes, one));
            let observations = observations.into_iter().collect();
            let now = start + Duration::from_secs(second);
            let (pressure, shortage) = tracker.update(&observations, now);
            (pressure.disk, shortage.is_some())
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
        assert_eq!(track(HARD, &steps).0, [false, true, true, false]);
    }

    #[test]
    fn an_unreadable_signal_neither_starts_nor_ends_pressure() {
        let steps = [(0, None), (1, Some(0)), (1000, None), (1300, Some(500))];
        assert_eq!(track(HARD, &steps).0, [false, true, true, false]);
    }

    #[test]
    fn a_soft_threshold_sets_the_condition_at_once_and_evicts_after_an_unbroken_grace_period() {
        let soft = Rule {
            grace: Duration::from_secs(60),
            ..HARD
        };
        let low = Some(99);
        let steps = [
            (0, low),
            (50, Some(100)),
            (60, low),
            (110, None),
            (169, low),
            (170, low),
        ];
        let (conditions, evictions) = track(soft, &steps);
        assert_eq!(conditions, [true; 6]);
        assert_eq!(evictions, [false, false, false, false, false, true]);
    }

    #[test]
    fn the_minimum_reclaim_prolongs_a_shortage_and_starts_none() {
        let rule = Rule {
            minimum_reclaim: Some(Threshold::Absolute(50)),
            ..HARD
        };
        let steps = [120, 99, 149, 150, 120].map(|available| (0, Some(available)));
        assert_eq!(track(rule, &steps).1, [false, true, true, false, false]);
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
