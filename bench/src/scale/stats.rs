//! Latencies, the generator's counters, and sums over processes and metrics pages.

use std::collections::BTreeMap;
use std::time::Duration;

use harness::{memory, processor_time};
use serde::{Deserialize, Serialize};

pub(crate) const MIB: f64 = 1024.0 * 1024.0;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Latencies {
    /// The number of successes by their milliseconds, rounded up.
    millis: BTreeMap<u64, u64>,
    pub(crate) failed: u64,
}

impl Latencies {
    /// `None` is a failure.
    pub(crate) fn record(&mut self, latency: Option<Duration>) {
        match latency {
            Some(time) => {
                *self
                    .millis
                    .entry(time.as_micros().div_ceil(1000) as u64)
                    .or_default() += 1
            }
            None => self.failed += 1,
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.failed + self.millis.values().sum::<u64>()
    }

    /// By nearest rank. Failures are infinitely slow, and so is an empty sample.
    pub(crate) fn p99_millis(&self) -> f64 {
        let (rank, mut seen) = ((self.count() * 99).div_ceil(100), 0);
        let found = self.millis.iter().find(|(_, count)| {
            seen += **count;
            seen >= rank
        });
        found.map_or(f64::INFINITY, |(millis, _)| *millis as f64)
    }
}

/// The nodes' activity since the last reset.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Counters {
    pub(crate) writes: Latencies,
    /// Lists, and watches that began with all objects.
    pub(crate) lists: u64,
    /// The undecoded watches that synced or resumed.
    pub(crate) watch_starts: u64,
    /// The bytes of the watches that are not decoded.
    pub(crate) watch_bytes: u64,
    pub(crate) last_error: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Stats {
    pub(crate) counters: Counters,
    /// The watches that are not decoded.
    pub(crate) watches: u64,
    /// Those of them that are open or being renewed, and past their initial events.
    pub(crate) synced: u64,
    /// Those that were synced before, and are not now.
    pub(crate) interrupted: u64,
    pub(crate) tunnels: u64,
    pub(crate) policy_streams: u64,
    /// Pods whose token or events are outstanding.
    pub(crate) starting: u64,
}

impl Stats {
    pub(crate) fn merge(&mut self, other: Stats) {
        let (ours, theirs) = (&mut self.counters, other.counters);
        for (millis, count) in theirs.writes.millis {
            *ours.writes.millis.entry(millis).or_default() += count;
        }
        ours.writes.failed += theirs.writes.failed;
        ours.lists += theirs.lists;
        ours.watch_starts += theirs.watch_starts;
        ours.watch_bytes += theirs.watch_bytes;
        ours.last_error = theirs.last_error.or(ours.last_error.take());
        self.watches += other.watches;
        self.synced += other.synced;
        self.interrupted += other.interrupted;
        self.tunnels += other.tunnels;
        self.policy_streams += other.policy_streams;
        self.starting += other.starting;
    }
}

/// Measures the CPU use of processes from its start.
pub(crate) struct CpuMeter {
    start: std::time::Instant,
    before: BTreeMap<u32, Duration>,
}

impl CpuMeter {
    pub(crate) fn start(pids: &[u32]) -> Self {
        let before = pids
            .iter()
            .filter_map(|pid| Some((*pid, processor_time(*pid)?)));
        Self {
            start: std::time::Instant::now(),
            before: before.collect(),
        }
    }

    /// A process that it did not know counts from its own start.
    pub(crate) fn cores(&self, pids: &[u32]) -> f64 {
        let used = pids.iter().filter_map(|pid| {
            processor_time(*pid)?.checked_sub(self.before.get(pid).copied().unwrap_or_default())
        });
        used.sum::<Duration>()
            .div_duration_f64(self.start.elapsed())
    }
}

pub(crate) fn resident_mib(pids: &[u32]) -> f64 {
    pids.iter()
        .filter_map(|pid| memory(*pid))
        .map(|it| it.resident)
        .sum::<u64>() as f64
        / MIB
}

/// The sum of a metric's series that have all the `labels`; `None` if there is no such series.
pub(crate) fn metric(page: &str, name: &str, labels: &[&str]) -> Option<f64> {
    let series = page.lines().filter_map(|line| line.strip_prefix(name));
    let series = series
        .filter(|rest| rest.starts_with([' ', '{']) && labels.iter().all(|it| rest.contains(it)));
    series
        .filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok())
        .reduce(|sum, value| sum + value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_count_against_the_percentile() {
        let mut latencies = Latencies::default();
        assert!(latencies.p99_millis().is_infinite());
        (1..=99).for_each(|millis| latencies.record(Some(Duration::from_millis(millis))));
        latencies.record(None);
        assert_eq!(latencies.p99_millis(), 99.0);
        latencies.record(None);
        assert!(latencies.p99_millis().is_infinite());
    }

    #[test]
    fn a_metric_is_summed_by_its_exact_name() {
        let page = "# HELP a 1\na{x=\"1\"} 2\na{x=\"2\"} 1e+03\na_total 7\n";
        assert_eq!(metric(page, "a", &[]), Some(1002.0));
        assert_eq!(metric(page, "a", &["x=\"1\""]), Some(2.0));
        assert_eq!(metric(page, "b", &[]), None);
    }
}
