//! A page in the Prometheus text format, with a timestamp on each sample. metrics-server computes
//! rates from those timestamps, and the metrics library cannot write them.

use std::collections::BTreeMap;
use std::fmt::Write;

use jiff::Timestamp;

/// Rendered labels, `a="b",c="d"`.
#[derive(Debug, Clone, Default)]
pub(super) struct Labels(String);

impl Labels {
    #[must_use]
    pub(super) fn with(&self, name: &str, value: &str) -> Self {
        let value = value.replace('\\', r"\\").replace('"', "\\\"");
        let value = value.replace('\n', r"\n");
        let comma = if self.0.is_empty() { "" } else { "," };
        Self(format!("{}{comma}{name}=\"{value}\"", self.0))
    }
}

/// Samples, grouped by metric.
pub(super) struct Page {
    milliseconds: i64,
    metrics: BTreeMap<String, String>,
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
        let lines = self.metrics.entry(name.into()).or_insert_with(|| {
            let is_counter = name.ends_with("_total");
            let kind = if is_counter { "counter" } else { "gauge" };
            format!("# TYPE {name} {kind}\n")
        });
        let (Labels(labels), time) = (labels, self.milliseconds);
        // Writing to a string cannot fail.
        let _ = match labels.is_empty() {
            true => writeln!(lines, "{name} {value} {time}"),
            false => writeln!(lines, "{name}{{{labels}}} {value} {time}"),
        };
    }

    pub(super) fn finish(self) -> String {
        self.metrics.into_values().collect()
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
