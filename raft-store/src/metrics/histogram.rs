//! A histogram of durations that is updated without a lock.

use std::fmt;
use std::time::Duration;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::{MetricType, TypedMetric};

/// Counts observations in buckets whose bounds double. Clones share the counts.
#[derive(Clone)]
pub struct Histogram {
    inner: seams::metrics::Histogram,
}

impl Histogram {
    /// `buckets` buckets: up to `first` seconds, up to twice that and so on; one more above all.
    pub fn exponential(first: f64, buckets: usize) -> Histogram {
        let bounds = std::iter::successors(Some(first), |bound| Some(bound * 2.0));
        let inner = seams::metrics::Histogram::new(Vec::from_iter(bounds.take(buckets)));
        Histogram { inner }
    }

    /// Records an observation in seconds.
    pub fn observe(&self, seconds: f64) {
        // NaN would stay in the sum forever.
        self.inner.observe(seconds.max(0.0));
    }

    /// Records a duration.
    pub fn observe_duration(&self, duration: Duration) {
        self.observe(duration.as_secs_f64());
    }

    /// Number of observations and their sum in seconds.
    pub fn totals(&self) -> (u64, f64) {
        let count = self.inner.buckets().map(|(_, count)| count).sum();
        (count, self.inner.sum())
    }

    /// An upper bound of the given quantile (0 to 1) in seconds; infinite above the last bound,
    /// none without observations.
    pub fn quantile(&self, quantile: f64) -> Option<f64> {
        let (count, _) = self.totals();
        let wanted = (count as f64 * quantile).ceil().max(1.0) as u64;
        let mut seen = 0;
        for (bound, bucket) in self.inner.buckets() {
            seen += bucket;
            if count > 0 && seen >= wanted {
                return Some(bound);
            }
        }
        None
    }
}

impl fmt::Debug for Histogram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, sum) = self.totals();
        write!(f, "Histogram({count} observations, {sum} s)")
    }
}

impl EncodeMetric for Histogram {
    fn encode(&self, encoder: MetricEncoder<'_>) -> fmt::Result {
        self.inner.encode(encoder)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

impl TypedMetric for Histogram {
    const TYPE: MetricType = MetricType::Histogram;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn observations_fall_into_the_bucket_that_bounds_them() {
        let histogram = Histogram::exponential(0.001, 3);
        for seconds in [0.0005, 0.001, 0.0011, 0.004, 9.0] {
            histogram.observe(seconds);
        }
        let counts: Vec<u64> = histogram.inner.buckets().map(|(_, count)| count).collect();
        assert_eq!(counts, [2, 1, 1, 1]);
        assert_eq!(histogram.quantile(0.5), Some(0.002));
        assert_eq!(histogram.quantile(1.0), Some(f64::INFINITY));
        assert_eq!(histogram.totals().0, 5);
    }
}
