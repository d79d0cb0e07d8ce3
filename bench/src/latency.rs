//! Statistics of latency samples.

use std::time::Duration;

/// A percentile of sorted times; zero of none.
pub(crate) fn percentile<T: Copy + Default>(sorted: &[T], share: f64) -> T {
    let last = sorted.len().saturating_sub(1);
    let at = (last as f64 * share).round() as usize;
    sorted.get(at).copied().unwrap_or_default()
}

/// A percentile of each sample, in milliseconds.
pub(crate) fn percentile_ms(samples: &mut [Vec<Duration>], share: f64) -> Vec<f64> {
    let of_sample = |latencies: &mut Vec<Duration>| {
        latencies.sort_unstable();
        percentile(latencies, share).as_secs_f64() * 1e3
    };
    samples.iter_mut().map(of_sample).collect()
}
