//! Puts the metrics of a controller on the page of the process.

use std::sync::Arc;

use crate::context::Context;

/// The counters and histograms of one controller. They outlast its terms.
pub(crate) trait Page: Default + Send + Sync + 'static {
    fn write(&self, out: &mut String);

    /// The metrics of this process, which serves them from now on.
    fn published(context: &Context) -> Arc<Self> {
        let page = context.retained.get_or_init(Self::default);
        let served = page.clone();
        client::metrics::metrics().add(context.name, move |out| served.write(out));
        page
    }

    /// The value of a series, given with its labels.
    #[cfg(test)]
    fn value(&self, series: &str) -> Option<f64> {
        let mut page = String::new();
        self.write(&mut page);
        let mut lines = page.lines();
        lines.find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
    }
}

/// Bucket bounds, each twice the one before.
pub(crate) const fn doubling<const N: usize>(first: f64) -> [f64; N] {
    let mut bounds = [first; N];
    let mut at = 1;
    while at < N {
        bounds[at] = bounds[at - 1] * 2.0;
        at += 1;
    }
    bounds
}
