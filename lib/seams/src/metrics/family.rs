//! The series of one metric, by label values.
//!
//! The library's family needs owned labels for every lookup. This one builds its key in a buffer of
//! the thread, so it finds an existing series without allocating.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{PoisonError, RwLock};

use prometheus_client::metrics::TypedMetric;
use prometheus_client::registry;

use super::{Counter, Gauge, Histogram, Labels, labels, write_series};

/// Ends each value in a key. UTF-8 has no such byte.
const SEPARATOR: u8 = 0xff;

/// What a series holds. Clones share it.
pub trait Metric: registry::Metric + TypedMetric + Clone {
    /// The bounds of buckets, for those that have some.
    type Bounds: Copy + Send + Sync;

    /// A series that starts at nothing.
    fn empty(bounds: Self::Bounds) -> Self;
}

impl Metric for Counter {
    type Bounds = ();

    fn empty((): ()) -> Self {
        Self::default()
    }
}

impl Metric for Gauge {
    type Bounds = ();

    fn empty((): ()) -> Self {
        Self::default()
    }
}

impl Metric for Histogram {
    type Bounds = &'static [f64];

    fn empty(bounds: &'static [f64]) -> Self {
        Self::new(bounds)
    }
}

/// All series of one metric.
pub struct Family<M: Metric> {
    name: &'static str,
    help: &'static str,
    labels: &'static [&'static str],
    bounds: M::Bounds,
    series: RwLock<HashMap<Vec<u8>, (Labels, M)>>,
}

thread_local! {
    static KEY: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

impl<M: Metric> Family<M> {
    /// A metric without series.
    pub fn new(
        name: &'static str,
        help: &'static str,
        labels: &'static [&'static str],
        bounds: M::Bounds,
    ) -> Self {
        Self {
            name,
            help,
            labels,
            bounds,
            series: RwLock::default(),
        }
    }

    /// The series of some values, one for each label; made if there is none.
    pub fn of(&self, values: &[&str]) -> M {
        debug_assert_eq!(values.len(), self.labels.len(), "{}", self.name);
        KEY.with_borrow_mut(|key| {
            key.clear();
            for value in values {
                key.extend_from_slice(value.as_bytes());
                key.push(SEPARATOR);
            }
            let series = self.series.read().unwrap_or_else(PoisonError::into_inner);
            if let Some((_, found)) = series.get(&**key) {
                return found.clone();
            }
            drop(series);
            let mut series = self.series.write().unwrap_or_else(PoisonError::into_inner);
            let empty = || (labels(self.labels, values), M::empty(self.bounds));
            series.entry(key.clone()).or_insert_with(empty).1.clone()
        })
    }

    /// Forgets the series whose labels `group` and `resource` name a resource that is not to be kept.
    pub fn retain_resources(&self, is_kept: &dyn Fn(&str, &str) -> bool) {
        let position = |name| self.labels.iter().position(|label| *label == name);
        let (Some(group), Some(resource)) = (position("group"), position("resource")) else {
            return;
        };
        let mut series = self.series.write().unwrap_or_else(PoisonError::into_inner);
        series.retain(|_, (labels, _)| is_kept(&labels[group].1, &labels[resource].1));
    }

    /// Writes all series.
    pub fn write(&self, out: &mut String) {
        let series = self.series.read().unwrap_or_else(PoisonError::into_inner);
        if series.is_empty() {
            return;
        }
        let mut sorted: Vec<_> = series.values().cloned().collect();
        drop(series);
        sorted.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        write_series(out, self.name, self.help, sorted);
    }
}

impl Family<Counter> {
    /// What all series with some labels have counted.
    pub fn sum(&self, wanted: &[(&str, &str)]) -> u64 {
        let series = self.series.read().unwrap_or_else(PoisonError::into_inner);
        let fitting = series.values().filter(|(labels, _)| {
            let has = |pair| labels.iter().any(|(name, value)| (*name, &**value) == pair);
            wanted.iter().copied().all(has)
        });
        fitting.map(|(_, counter)| counter.get()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_written_sorted_and_escaped() {
        let family: Family<Counter> = Family::new("a_total", "Things", &["x", "y"], ());
        let mut out = String::new();
        family.write(&mut out);
        assert_eq!(out, "");
        family.of(&["b", "\"\\\n"]).inc();
        family.of(&["a", ""]).inc_by(2);
        family.of(&["a", ""]).inc();
        family.write(&mut out);
        let want = "# HELP a_total Things\n# TYPE a_total counter\n\
            a_total{x=\"a\",y=\"\"} 3\na_total{x=\"b\",y=\"\\\"\\\\\\n\"} 1\n";
        assert_eq!(out, want);
    }

    #[test]
    fn buckets_add_up() {
        const BOUNDS: &[f64] = &[0.5, 1.0];
        let family: Family<Histogram> = Family::new("t_seconds", "Time", &["x"], BOUNDS);
        for value in [0.5, 0.75, 3.0] {
            family.of(&["a"]).observe(value);
        }
        let mut out = String::new();
        family.write(&mut out);
        let lines: Vec<&str> = out.lines().skip(2).collect();
        let want = [
            "t_seconds_bucket{x=\"a\",le=\"0.5\"} 1",
            "t_seconds_bucket{x=\"a\",le=\"1\"} 2",
            "t_seconds_bucket{x=\"a\",le=\"+Inf\"} 3",
            "t_seconds_sum{x=\"a\"} 4.25",
            "t_seconds_count{x=\"a\"} 3",
        ];
        assert_eq!(lines, want);
    }
}
