//! Reads CPU and memory usage from a kubelet's `/stats/summary`.

use std::collections::{BTreeMap, HashMap};

use api::at::At;
use api::doc::Doc;
use api::values::time::{self, Moment, Precision};

const NANOS_PER_SECOND: i64 = 1_000_000_000;
/// The window that is reported for a rate of the node's own, which comes without one: the kubelet's sampling period.
const NODE_WINDOW_SECONDS: i64 = 10;
/// Summaries give times in whole seconds, so a rate over a shorter window would be too coarse.
const WINDOW_SECONDS_MIN: i64 = 10;

/// The usage of a node or a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Usage {
    /// When it was measured.
    pub(crate) time: Moment,
    /// The period before `time` over which the CPU rate is averaged.
    pub(crate) window_seconds: i64,
    pub(crate) nano_cores: i64,
    pub(crate) working_set_bytes: i64,
    /// The cumulative CPU time, and the start time that it counts from.
    counter: Option<(i64, Option<Moment>)>,
}

/// One scrape of a node.
#[derive(Debug, Default)]
pub(crate) struct NodeUsage {
    pub(crate) node: Option<Usage>,
    /// Containers by name, of pods by UID. A pod with an unmeasured container is left out: its sum would be too low.
    pub(crate) pods: HashMap<String, BTreeMap<String, Usage>>,
}

impl NodeUsage {
    /// Reads a summary. CPU rates are averaged since `previous` where that is possible.
    pub(super) fn read(summary: &Doc, previous: Option<&Self>) -> Self {
        let summary = At::root(summary);
        let pods = summary.get("pods").items().filter_map(|pod| {
            let uid = pod.path(&["podRef", "uid"]).str();
            let before = previous.and_then(|previous| previous.pods.get(uid));
            let containers = pod.get("containers").items().map(|container| {
                let name = container.get("name").str();
                let before = before.and_then(|before| before.get(name));
                Some((name.to_string(), Usage::read(container, before)?))
            });
            let containers: BTreeMap<String, Usage> = containers.collect::<Option<_>>()?;
            (!containers.is_empty()).then(|| (uid.to_string(), containers))
        });
        Self {
            node: Usage::read(
                summary.get("node"),
                previous.and_then(|previous| previous.node.as_ref()),
            ),
            pods: pods.collect(),
        }
    }
}

impl Usage {
    fn read(stats: At<'_>, previous: Option<&Self>) -> Option<Self> {
        let moment = |text: At<'_>| time::parse(text.str(), Precision::Seconds).ok();
        let amount = |value: At<'_>| value.opt_int().filter(|value| *value >= 0);
        let cpu = stats.get("cpu");
        let time = moment(cpu.get("time"))?;
        let counter = amount(cpu.get("usageCoreNanoSeconds"))
            .map(|used| (used, moment(stats.get("startTime"))));
        let averaged = previous.and_then(|previous| {
            let ((used, start), (used_before, start_before)) = (counter?, previous.counter?);
            let window = time.seconds - previous.time.seconds;
            let is_same_run = start == start_before && used >= used_before;
            (is_same_run && window >= WINDOW_SECONDS_MIN)
                .then(|| ((used - used_before) / window, window))
        });
        let (nano_cores, window_seconds) =
            averaged.or_else(|| Some((amount(cpu.get("usageNanoCores"))?, NODE_WINDOW_SECONDS)))?;
        Some(Self {
            time,
            window_seconds,
            nano_cores,
            working_set_bytes: amount(stats.path(&["memory", "workingSetBytes"]))?,
            counter,
        })
    }

    /// The window as `metav1.Duration` is written.
    pub(crate) fn window(&self) -> String {
        api::values::duration::format(self.window_seconds.saturating_mul(NANOS_PER_SECOND))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn container(name: &str, started: u32, second: u32, used: i64) -> Value {
        let at = |second| format!("2026-01-01T00:00:{second:02}Z");
        json!({
            "name": name,
            "startTime": at(started),
            "cpu": {"time": at(second), "usageNanoCores": 7, "usageCoreNanoSeconds": used},
            "memory": {"workingSetBytes": 4096},
        })
    }

    fn read(containers: &[Value], previous: Option<&NodeUsage>) -> NodeUsage {
        let summary = json!({"pods": [{"podRef": {"uid": "u"}, "containers": containers}]});
        NodeUsage::read(&Doc::literal(&summary.to_string()), previous)
    }

    fn rate(usage: &NodeUsage) -> (i64, String) {
        let usage = usage.pods["u"]["a"];
        (usage.nano_cores, usage.window())
    }

    #[test]
    fn cpu_is_averaged_between_scrapes_of_one_container() {
        let first = read(&[container("a", 0, 10, 1000)], None);
        assert_eq!(rate(&first), (7, "10s".to_string()));
        let second = read(&[container("a", 0, 30, 5000)], Some(&first));
        assert_eq!(rate(&second), (200, "20s".to_string()));
        let restarted = read(&[container("a", 35, 50, 9000)], Some(&second));
        assert_eq!(rate(&restarted), (7, "10s".to_string()));
    }

    #[test]
    fn a_pod_with_an_unmeasured_container_is_left_out() {
        let usage = read(&[container("a", 0, 10, 1), json!({"name": "b"})], None);
        assert!(usage.pods.is_empty() && usage.node.is_none());
    }
}
