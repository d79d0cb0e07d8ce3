//! The counter `prober_probe_total`.

use std::collections::BTreeMap;
use std::time::Duration;

use client::View;
use seams::metrics::{Labels, labels, write_values};
use tokio::time::Instant;

use super::{Kind, Target};

/// A probe's counters outlive its last run by this time, which spans the longest restart back-off.
const RETENTION: Duration = Duration::from_secs(600);

/// The `result` label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ProbeResult {
    Successful,
    Failed,
    Unknown,
}

struct Counters {
    counts: BTreeMap<ProbeResult, u64>,
    expires: Instant,
}

/// Counters by their common labels.
#[derive(Default)]
pub(super) struct Metrics(BTreeMap<Labels, Counters>);

impl Metrics {
    pub(super) fn count(
        &mut self,
        target: &Target,
        kind: Kind,
        result: ProbeResult,
        next_run: Instant,
    ) {
        let pod = &target.pod;
        let (container, kind) = (&target.container.name, format!("{kind:?}"));
        let labels = labels(
            &["container", "namespace", "pod", "pod_uid", "probe_type"],
            &[container, pod.namespace(), pod.name(), pod.uid(), &kind],
        );
        let expires = next_run + RETENTION;
        let counts = BTreeMap::new();
        let counters = self.0.entry(labels).or_insert(Counters { counts, expires });
        counters.expires = expires;
        *counters.counts.entry(result).or_default() += 1;
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, counters| now < counters.expires);
    }

    /// The Prometheus text format.
    pub(super) fn render(&self) -> String {
        let series = self.0.iter().flat_map(|(labels, counters)| {
            counters.counts.iter().map(move |(result, count)| {
                let result = ("result", format!("{result:?}").to_lowercase());
                ([&labels[..], &[result]].concat(), *count as f64)
            })
        });
        let mut page = String::new();
        let help = "The number of probes of a container, by type and result.";
        write_values(&mut page, "prober_probe_total", help, series);
        page
    }
}
