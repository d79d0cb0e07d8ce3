//! Compares this member's wall clock with its peers'.
//!
//! Consensus does not use the wall clock, but tokens, certificates and CronJobs do. A clock is wrong if it differs
//! from those of a majority of the voters, which agree with each other. A member that reaches too few of them
//! compares its clock with a peer that did.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use super::impairment::Impairment;
use crate::member::Member;
use crate::pb::peer::DescribeReply;

/// Clocks agree within this many milliseconds, and differ beyond twice as many. Between the two, nothing changes.
const TOLERANCE_MILLIS: u64 = 1000;

/// How far a peer's clock is ahead of this member's.
#[derive(Debug, Clone, Copy)]
pub(in crate::member) struct Offset {
    millis: i64,
    /// Half the round trip of the measurement.
    error: u64,
    /// Whether the peer itself measured that a majority agrees with it.
    is_confirmed: bool,
}

impl Offset {
    /// From the peer's time in a reply, and this member's on its arrival.
    pub(in crate::member) fn of(
        reply: &DescribeReply,
        own: i64,
        round_trip: Duration,
    ) -> Option<Self> {
        let error = u64::try_from(round_trip.as_millis() / 2).unwrap_or(u64::MAX);
        let millis = reply
            .wall_millis?
            .saturating_sub(own)
            .saturating_add_unsigned(error);
        Some(Self {
            millis,
            error,
            is_confirmed: reply.clock_confirmed,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::member) enum Verdict {
    Right,
    /// It agrees with a confirmed peer. That confirms nothing for others, or two members could vouch for each other.
    RightByProxy,
    /// The majority is ahead by so many milliseconds.
    Wrong(i64),
    Unknown,
}

/// `offsets` are those of the other voters that responded.
fn compare(offsets: &[Offset], voters: usize, is_voter: bool) -> Verdict {
    let near = |millis: i64| {
        offsets
            .iter()
            .filter(move |other| other.millis.abs_diff(millis) <= TOLERANCE_MILLIS)
    };
    if near(0).count() + usize::from(is_voter) > voters / 2 {
        return Verdict::Right;
    }
    let differs = |offset: &&Offset| {
        offset.millis.unsigned_abs().saturating_sub(offset.error) > TOLERANCE_MILLIS * 2
    };
    let agreed = offsets
        .iter()
        .find(|offset| near(offset.millis).filter(differs).count() > voters / 2);
    if agreed.is_none() && near(0).any(|offset| offset.is_confirmed) {
        return Verdict::RightByProxy;
    }
    let confirmed = offsets
        .iter()
        .filter(|offset| offset.is_confirmed)
        .find(differs);
    agreed
        .or(confirmed)
        .map_or(Verdict::Unknown, |offset| Verdict::Wrong(offset.millis))
}

/// Requires two rounds of probes in a row, since all clocks may have been stepped during one.
#[derive(Default)]
pub(in crate::member) struct ClockCheck {
    was_wrong: bool,
}

impl ClockCheck {
    pub(in crate::member) fn update(
        &mut self,
        member: &Member,
        offsets: &[Offset],
        voters: &BTreeSet<u64>,
    ) {
        let verdict = compare(offsets, voters.len(), voters.contains(&member.id()));
        member
            .0
            .majority_clock
            .record(verdict, &*member.seams().clock);
        match verdict {
            Verdict::Right | Verdict::RightByProxy => member.clear_impairment(Impairment::Clock),
            Verdict::Wrong(millis) if self.was_wrong => {
                let side = if millis > 0 { "behind" } else { "ahead of" };
                let seconds = Duration::from_millis(millis.unsigned_abs()).as_secs_f64();
                let detail = format!("its clock is {seconds:.0} s {side} the majority's");
                member.set_impairment(Impairment::Clock, detail);
            }
            Verdict::Wrong(_) | Verdict::Unknown => {}
        }
        self.was_wrong = matches!(verdict, Verdict::Wrong(_));
    }
}

impl Member {
    /// The wall clock, in milliseconds since 1970.
    pub(in crate::member) fn wall_millis(&self) -> i64 {
        let since = self.seams().clock.wall().duration_since(UNIX_EPOCH);
        i64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Right, RightByProxy, Unknown, Wrong};
    use super::*;

    #[test]
    fn a_confirmed_peer_stands_in_for_a_majority() {
        let offset = |millis, is_confirmed| Offset {
            millis,
            error: 0,
            is_confirmed,
        };
        for (millis, expected) in [(9000, Wrong(9000)), (1500, Unknown), (10, RightByProxy)] {
            assert_eq!(compare(&[offset(millis, true)], 5, true), expected);
        }
        assert_eq!(
            compare(&[offset(9000, true), offset(0, false)], 3, true),
            Right
        );
    }

    #[test]
    fn only_a_majority_that_agrees_makes_a_clock_wrong() {
        for (offsets, error, voters, expected) in [
            (&[][..], 0, 1, Right),
            (&[9000], 0, 2, Unknown),
            (&[9000], 0, 3, Unknown),
            (&[9000, 10], 0, 3, Right),
            (&[9000, 9500], 0, 3, Wrong(9000)),
            (&[9000, -9000], 0, 3, Unknown),
            (&[1500, 1500], 0, 3, Unknown),
            (&[2500, 2500], 900, 3, Unknown),
            (&[0, -9000, -9000, -9000], 0, 5, Wrong(-9000)),
        ] {
            let offsets: Vec<_> = offsets
                .iter()
                .map(|&millis| Offset {
                    millis,
                    error,
                    is_confirmed: false,
                })
                .collect();
            assert_eq!(compare(&offsets, voters, true), expected, "{offsets:?}");
        }
    }
}
