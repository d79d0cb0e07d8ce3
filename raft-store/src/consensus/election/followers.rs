//! Whether a leader still leads: whom it has heard of since when.
//!
//! openraft takes the answer to an append for that to a later request without entries. One that was on its way
//! for a second would prove a leadership that is over, and a read would miss what the next leader has
//! acknowledged. Here an answer counts for the request that it answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use seams::lock;
use tokio::sync::watch;
use tokio::time::Instant;

/// Confirmations of leadership that may be under way at once.
pub(in crate::consensus) const OVERLAP_MAX: usize = 16;
/// Within one data centre a round ends sooner, so reads share the next one and nothing overlaps.
const SPACING_MIN: Duration = Duration::from_millis(2);
/// One slow round must not delay the following ones by more.
const SPACING_MAX: Duration = Duration::from_millis(25);

/// The least time between the starts of overlapping confirmations that take `duration` each.
pub(in crate::consensus) fn spacing(duration: Duration) -> Duration {
    (duration / OVERLAP_MAX as u32).clamp(SPACING_MIN, SPACING_MAX)
}

/// The latest request that each peer has accepted: its term, and when it was sent.
type Answered = BTreeMap<u64, (u64, Instant)>;

/// Who follows this member.
#[derive(Debug, Clone, Default)]
pub(crate) struct Followers {
    answered: Arc<watch::Sender<Answered>>,
    /// The arrival of the latest read that needs replies.
    requested: Arc<watch::Sender<Option<Instant>>>,
    /// When each peer last accepted a request or reported progress. It never confirms a read.
    heard: Arc<Mutex<BTreeMap<u64, Instant>>>,
}

impl Followers {
    /// A peer has accepted a request of `term` that was sent then.
    pub(in crate::consensus) fn note(&self, peer: u64, term: u64, sent: Instant) {
        self.hear(peer);
        self.answered.send_modify(|answered| {
            let latest = answered.entry(peer).or_insert((term, sent));
            *latest = (*latest).max((term, sent));
        });
    }

    /// A peer receives this member's requests, however late.
    pub(in crate::consensus) fn hear(&self, peer: u64) {
        lock(&self.heard).insert(peer, Instant::now());
    }

    /// For how long the member `own` has not heard a majority of each set of `voters`.
    pub(in crate::consensus) fn silence(&self, own: u64, voters: &[BTreeSet<u64>]) -> Duration {
        let heard = lock(&self.heard);
        let of_voter = |id: &u64| match *id == own {
            true => Duration::ZERO,
            false => heard.get(id).map_or(Duration::MAX, Instant::elapsed),
        };
        let of_set = |set: &BTreeSet<u64>| {
            let mut times: Vec<Duration> = set.iter().map(of_voter).collect();
            times.sort_unstable();
            times.get(set.len() / 2).copied()
        };
        voters
            .iter()
            .filter_map(of_set)
            .max()
            .unwrap_or(Duration::MAX)
    }

    /// Whether a majority of each set of `voters` has accepted requests of `term` that were sent at `since` or
    /// later. The members in `known` need none.
    pub(in crate::consensus) fn has_confirmed(
        &self,
        known: &[u64],
        voters: &[BTreeSet<u64>],
        term: u64,
        since: Instant,
    ) -> bool {
        is_quorum(&self.answered.borrow(), known, voters, term, since)
    }

    /// Waits until [`Self::has_confirmed`] holds.
    pub(in crate::consensus) async fn confirm(
        &self,
        known: &[u64],
        voters: &[BTreeSet<u64>],
        term: u64,
        since: Instant,
    ) {
        let mut answered = self.answered.subscribe();
        let quorum = answered.wait_for(|answered| is_quorum(answered, known, voters, term, since));
        // The sender lives as long as this.
        let _ = quorum.await;
    }

    /// Asks the links that wait for the reply to a heartbeat older than `since` to send another.
    pub(in crate::consensus) fn request_heartbeat(&self, since: Instant) {
        self.requested
            .send_modify(|latest| *latest = Some(since).max(*latest));
    }

    /// Waits until a read needs a heartbeat later than the one that was `sent`.
    pub(in crate::consensus) async fn heartbeat_requested(&self, sent: Instant) {
        let mut requested = self.requested.subscribe();
        let _ = requested.wait_for(|since| *since > Some(sent)).await;
    }
}

fn is_quorum(
    answered: &Answered,
    known: &[u64],
    voters: &[BTreeSet<u64>],
    term: u64,
    since: Instant,
) -> bool {
    let follows = |id: &&u64| {
        let latest = answered.get(id);
        known.contains(id) || latest.is_some_and(|latest| latest.0 == term && latest.1 >= since)
    };
    let mut sets = voters.iter();
    sets.all(|set| set.iter().filter(follows).count() > set.len() / 2)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_majority_of_each_set_must_have_answered_since() {
        let followers = Followers::default();
        let voters = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 4, 5])];
        let earlier = Instant::now();
        let since = earlier + Duration::from_secs(1);
        let confirmed = |sets: usize, term| {
            let confirmed = followers.confirm(&[1], &voters[..sets], term, since);
            confirmed.now_or_never().is_some()
        };
        followers.note(2, 7, earlier);
        assert!(!confirmed(1, 7), "sent before");
        followers.note(3, 7, since);
        followers.note(3, 7, earlier);
        assert!(confirmed(1, 7) && !confirmed(2, 7));
        followers.note(4, 7, since);
        assert!(confirmed(2, 7));
        assert!(!confirmed(1, 6), "led again, but not all the time");
        let alone = [BTreeSet::from([1])];
        followers.confirm(&[1], &alone, 9, since).await;
    }

    #[test]
    fn a_peer_that_asks_counts_only_where_it_votes() {
        let (followers, since) = (Followers::default(), Instant::now());
        let confirmed = |peer, sets: &[&[u64]]| {
            let sets = sets.iter().map(|set| set.iter().copied().collect());
            followers.has_confirmed(&[1, peer], &sets.collect::<Vec<_>>(), 7, since)
        };
        assert!(confirmed(2, &[&[1, 2, 3]]));
        assert!(!confirmed(4, &[&[1, 2, 3]]), "a learner, or removed");
        assert!(!confirmed(2, &[&[2, 3, 4]]), "the leader is leaving");
        assert!(!confirmed(2, &[&[1, 2, 3], &[1, 3]]), "joint");
        assert!(!confirmed(2, &[&[1, 2, 3, 4, 5]]));
        followers.note(2, 7, since);
        assert!(!confirmed(2, &[&[1, 2, 3, 4, 5]]), "counted once");
        assert!(confirmed(3, &[&[1, 2, 3, 4, 5]]));
    }
}
