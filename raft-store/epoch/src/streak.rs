//! How long a cluster has had a quorum.

/// A gap up to this many microseconds, as for an election or a takeover, is no loss of the quorum.
const GAP_MAX: i64 = 10_000_000;

/// The time in which a member has seen its cluster keep a quorum, in microseconds since 1970.
///
/// It uses the wall clock, since the monotonic one stands still in a suspended machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Streak(Option<(i64, i64)>);

impl Streak {
    /// Records that the cluster has a quorum `now`, and has had one `since` that time.
    pub fn extend(&mut self, since: i64, now: i64) {
        let known = self.since(now).unwrap_or(since);
        self.0 = Some((known.min(since), now));
    }

    /// When the streak began, unless it has ended.
    pub fn since(&self, now: i64) -> Option<i64> {
        let (since, until) = self.0?;
        (now.saturating_sub(until) <= GAP_MAX).then_some(since)
    }
}
