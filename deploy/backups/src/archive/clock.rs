//! The monotonic clock of a timeline, by which backups age.
//!
//! Each record holds its predecessor's reading plus the time that a master has measured since it first saw that
//! predecessor. The clock may run slow, which keeps backups longer; a wrong date cannot make it run fast.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use raft_store::member::Member;

use super::Record;

/// The wall clock of a member, which may be wrong.
pub(super) fn date(member: &Member) -> Timestamp {
    Timestamp::try_from(member.seams().clock.wall()).unwrap_or_default()
}

pub(super) struct TimelineClock {
    /// How far the date is trusted for the time before this process started. Without any, the backups of a master
    /// that restarts before each one would never expire.
    start_credit: Duration,
    newest: Option<Sighting>,
}

struct Sighting {
    file: String,
    clock_millis: u64,
    seen: Instant,
    age_then: Duration,
}

impl TimelineClock {
    pub(super) fn new(interval: Duration) -> Self {
        Self {
            start_credit: interval / 4,
            newest: None,
        }
    }

    /// Notes the newest backup of a listing.
    pub(super) fn observe(&mut self, newest: Option<&Record>, seen: Instant, date: Timestamp) {
        let credit = std::mem::take(&mut self.start_credit);
        let is_new = |record: &&Record| {
            self.newest
                .as_ref()
                .is_none_or(|known| known.file != record.file)
        };
        if let Some(record) = newest.filter(is_new) {
            let by_date = Duration::try_from(date.duration_since(record.time)).unwrap_or_default();
            self.newest = Some(Sighting {
                file: record.file.clone(),
                clock_millis: record.clock_millis.unwrap_or(0),
                seen,
                age_then: by_date.min(credit),
            });
        }
    }

    /// The age of the newest backup.
    pub(super) fn age_at(&self, now: Instant) -> Duration {
        let age = |newest: &Sighting| newest.age_then + now.duration_since(newest.seen);
        self.newest.as_ref().map(age).unwrap_or_default()
    }

    /// The reading for a new record.
    pub(super) fn millis_at(&self, now: Instant) -> u64 {
        let base = self.newest.as_ref().map_or(0, |newest| newest.clock_millis);
        base.saturating_add(self.age_at(now).as_millis() as u64)
    }
}

/// The ages of backups (oldest first), given that of the last. One without a reading counts as at most `interval`
/// after its predecessor.
pub(super) fn ages(good: &[Record], newest: Duration, interval: Duration) -> Vec<Duration> {
    let mut ages = vec![newest; good.len()];
    for (at, pair) in good.windows(2).enumerate().rev() {
        let by_date = Duration::try_from(pair[1].time.duration_since(pair[0].time));
        let step = match pair[1].clock_millis {
            Some(later) => {
                Duration::from_millis(later.saturating_sub(pair[0].clock_millis.unwrap_or(0)))
            }
            None => by_date.unwrap_or_default().min(interval),
        };
        ages[at] = ages[at + 1].saturating_add(step);
    }
    ages
}

#[cfg(test)]
mod tests {
    use super::super::policy::tests::{HOUR, at, record};
    use super::*;

    #[test]
    fn a_wrong_date_does_not_age_backups() {
        let (mut clock, start) = (TimelineClock::new(HOUR * 12), Instant::now());
        clock.observe(Some(&record(10)), start, at(9000));
        assert_eq!(clock.age_at(start), HOUR * 3);
        clock.observe(Some(&record(20)), start, at(9000));
        clock.observe(Some(&record(20)), start + HOUR, at(0));
        let mut backups = [record(20), record(9000), record(20_000)];
        backups[1].clock_millis = Some(clock.millis_at(start + HOUR));
        backups[2].clock_millis = None;
        assert_eq!(
            ages(&backups, HOUR, HOUR * 12),
            [HOUR * 14, HOUR * 13, HOUR]
        );
    }
}
