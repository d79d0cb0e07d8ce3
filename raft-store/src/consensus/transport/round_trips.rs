//! Measured round-trip times to peers, from which deadlines are derived.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use seams::lock;

/// Samples kept per peer: about two minutes of probes.
const SAMPLES: usize = 64;
/// Samples that give the current distance: about a quarter of a minute.
const CURRENT_SAMPLES: usize = 8;
/// Round trips that a deadline allows: twice those of TCP, TLS and one call.
const PER_DEADLINE: u32 = 6;

/// Recent round-trip times by member ID. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct RoundTrips(Arc<Mutex<BTreeMap<u64, VecDeque<Duration>>>>);

impl RoundTrips {
    /// Records the duration of a call on an open connection.
    pub(crate) fn record(&self, peer: u64, sample: Duration) {
        let mut peers = lock(&self.0);
        let samples = peers.entry(peer).or_default();
        if samples.len() == SAMPLES {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    /// Forgets the peers that are no longer members.
    pub(in crate::consensus) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        lock(&self.0).retain(|id, _| is_member(*id));
    }

    /// The round-trip time to one peer, if it was measured.
    pub(crate) fn to(&self, peer: u64) -> Option<Duration> {
        lock(&self.0).get(&peer).and_then(percentile)
    }

    /// The shortest recent round trip to one peer: its distance without queueing.
    pub(crate) fn shortest(&self, peer: u64) -> Option<Duration> {
        lock(&self.0).get(&peer)?.iter().min().copied()
    }

    /// As `shortest`, over the last few samples: it follows a change of the route sooner.
    pub(in crate::consensus) fn current(&self, peer: u64) -> Option<Duration> {
        let peers = lock(&self.0);
        let latest = peers.get(&peer)?.iter().rev().take(CURRENT_SAMPLES);
        latest.min().copied()
    }

    /// The round-trip time to the farthest peer; zero before the first measurement.
    pub(crate) fn longest(&self) -> Duration {
        let peers = lock(&self.0);
        let times = peers.values().filter_map(percentile);
        times.max().unwrap_or_default()
    }

    /// `least`, or longer if the farthest peer needs that.
    pub(crate) fn deadline(&self, least: Duration) -> Duration {
        least.max(self.longest() * PER_DEADLINE)
    }
}

/// The 90th percentile: one stalled process must not stretch all deadlines for minutes.
fn percentile(samples: &VecDeque<Duration>) -> Option<Duration> {
    let rank = samples.len().checked_sub(1)? * 9 / 10;
    let mut sorted: Vec<Duration> = samples.iter().copied().collect();
    Some(*sorted.select_nth_unstable(rank).1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_follow_the_farthest_peer_and_ignore_outliers() {
        let millis = Duration::from_millis;
        let trips = RoundTrips::default();
        assert_eq!(trips.deadline(millis(1000)), millis(1000));
        for _ in 0..SAMPLES {
            trips.record(1, millis(2));
            trips.record(2, millis(300));
        }
        trips.record(1, millis(1900));
        assert_eq!((trips.to(1), trips.to(3)), (Some(millis(2)), None));
        assert_eq!(trips.deadline(millis(1000)), millis(1800));
        trips.retain(|id| id == 1);
        assert_eq!(trips.deadline(millis(1000)), millis(1000));
    }
}
