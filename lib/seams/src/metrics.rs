//! Metrics pages in Prometheus' text format (0.0.4), which Kubernetes' components serve.
//!
//! `prometheus-client` encodes and escapes them. This module adds what upstream's names need, and a
//! [`Family`] and a [`Histogram`] for hot paths.

mod family;
mod histogram;

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{self, Registry};

pub use family::{Family, Metric};
pub use histogram::Histogram;
pub use prometheus_client::encoding::prometheus_text::CONTENT_TYPE;
pub use prometheus_client::metrics::{counter::Counter, gauge::Gauge};

/// The names and unescaped values of the labels of one series.
pub type Labels = Vec<(&'static str, String)>;

/// Pairs the names of labels with their values.
pub fn labels(names: &[&'static str], values: &[&str]) -> Labels {
    let values = values.iter().map(ToString::to_string);
    names.iter().copied().zip(values).collect()
}

/// Appends the metrics of a registry.
pub fn write_registry(out: &mut String, registry: &Registry) {
    // Writing to a string cannot fail.
    let _ = prometheus_text::encode(out, registry);
}

/// Appends the series of one metric, under exactly this name.
pub fn write_series<M: Metric>(
    out: &mut String,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (Labels, M)>,
) {
    let boxed = |(labels, metric)| (labels, Box::new(metric) as Boxed);
    let series = series.into_iter().map(boxed).collect();
    write(out, name, help, M::TYPE, series);
}

/// Appends values that were read for this scrape: as a counter if the name ends in `_total`, or
/// else as a gauge.
pub fn write_values(
    out: &mut String,
    name: &str,
    help: &str,
    values: impl IntoIterator<Item = (Labels, f64)>,
) {
    let kind = match name.ends_with("_total") {
        true => MetricType::Counter,
        false => MetricType::Gauge,
    };
    let boxed = |(labels, value)| (labels, constant(value));
    write(
        out,
        name,
        help,
        kind,
        values.into_iter().map(boxed).collect(),
    );
}

/// As [`write_values`], for a metric without labels.
pub fn write_value(out: &mut String, name: &str, help: &str, value: f64) {
    write_values(out, name, help, [(Labels::new(), value)]);
}

type Boxed = Box<dyn registry::Metric>;

/// Whole numbers are written without `.0`, as Go writes them.
fn constant(value: f64) -> Boxed {
    match value as i64 {
        whole if whole as f64 == value => Box::new(ConstGauge::new(whole)),
        _ => Box::new(ConstGauge::new(value)),
    }
}

fn write(out: &mut String, name: &str, help: &str, kind: MetricType, series: Vec<(Labels, Boxed)>) {
    // The library appends `_total` to the name of every counter, and some of upstream's have none.
    // Those are encoded as untyped, and their type is corrected afterwards.
    let (name, kind) = match (kind, name.strip_suffix("_total")) {
        (MetricType::Counter, Some(stem)) => (stem, kind),
        (MetricType::Counter, None) => (name, MetricType::Unknown),
        _ => (name, kind),
    };
    let (start, mut registry) = (out.len(), Registry::default());
    registry.register_collector(Box::new(Snapshot {
        name: name.into(),
        help: help.into(),
        kind,
        series,
    }));
    write_registry(out, &registry);
    if kind == MetricType::Unknown {
        let text = out.split_off(start);
        out.push_str(&text.replacen(" untyped\n", " counter\n", 1));
    }
}

/// One metric at the time of a scrape.
#[derive(Debug)]
struct Snapshot {
    name: String,
    help: String,
    kind: MetricType,
    series: Vec<(Labels, Boxed)>,
}

impl Collector for Snapshot {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut encoder = encoder.encode_descriptor(&self.name, &self.help, None, self.kind)?;
        for (labels, metric) in &self.series {
            EncodeMetric::encode(&**metric, encoder.encode_family(labels)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_whole_numbers_are_written_as_given() {
        let (mut page, counter): (_, Counter) = (String::new(), Counter::default());
        write_value(&mut page, "a_total", "A", 1e10);
        write_series(&mut page, "b", "B", [(Labels::new(), counter)]);
        write_value(&mut page, "c", "C", 0.5);
        let expected = "# HELP a_total A\n# TYPE a_total counter\na_total 10000000000\n\
            # HELP b B\n# TYPE b counter\nb 0\n\
            # HELP c C\n# TYPE c gauge\nc 0.5\n";
        assert_eq!(page, expected);
    }
}
