//! When a schedule is due, in its time zone.

use api::values::schedule::{Clock, Schedule, Times};
use jiff::civil::{Date, DateTime};
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SignedDuration, Timestamp};

/// What has not come in so many years never comes.
const YEARS_MAX: i16 = 5;
const SECOND: SignedDuration = SignedDuration::from_secs(1);

/// A schedule in its time zone.
#[derive(Debug, Clone)]
pub(crate) struct Timetable {
    times: Times,
    zone: TimeZone,
}

impl Timetable {
    /// Reads a schedule, which may name its own zone.
    ///
    /// # Errors
    ///
    /// In upstream's words.
    pub(crate) fn parse(schedule: &str) -> Result<Self, String> {
        let schedule = Schedule::parse(schedule, |name| zone(name).is_some())?;
        Ok(Self {
            zone: zone(&schedule.zone).unwrap_or(TimeZone::UTC),
            times: schedule.times,
        })
    }

    /// Like [`Self::parse`], with a CronJob's `timeZone` for a schedule that names none.
    pub(crate) fn in_zone(schedule: &str, zone: Option<&str>) -> Result<Self, String> {
        match zone {
            Some(zone) if !schedule.contains("TZ") => Self::parse(&format!("TZ={zone} {schedule}")),
            _ => Self::parse(schedule),
        }
    }

    /// The first time after another; none if there is none for years.
    pub(crate) fn next(&self, after: Timestamp) -> Option<Timestamp> {
        let after = Timestamp::from_second(after.as_second()).ok()?;
        match &self.times {
            Times::Every(nanos) => after
                .checked_add(SignedDuration::from_secs(seconds(*nanos)))
                .ok(),
            Times::Clock(clock) => self.next_on_clock(clock, after.checked_add(SECOND).ok()?),
        }
    }

    /// The last time up to `now`, given an earlier one. The work does not follow the times in between.
    pub(crate) fn last(&self, known: Timestamp, now: Timestamp) -> Timestamp {
        let at = |second| Timestamp::from_second(second).ok();
        let (mut low, mut high) = (known.as_second(), now.as_second());
        if let Times::Every(nanos) = self.times {
            return at(high - (high - low) % seconds(nanos)).unwrap_or(known);
        }
        // Bisection: `low` is a time of the schedule, and none is after `high` and up to `now`.
        while low < high {
            let middle = low + (high - low) / 2;
            match at(middle).and_then(|middle| self.next(middle)) {
                Some(next) if next <= now => low = next.as_second(),
                _ => high = middle,
            }
        }
        at(low).unwrap_or(known)
    }

    /// The first time from `from` on, searched from one change of the zone's offset to the next. A time
    /// that the clocks skip does not come.
    fn next_on_clock(&self, clock: &Clock, mut from: Timestamp) -> Option<Timestamp> {
        let last_year = self.zone.to_datetime(from).year() + YEARS_MAX;
        loop {
            let offset = self.zone.to_offset(from);
            let shown = next_shown(clock, offset.to_datetime(from), last_year)?;
            let time = offset.to_timestamp(shown).ok()?;
            let change = self.zone.following(from).next().map(|one| one.timestamp());
            let is_repeated = matches!(
                self.zone.to_ambiguous_timestamp(shown).offset(),
                AmbiguousOffset::Fold { after, .. } if after == offset
            );
            from = match change {
                Some(change) if change <= time => change,
                _ if is_repeated && !is_interval(clock) => time.checked_add(SECOND).ok()?,
                _ => return Some(time),
            };
        }
    }
}

/// The interval of `@every`, in whole seconds.
fn seconds(nanos: i64) -> i64 {
    (nanos / 1_000_000_000).max(1)
}

/// Whether a schedule means an interval rather than a time of day: every hour, or at least every
/// quarter of an hour. Only those run again in the hour that repeats when the clocks go back.
fn is_interval(clock: &Clock) -> bool {
    (0..24).all(|hour| has(clock.hours, hour))
        || (0..60).filter(|minute| has(clock.minutes, *minute)).count() >= 4
}

/// The first reading of a wall clock, from `from` on, that a schedule matches.
fn next_shown(clock: &Clock, from: DateTime, last_year: i16) -> Option<DateTime> {
    let days = std::iter::successors(Some(from.date()), |day| day.tomorrow().ok());
    let days = days.take_while(|day| day.year() <= last_year);
    days.filter(|day| is_on_day(clock, *day)).find_map(|day| {
        let first_hour = if day == from.date() { from.hour() } else { 0 };
        let hours = (first_hour..24).filter(|hour| has(clock.hours, *hour));
        let mut times = hours.flat_map(|hour| {
            let minutes = (0..60).filter(|minute| has(clock.minutes, *minute));
            minutes.map(move |minute| day.at(hour, minute, 0, 0))
        });
        times.find(|time| *time >= from)
    })
}

fn has(bits: u64, number: i8) -> bool {
    bits >> number & 1 == 1
}

fn is_on_day(clock: &Clock, day: Date) -> bool {
    let in_month = has(clock.days, day.day());
    let in_week = has(clock.weekdays, day.weekday().to_sunday_zero_offset());
    has(clock.months, day.month())
        && match clock.any_day || clock.any_weekday {
            true => in_month && in_week,
            false => in_month || in_week,
        }
}

/// A time zone by its name; empty and `Local` are the cluster's own, which is UTC.
pub(crate) fn zone(name: &str) -> Option<TimeZone> {
    match name {
        "" | "Local" => Some(TimeZone::UTC),
        name => api::values::time_zone(name),
    }
}

/// A time as RFC 3339 in a time zone.
pub(crate) fn rfc3339(time: Timestamp, zone: TimeZone) -> String {
    let time = time.to_zoned(zone);
    match time.offset().is_zero() {
        true => time.strftime("%FT%TZ").to_string(),
        false => time.strftime("%FT%T%:z").to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(schedule: &str, time: &str) -> String {
        let time: Timestamp = time.parse().unwrap();
        let next = Timetable::parse(schedule).unwrap().next(time);
        next.map_or_else(|| "never".to_string(), |next| next.to_string())
    }

    #[test]
    fn the_next_time_is_the_first_that_all_fields_allow() {
        for (schedule, time, want) in [
            (
                "0/15 * * * *",
                "2012-07-09T14:45:00Z",
                "2012-07-09T15:00:00Z",
            ),
            (
                "0/15 * * * *",
                "2012-07-09T14:59:01Z",
                "2012-07-09T15:00:00Z",
            ),
            ("* * * * *", "2026-01-01T00:00:00Z", "2026-01-01T00:01:00Z"),
            (
                "* * * * *",
                "2026-01-01T00:00:59.5Z",
                "2026-01-01T00:01:00Z",
            ),
            (
                "20-35/15 * * * *",
                "2012-07-09T15:45:00Z",
                "2012-07-09T16:20:00Z",
            ),
            (
                "20-35/15 * * * *",
                "2012-07-09T23:46:00Z",
                "2012-07-10T00:20:00Z",
            ),
            (
                "0 0 9 Apr-Oct ?",
                "2012-07-09T23:35:00Z",
                "2012-08-09T00:00:00Z",
            ),
            ("0 0 * 2 1", "2012-07-09T23:35:00Z", "2013-02-04T00:00:00Z"),
            ("0 0 1 2 1", "2012-07-09T23:35:00Z", "2013-02-01T00:00:00Z"),
            ("0 0 29 2 ?", "2012-07-09T23:35:00Z", "2016-02-29T00:00:00Z"),
            ("0 0 30 2 ?", "2012-07-09T23:35:00Z", "never"),
            (
                "0 0 31 12 *",
                "2012-12-31T00:00:00Z",
                "2013-12-31T00:00:00Z",
            ),
            (
                "@every 90s",
                "2012-07-09T23:35:00.7Z",
                "2012-07-09T23:36:30Z",
            ),
            ("@daily", "2012-07-09T23:35:51Z", "2012-07-10T00:00:00Z"),
        ] {
            assert_eq!(after(schedule, time), want, "{schedule} {time}");
        }
    }

    /// Upstream's parser's cases of daylight saving in New York, and of a zone that skips midnight.
    /// Unlike there, a time of day comes once when the clocks go back.
    #[test]
    fn clocks_that_change_skip_and_repeat() {
        for (schedule, time, want) in [
            (
                "TZ=America/New_York 0 2 * * *",
                "2012-03-11T00:00:00-05:00",
                "2012-03-12T06:00:00Z",
            ),
            (
                "TZ=America/New_York 0 * * * ?",
                "2012-03-11T01:00:00-05:00",
                "2012-03-11T07:00:00Z",
            ),
            (
                "TZ=America/New_York 0 1 * * ?",
                "2012-03-11T00:00:00-05:00",
                "2012-03-11T06:00:00Z",
            ),
            (
                "TZ=America/New_York 30 2 11 Mar ?",
                "2012-03-11T00:00:00-05:00",
                "2013-03-11T06:30:00Z",
            ),
            (
                "TZ=America/New_York 0 2 4 Nov ?",
                "2012-11-04T00:00:00-04:00",
                "2012-11-04T07:00:00Z",
            ),
            (
                "TZ=America/New_York 45 1 4 Nov ?",
                "2012-11-04T01:45:00-04:00",
                "2013-11-04T06:45:00Z",
            ),
            (
                "TZ=America/New_York 45 1 * * *",
                "2012-11-04T01:44:00-04:00",
                "2012-11-04T05:45:00Z",
            ),
            (
                "TZ=America/New_York 45 * * * *",
                "2012-11-04T01:45:00-04:00",
                "2012-11-04T06:45:00Z",
            ),
            (
                "TZ=America/New_York */15 1 * * *",
                "2012-11-04T01:45:00-04:00",
                "2012-11-04T06:00:00Z",
            ),
            (
                "TZ=America/Sao_Paulo 0 0,1 * * *",
                "2018-11-03T12:00:00-03:00",
                "2018-11-04T03:00:00Z",
            ),
            (
                "TZ=America/New_York 0 0 * * ?",
                "2012-11-04T00:00:00-04:00",
                "2012-11-05T05:00:00Z",
            ),
            (
                "TZ=America/Sao_Paulo 0 9 10 * ?",
                "2018-10-17T05:00:00-04:00",
                "2018-11-10T11:00:00Z",
            ),
            (
                "TZ=Asia/Kolkata 0 14 14 * *",
                "2016-01-03T13:09:03+05:30",
                "2016-01-14T08:30:00Z",
            ),
        ] {
            assert_eq!(after(schedule, time), want, "{schedule} {time}");
        }
    }

    #[test]
    fn times_are_told_in_their_zone() {
        let time: Timestamp = "2026-07-01T10:00:00Z".parse().unwrap();
        assert_eq!(rfc3339(time, TimeZone::UTC), "2026-07-01T10:00:00Z");
        assert_eq!(
            rfc3339(time, zone("Europe/Berlin").unwrap()),
            "2026-07-01T12:00:00+02:00"
        );
        assert!(zone("Mars/Base").is_none());
    }

    #[test]
    fn the_last_time_is_found_however_uneven_and_far() {
        let now: Timestamp = "2026-07-01T10:00:30Z".parse().unwrap();
        for (schedule, since, want) in [
            (
                "0,10 7 * * *",
                "2026-07-01T05:00:00Z",
                "2026-07-01T07:10:00Z",
            ),
            ("* 9 1 1 *", "0001-01-01T00:00:00Z", "2026-01-01T09:59:00Z"),
            ("* * * * *", "0001-01-01T00:00:00Z", "2026-07-01T10:00:00Z"),
            (
                "TZ=Europe/Berlin 30 2 26 10 *",
                "2020-01-01T00:00:00Z",
                "2025-10-26T00:30:00Z",
            ),
            ("@every 7m", "2026-07-01T00:00:00Z", "2026-07-01T09:55:00Z"),
        ] {
            let timetable = Timetable::parse(schedule).unwrap();
            let first = timetable.next(since.parse().unwrap()).unwrap();
            assert_eq!(timetable.last(first, now).to_string(), want, "{schedule}");
        }
        assert_eq!(after("@daily", "9999-12-30T22:00:00Z"), "never");
    }
}
