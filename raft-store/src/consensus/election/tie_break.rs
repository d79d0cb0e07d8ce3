//! Avoids split votes between distant members.
//!
//! Followers campaign tens of milliseconds apart. When a round trip is longer than that, all of them win their
//! pre-votes and then vote for themselves. So a member that grants a pre-vote drops its own pre-vote round for a
//! moment, unless that round has begun and ranks higher. This only delays a campaign, so it cannot affect safety.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use seams::lock;
use tokio::time::Instant;

use super::election_timeout::ElectionTimeout;
use crate::position::LogPosition;

/// The time that a candidate needs beyond two round trips: it syncs its own vote first.
const SYNC_ALLOWANCE: Duration = Duration::from_millis(30);
/// Election timeouts between two deferrals to one candidate: if it cannot win, it must not hold back one that can.
const COOLDOWN: u32 = 3;

/// The order of candidates: the longer log wins, then the lower ID.
pub(in crate::consensus) type Rank = (Option<LogPosition>, Reverse<u64>);

/// The state of one member's pre-votes. Clones share it.
#[derive(Debug, Clone)]
pub(in crate::consensus) struct TieBreak {
    election_timeout: ElectionTimeout,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// This member's latest round and its deadline.
    round: Option<(Rank, Instant)>,
    /// The start and the length of the recent deferrals, by candidate.
    deferrals: BTreeMap<u64, (Instant, Duration)>,
}

impl TieBreak {
    pub(in crate::consensus) fn new(election_timeout: ElectionTimeout) -> Self {
        Self {
            election_timeout,
            state: Arc::default(),
        }
    }

    /// Whether this member defers to another candidate now.
    pub(in crate::consensus) fn defers(&self) -> bool {
        let state = lock(&self.state);
        let mut deferrals = state.deferrals.values();
        deferrals.any(|(since, length)| since.elapsed() < *length)
    }

    /// Forgets the last election once it has a winner: its deferrals must not prevent those of the next.
    pub(in crate::consensus) fn reset(&self) {
        *lock(&self.state) = State::default();
    }

    /// Records that this member requests pre-votes, for at most `limit`.
    pub(in crate::consensus) fn begin(&self, own: Rank, limit: Duration) {
        lock(&self.state).round = Some((own, Instant::now() + limit));
    }

    /// Records that this member granted a pre-vote to a candidate whose quorum is up to `round_trip` away.
    pub(in crate::consensus) fn granted(&self, candidate: Rank, round_trip: Duration) {
        let (mut state, now) = (lock(&self.state), Instant::now());
        let outranks = |(own, end): (Rank, Instant)| now < end && own > candidate;
        let cooldown = self.election_timeout.get() * COOLDOWN;
        state
            .deferrals
            .retain(|_, (since, _)| now - *since < cooldown);
        if !state.round.is_some_and(outranks) {
            let (_, Reverse(id)) = candidate;
            let deferral = (now, round_trip * 2 + SYNC_ALLOWANCE);
            state.deferrals.entry(id).or_insert(deferral);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::consensus::raft::Timings;

    const TIMEOUT: Duration = Duration::from_millis(450);
    const TRIP: Duration = Duration::from_millis(100);

    fn tie_break() -> TieBreak {
        let timings = Timings {
            election_max: TIMEOUT,
            ..Timings::default()
        };
        TieBreak::new(ElectionTimeout::new(timings, Default::default()))
    }

    fn rank(index: u64, id: u64) -> Rank {
        (Some(LogPosition { term: 1, index }), Reverse(id))
    }

    #[tokio::test(start_paused = true)]
    async fn exactly_one_of_two_concurrent_candidates_defers() {
        for (winner, loser) in [(rank(5, 1), rank(5, 2)), (rank(6, 2), rank(5, 1))] {
            let (one, other) = (tie_break(), tie_break());
            one.begin(winner, TIMEOUT);
            other.begin(loser, TIMEOUT);
            one.granted(loser, TRIP);
            other.granted(winner, TRIP);
            assert_eq!((one.defers(), other.defers()), (false, true));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_cooldown_applies_to_one_candidate_in_one_election() {
        let member = tie_break();
        member.granted(rank(5, 2), TRIP);
        advance(TIMEOUT).await;
        member.granted(rank(5, 1), TRIP);
        assert!(member.defers());
        member.reset();
        assert!(!member.defers());
        member.granted(rank(5, 1), TRIP);
        assert!(member.defers());
    }

    #[tokio::test(start_paused = true)]
    async fn a_candidate_that_never_wins_cannot_hold_back_others() {
        let member = tie_break();
        member.granted(rank(5, 1), TRIP);
        assert!(member.defers());
        advance(TIMEOUT).await;
        member.granted(rank(5, 1), TRIP);
        assert!(!member.defers());
        advance(TIMEOUT * COOLDOWN).await;
        member.granted(rank(5, 1), TRIP);
        assert!(member.defers());
    }
}
