//! A page in the Prometheus text format, with a timestamp on each sample. metrics-server computes
//! rates from those timestamps, and the metrics library cannot write them.

use std::collections::BTreeMap;
use std::fmt::Write;

use jiff::Timestamp;
use seams::metrics;

/// The labels of a sample.
#[derive(Debug, Clone, Default)]
pub(super) struct Labels(metrics::Labels);

impl Labels {
    #[must_use]
    pub(super) fn with(&self, name: &'static str, value: &str) -> Self {
        Self([&self.0[..], &[(name, value.into())]].concat())
    }
}

/// Samples, grouped by metric.
pub(super) struct Page {
    milliseconds: i64,
    metrics: BTreeMap<String, Vec<(metrics::Labels, f64)>>,
}

impl Page {
    pub(super) fn new(time: Timestamp) -> Self {
        Self {
            milliseconds: time.as_millisecond(),
            metrics: BTreeMap::new(),
        }
    }

    /// The time of the samples, in seconds since the epoch.
    pub(super) fn seconds(&self) -> f64 {
        (self.milliseconds / 1000) as f64
    }

    /// Adds a sample. A metric whose name ends in `_total` is a counter, any other a gauge.
    pub(super) fn add(&mut self, name: &str, labels: &Labels, value: f64) {
        let samples = self.metrics.entry(name.into()).or_default();
        samples.push((labels.0.clone(), value));
    }

    pub(super) fn finish(self) -> String {
        let (mut untimed, mut page) = (String::new(), String::new());
        for (name, samples) in self.metrics {
            metrics::write_values(&mut untimed, &name, "", samples);
        }
        for line in untimed.lines().filter(|line| !line.starts_with("# HELP ")) {
            // Writing to a string cannot fail.
            let _ = match line.starts_with('#') {
                true => writeln!(page, "{line}"),
                false => writeln!(page, "{line} {}", self.milliseconds),
            };
        }
        page
    }
}

pub(super) fn seconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e9
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_grouped_and_label_values_stay_text() {
        let mut page = Page::new(Timestamp::from_second(2).unwrap());
        page.add("b_total", &Labels::default(), 1.5);
        page.add(
            "a",
            &Labels::default().with("x", "\"} 1\n\\").with("y", ""),
            1.0,
        );
        page.add("b_total", &Labels::default().with("x", "1"), 2.0);
        let expected = r#"# TYPE a gauge
a{x="\"} 1\n\\",y=""} 1 2000
# TYPE b_total counter
b_total 1.5 2000
b_total{x="1"} 2 2000
"#;
        assert_eq!(page.finish(), expected);
    }
}
