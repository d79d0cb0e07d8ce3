//! Which voter should lead, and when the leader hands over to it. No IO; see `leader_placement` for that.
//!
//! Voters are ordered by the position of their region in `leader-regions`, and then by their quorum latency: the round
//! trip to the member that completes their majority. Before both comes how many masters they reach, since one that is cut
//! off from the leader serves nobody. A preference never keeps a voter from leading.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// A lower quorum latency counts only if it saves this much and a quarter, so that nothing moves on one LAN.
const MIN_SAVING: Duration = Duration::from_millis(10);
/// How long a better voter must have been caught up before the first hand-over.
const FIRST_WAIT: Duration = Duration::from_secs(30);
/// The wait doubles up to 16 minutes.
const MAX_DOUBLINGS: usize = 5;
/// A hand-over has lasted if its target leads for this long.
pub(in crate::member) const LASTING: Duration = Duration::from_secs(600);
/// Hand-overs within `LASTING`, whatever the rhythm of the failures.
const MAX_RECENT: usize = 3;
/// Older hand-overs are forgotten.
pub(in crate::member) const HISTORY: Duration = Duration::from_secs(3600);
/// How long an operator's choice of leader overrides `leader-regions`.
const PIN_DURATION: Duration = Duration::from_secs(600);

/// A voter that responds to probes.
#[derive(Debug, Clone, Default)]
pub(in crate::member) struct Voter {
    pub(in crate::member) id: u64,
    pub(in crate::member) region: Option<String>,
    /// Its own setting.
    pub(in crate::member) leader_regions: Vec<String>,
    /// `None` while it reaches no majority.
    pub(in crate::member) quorum_latency: Option<Duration>,
    /// The numbers of voting and of other masters that would not serve under it, if known.
    pub(in crate::member) unreached: Option<(usize, usize)>,
    /// False for a witness, and with a full disk or corrupt data.
    pub(in crate::member) is_eligible: bool,
}

/// The order of the voters.
pub(in crate::member) struct Preference<'a> {
    voters: &'a [Voter],
    pub(in crate::member) regions: &'a [String],
}

/// An automatic hand-over that some member made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::member) struct HandOver {
    /// The term that it began.
    pub(in crate::member) term: u64,
    pub(in crate::member) age: Duration,
    /// Whether its target had led before. The first placement of a leader is no sign of flapping.
    pub(in crate::member) is_return: bool,
}

/// Since when each better voter has been caught up, within one term.
#[derive(Debug, Default)]
pub(in crate::member) struct Candidates(BTreeMap<u64, Instant>);

impl<'a> Preference<'a> {
    /// Voters without `leader-regions` adopt the others' list. `None` if two lists differ: leaders that followed
    /// their own would hand over in a circle.
    pub(in crate::member) fn agreed(voters: &'a [Voter]) -> Option<Self> {
        let lists = voters.iter().map(|voter| voter.leader_regions.as_slice());
        let mut lists = lists.filter(|list| !list.is_empty());
        let regions = lists.next().unwrap_or_default();
        lists
            .all(|list| list == regions)
            .then_some(Self { voters, regions })
    }

    /// The voters that should lead rather than `id`, the best first.
    pub(in crate::member) fn better_than(&self, id: u64) -> Vec<u64> {
        let Some(own) = self.voters.iter().find(|voter| voter.id == id) else {
            return Vec::new();
        };
        // `among_followers` leaves the reach out: followers count a leader that has died at different times.
        let is_better = |voter: &&Voter| match self.reaches_more(voter.id, id) {
            true => voter.is_eligible && voter.quorum_latency.is_some(),
            false => !self.reaches_more(id, voter.id) && self.is_better(voter, own),
        };
        let mut better: Vec<_> = self.voters.iter().filter(is_better).collect();
        better.sort_by_key(|voter| {
            let unreached = voter.unreached.or(own.unreached);
            (
                unreached,
                self.position(voter),
                voter.quorum_latency,
                voter.id,
            )
        });
        better.into_iter().map(|voter| voter.id).collect()
    }

    /// Whether `id` should lead rather than another follower of `leader` (`Less`), or the reverse (`Greater`, which
    /// wins if both hold).
    pub(in crate::member) fn among_followers(&self, id: u64, leader: u64) -> std::cmp::Ordering {
        use std::cmp::Ordering::{Equal, Greater, Less};
        let followers = || self.voters.iter().filter(|voter| voter.id != leader);
        match followers().find(|voter| voter.id == id) {
            Some(own) if followers().any(|other| self.is_better(other, own)) => Greater,
            Some(own) if followers().any(|other| self.is_better(own, other)) => Less,
            _ => Equal,
        }
    }

    /// Whether the voter `id` is known to reach more masters than that one.
    pub(in crate::member) fn reaches_more(&self, id: u64, than: u64) -> bool {
        let unreached = |id| self.voters.iter().find(|one| one.id == id)?.unreached;
        matches!((unreached(id), unreached(than)), (Some(own), Some(other)) if own < other)
    }

    /// Whether the leader that an operator chose so long ago stays. Latencies never override that choice.
    pub(in crate::member) fn yields_to_pin(&self, age: Duration) -> bool {
        self.regions.is_empty() || age < PIN_DURATION
    }

    fn is_better(&self, voter: &Voter, than: &Voter) -> bool {
        let Some(latency) = voter.quorum_latency.filter(|_| voter.is_eligible) else {
            return false;
        };
        let saves = |other: Duration| other.saturating_sub(latency) >= MIN_SAVING.max(other / 4);
        let (own, other) = (self.position(voter), self.position(than));
        own < other || (own == other && than.quorum_latency.is_some_and(saves))
    }

    /// Regions that are not listed come last.
    fn position(&self, voter: &Voter) -> usize {
        let mut regions = self.regions.iter();
        let listed = regions.position(|region| voter.region.as_ref() == Some(region));
        listed.unwrap_or(self.regions.len())
    }

    /// Whether a region is listed and none of the voters is in a listed one.
    pub(in crate::member) fn matches_no_voter(&self) -> bool {
        let is_unlisted = |voter| self.position(voter) == self.regions.len();
        !self.regions.is_empty() && self.voters.iter().all(is_unlisted)
    }
}

impl Candidates {
    /// Takes the better voters that are caught up now, the best first. Returns the best one and for how long it has
    /// been so: a lesser one that has waited longer would only cost a second hand-over.
    pub(in crate::member) fn observe(
        &mut self,
        ready: &[u64],
        now: Instant,
    ) -> Option<(u64, Duration)> {
        let since = |id: &u64| (*id, self.0.get(id).copied().unwrap_or(now));
        self.0 = ready.iter().map(since).collect();
        let best = ready.first()?;
        Some((*best, now - *self.0.get(best)?))
    }
}

/// The round trip to the peer that completes a majority of so many voters, from those to the voters that respond.
pub(in crate::member) fn quorum_latency(
    mut round_trips: Vec<Duration>,
    voters: usize,
) -> Option<Duration> {
    round_trips.push(Duration::ZERO);
    round_trips.sort_unstable();
    round_trips.get(voters / 2).copied()
}

/// How long a better voter must have been caught up before the leader of `term` hands over; `None` while it must not.
pub(in crate::member) fn required_wait(history: &[HandOver], term: u64) -> Option<Duration> {
    let recent = history.iter().filter(|one| one.age <= LASTING).count();
    let is_undone = |one: &&HandOver| one.is_return && one.term != term && one.age < HISTORY;
    let doublings = history.iter().filter(is_undone).count().min(MAX_DOUBLINGS);
    (recent < MAX_RECENT).then(|| FIRST_WAIT * (1 << doublings))
}

#[cfg(test)]
mod tests {
    use std::cmp::Ordering::{Equal, Greater, Less};

    use super::*;

    /// Voters 0, 1, 2 in regions a, b, c; each letter of `list` is a region.
    fn voters(list: &str, latencies: [u64; 3]) -> Vec<Voter> {
        let voter = |(id, (region, millis)): (u64, (char, u64))| Voter {
            id,
            region: Some(region.into()),
            leader_regions: list.chars().map(String::from).collect(),
            quorum_latency: Some(Duration::from_millis(millis)),
            unreached: Some((0, 0)),
            is_eligible: true,
        };
        (0..).zip("abc".chars().zip(latencies)).map(voter).collect()
    }

    fn better(voters: &[Voter], leader: u64) -> Vec<u64> {
        Preference::agreed(voters).unwrap().better_than(leader)
    }

    #[test]
    fn reaching_more_masters_comes_before_the_list() {
        let mut voters = voters("abc", [30; 3]);
        voters[0].unreached = Some((0, 1));
        assert_eq!(better(&voters, 0), [1, 2]);
        assert_eq!(better(&voters, 2), [1]);
        voters[0].unreached = None;
        assert_eq!(better(&voters, 2), [0, 1]);
    }

    #[test]
    fn the_list_decides_and_then_a_saving_of_a_quarter_and_10_ms() {
        for (list, latencies, leader, wanted) in [
            ("", [30, 30, 70], 2, &[0, 1][..]),
            ("", [31, 30, 70], 2, &[1, 0]),
            ("", [31, 30, 70], 0, &[]),
            ("", [0, 1, 9], 2, &[]),
            ("", [2, 3, 12], 2, &[0]),
            ("", [75, 76, 100], 2, &[0]),
            ("c", [30, 30, 70], 0, &[2]),
            ("c", [30, 30, 70], 2, &[]),
            ("cb", [30, 30, 70], 0, &[2, 1]),
            ("b", [1, 1, 1], 0, &[1]),
            ("x", [30, 30, 70], 2, &[0, 1]),
        ] {
            let found = better(&voters(list, latencies), leader);
            assert_eq!(found, wanted, "{list:?} {latencies:?} {leader}");
        }
    }

    #[test]
    fn a_voter_that_cannot_lead_is_never_better() {
        let mut all = voters("ab", [30, 30, 70]);
        all[0].is_eligible = false;
        assert_eq!(better(&all, 2), [1]);
        all[1].quorum_latency = None;
        assert!(better(&all, 2).is_empty());
    }

    #[test]
    fn a_missing_list_is_adopted_and_different_lists_suspend_the_preference() {
        let mut all = voters("", [30, 30, 70]);
        all[2].leader_regions = vec!["c".into()];
        assert_eq!(better(&all, 0), [2]);
        all[1].leader_regions = vec!["c".into(), "b".into()];
        assert!(Preference::agreed(&all).is_none());
        for (list, wanted) in [("", false), ("xc", false), ("x", true)] {
            let all = voters(list, [1, 1, 1]);
            assert_eq!(Preference::agreed(&all).unwrap().matches_no_voter(), wanted);
        }
    }

    #[test]
    fn followers_are_ordered_without_their_leader() {
        for (list, latencies, wanted) in [
            ("", [1, 1, 2], [Equal, Equal]),
            ("a", [1, 1, 2], [Equal, Equal]),
            ("", [30, 30, 70], [Less, Greater]),
            ("ac", [30, 30, 70], [Greater, Less]),
        ] {
            let all = voters(list, latencies);
            let preference = Preference::agreed(&all).unwrap();
            let found = [1, 2].map(|id| preference.among_followers(id, 0));
            assert_eq!(found, wanted, "{list:?} {latencies:?}");
        }
    }

    #[test]
    fn only_a_list_overrides_an_operator_and_only_after_ten_minutes() {
        for (list, seconds, wanted) in [("", 9999, true), ("a", 599, true), ("a", 600, false)] {
            let (all, age) = (voters(list, [30, 30, 70]), Duration::from_secs(seconds));
            assert_eq!(Preference::agreed(&all).unwrap().yields_to_pin(age), wanted);
        }
    }

    #[test]
    fn the_quorum_latency_is_that_of_the_peer_that_completes_the_majority() {
        for (round_trips, voters, wanted) in [
            (&[][..], 1, Some(0)),
            (&[70, 30], 3, Some(30)),
            (&[], 3, None),
            (&[70, 30, 2], 4, Some(30)),
            (&[70, 30, 2, 31], 5, Some(30)),
            (&[2], 5, None),
        ] {
            let times = round_trips.iter().copied().map(Duration::from_millis);
            let found = quorum_latency(times.collect(), voters);
            assert_eq!(found, wanted.map(Duration::from_millis), "{round_trips:?}");
        }
    }

    #[test]
    fn the_wait_doubles_with_each_return_that_was_undone() {
        // The term, the age in seconds, and whether it was a return. The current term is 9.
        for (history, wanted) in [
            (&[][..], Some(30)),
            (&[(2, 100, false)], Some(30)),
            (&[(9, 100, true)], Some(30)),
            (&[(2, 100, true)], Some(60)),
            (&[(2, 200, true), (4, 100, true)], Some(120)),
            (&[(2, 599, false), (4, 200, true), (6, 100, true)], None),
            (&[(2, 601, true), (4, 200, true), (6, 9, true)], Some(240)),
            (&[(2, 3600, true)], Some(30)),
            (&[(2, 700, true); 40], Some(960)),
        ] {
            let hand_over = |&(term, seconds, is_return)| HandOver {
                term,
                age: Duration::from_secs(seconds),
                is_return,
            };
            let all: Vec<_> = history.iter().map(hand_over).collect();
            let wanted = wanted.map(Duration::from_secs);
            assert_eq!(required_wait(&all, 9), wanted, "{history:?}");
        }
    }

    #[test]
    fn a_candidate_that_falls_behind_waits_anew() {
        let (mut candidates, start) = (Candidates::default(), Instant::now());
        for (second, ready, wanted) in [
            (0, &[2][..], Some((2, 0))),
            (10, &[1, 2], Some((1, 0))),
            (30, &[1, 2], Some((1, 20))),
            (31, &[2], Some((2, 31))),
            (32, &[1, 2], Some((1, 0))),
            (33, &[], None),
        ] {
            let found = candidates.observe(ready, start + Duration::from_secs(second));
            assert_eq!(found.map(|(id, time)| (id, time.as_secs())), wanted);
        }
    }
}
