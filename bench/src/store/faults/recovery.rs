//! Decides from the acknowledged writes whether a cluster has recovered, and how well.

use std::time::{Duration, Instant};

use crate::gaps::longest;
use crate::latency::percentile;
use crate::store::outage::Write;

/// Earlier writes prove no recovery: a fault may take some seconds to stop a cluster.
const OBSERVATION: Duration = Duration::from_secs(6);
/// The later writes that must be acknowledged.
const SAMPLES: usize = 20;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Recovery {
    /// The longest time between two acknowledgements.
    pub(super) gap: Duration,
    /// The median of the latest writes. A cluster that keeps a slow leader has short gaps, but a high latency.
    pub(super) latency: Duration,
}

impl Recovery {
    /// `writes` are in the order of their acknowledgements. Faults were injected from `fault` until `injected`.
    pub(super) fn of(writes: &[&Write], fault: Instant, injected: Instant) -> Option<Self> {
        let late = writes
            .iter()
            .rev()
            .filter(|write| write.sent >= injected + OBSERVATION);
        let mut latencies = Vec::from_iter(
            late.take(SAMPLES)
                .map(|write| write.acknowledged - write.sent),
        );
        latencies.sort();
        let times = Vec::from_iter(writes.iter().map(|write| write.acknowledged));
        (latencies.len() == SAMPLES).then(|| Self {
            gap: longest(&times, fault),
            latency: percentile(&latencies, 0.5),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_counts_even_if_writes_succeed_at_first() {
        let (fault, step) = (Instant::now(), Duration::from_millis(100));
        let write = |at: u32| Write {
            number: at.into(),
            sent: fault + step * at,
            acknowledged: fault + step * (at + 1),
        };
        let writes = Vec::from_iter((0..=30).chain(70..90).map(write));
        let writes = Vec::from_iter(&writes);
        assert_eq!(Recovery::of(&writes[..40], fault, fault), None);
        assert_eq!(
            Recovery::of(&writes, fault, fault),
            Some(Recovery {
                gap: step * 40,
                latency: step
            })
        );
    }
}
