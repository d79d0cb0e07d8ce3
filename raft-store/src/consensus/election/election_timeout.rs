//! The election timeout in effect: the configured one, or an adaptive one that follows the round-trip time.
//!
//! openraft's configuration is fixed once it runs, so it keeps the configured timings. A longer timeout takes effect
//! in `pace`, which starts the campaigns. Each member uses its own measurements: no
//! safety property depends on equal values.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use seams::lock;

use crate::consensus::raft::Timings;
use crate::consensus::transport::round_trips::RoundTrips;

/// Round trips per election timeout. etcd advises ten; with pre-vote, a false alarm is harmless.
const ROUND_TRIPS: u32 = 5;
/// The limit of the adaptation, so that a failover can still end within a request's deadline.
const ADAPTIVE_MAX: Duration = Duration::from_secs(5);

/// The deadline of a vote. The voter may have to sync first, and the reply is valid for the whole term.
pub(in crate::consensus) const VOTE_TIMEOUT: Duration = Duration::from_secs(15);

/// One member's election timeout. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct ElectionTimeout(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    configured: Timings,
    round_trips: RoundTrips,
    /// The voters whose distance counts; `None` while the timeout is fixed.
    voters: Mutex<Option<BTreeSet<u64>>>,
}

impl ElectionTimeout {
    /// A fixed timeout.
    pub(in crate::consensus) fn new(configured: Timings, round_trips: RoundTrips) -> Self {
        Self(Arc::new(Shared {
            configured,
            round_trips,
            voters: Mutex::default(),
        }))
    }

    /// Makes the timeout adaptive.
    pub(crate) fn adapt(&self) {
        lock(&self.0.voters).get_or_insert_default();
    }

    /// Records the current voters. A distant learner must not slow down their failover.
    pub(crate) fn set_voters(&self, current: &BTreeSet<u64>) {
        if let Some(voters) = lock(&self.0.voters).as_mut() {
            voters.clone_from(current);
        }
    }

    /// The timeout in effect.
    pub(crate) fn get(&self) -> Duration {
        let voters = lock(&self.0.voters);
        let distances = voters.iter().flatten();
        let distances = distances.filter_map(|id| self.0.round_trips.current(*id));
        let needed = distances.max().unwrap_or_default() * ROUND_TRIPS;
        needed.min(ADAPTIVE_MAX).max(self.0.configured.election_max)
    }

    /// The limit for one of openraft's timers. Votes and transfers get their own deadlines from the transport.
    pub(in crate::consensus) fn outer_deadline(&self, limit: Duration) -> Duration {
        match limit.as_millis() == self.0.configured.election_min.as_millis() {
            true => limit.max(VOTE_TIMEOUT),
            false => limit,
        }
    }

    /// The deadline in effect for one of openraft's. Only that of election rounds and leadership transfers, `election_min`,
    /// grows with the timeout; openraft requires the heartbeat's to be shorter, so the two cannot be confused.
    pub(in crate::consensus) fn deadline(&self, limit: Duration) -> Duration {
        let configured = &self.0.configured;
        match limit.as_millis() == configured.election_min.as_millis() {
            true => limit + (self.get() - configured.election_max) * 3 / 4,
            false => limit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn timeout(trips: &RoundTrips, is_adaptive: bool) -> ElectionTimeout {
        let timeout = ElectionTimeout::new(Timings::default(), trips.clone());
        if is_adaptive {
            timeout.adapt();
        }
        timeout.set_voters(&BTreeSet::from([1, 2]));
        timeout
    }

    #[test]
    fn only_an_adaptive_timeout_follows_the_farthest_voter() {
        let trips = RoundTrips::default();
        let (fixed, adaptive) = (timeout(&trips, false), timeout(&trips, true));
        trips.record(1, millis(2));
        trips.record(3, millis(400));
        assert_eq!(adaptive.get(), millis(300), "3 is a learner");
        trips.record(2, millis(100));
        assert_eq!((fixed.get(), adaptive.get()), (millis(300), millis(500)));
        assert_eq!(fixed.deadline(millis(150)), millis(150));
        assert_eq!(adaptive.deadline(millis(150)), millis(300));
        assert_eq!(adaptive.deadline(millis(50)), millis(50));
    }

    #[test]
    fn stalls_are_ignored_and_a_lasting_change_is_followed_up_to_the_limit() {
        let trips = RoundTrips::default();
        let adaptive = timeout(&trips, true);
        trips.record(1, millis(2));
        for _ in 0..7 {
            trips.record(1, millis(1900));
        }
        assert_eq!(adaptive.get(), millis(300));
        trips.record(1, millis(1900));
        assert_eq!(adaptive.get(), ADAPTIVE_MAX);
        trips.record(1, millis(2));
        assert_eq!(adaptive.get(), millis(300));
    }
}
