//! Timestamps, and the accessors of timestamps and durations.

use std::fmt;
use std::ops::RangeInclusive;

use api::values::time::{self, Moment, Precision};
use api::values::time_zone;
use jiff::SignedDuration;
use jiff::civil::{DateTime, date};

use super::{Catalog, Run};
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::value::Value;

const SECOND: i64 = 1_000_000_000;

/// The years 1 to 9999.
const SECONDS: RangeInclusive<i128> = -62_135_596_800..=253_402_300_799;

/// The steps of finding a time zone.
const ZONE_STEPS: usize = 200;

/// A point in time, with the offset that it was written with.
#[derive(Clone, Copy)]
pub struct Timestamp {
    /// Since 1970.
    pub(crate) nanos: i128,
    /// Seconds east of UTC.
    offset: i64,
}

impl Timestamp {
    pub(super) const EPOCH: Self = Self {
        nanos: 0,
        offset: 0,
    };

    /// RFC 3339.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let Moment { seconds, nanos } = time::parse(text, Precision::Seconds).ok()?;
        let offset = match text.ends_with('Z') {
            true => 0,
            false => fixed_offset(text.get(text.len() - "+00:00".len()..)?)?,
        };
        let nanos = i128::from(seconds) * i128::from(SECOND) + i128::from(nanos);
        Some(Self { nanos, offset })
    }

    pub(super) fn shifted<'a>(self, by: i128) -> Result<Value<'a>> {
        let nanos = self.nanos + by;
        match SECONDS.contains(&nanos.div_euclid(SECOND.into())) {
            true => Ok(Value::Timestamp(Self { nanos, ..self })),
            false => Err(Error::new("timestamp overflow")),
        }
    }

    pub(super) fn seconds(self) -> i64 {
        self.nanos.div_euclid(SECOND.into()) as i64
    }

    fn fraction(self) -> i32 {
        self.nanos.rem_euclid(SECOND.into()) as i32
    }

    /// The date and time in a zone, which is a name or an offset such as `-08:00`.
    fn civil(self, zone: &str) -> Result<DateTime> {
        let (first, last) = (jiff::Timestamp::MIN, jiff::Timestamp::MAX);
        let instant = jiff::Timestamp::from_second(self.seconds());
        let instant = instant.unwrap_or(if self.nanos < 0 { first } else { last });
        let offset = match zone {
            "" | "UTC" | "Local" => Some(0),
            _ if zone.contains(':') => fixed_offset(zone),
            _ => time_zone(zone).map(|zone| zone.to_offset(instant).seconds().into()),
        };
        let offset = offset.ok_or_else(|| Error::Failed(format!("unknown time zone {zone}")))?;
        let since = SignedDuration::new(self.seconds() + offset, self.fraction());
        let civil = date(1970, 1, 1).at(0, 0, 0, 0).checked_add(since);
        civil.map_err(|_| Error::new("timestamp overflow"))
    }
}

/// The seconds of `+hh:mm`.
fn fixed_offset(text: &str) -> Option<i64> {
    let (hours, minutes) = text.split_once(':')?;
    let [hours, minutes] = [hours, minutes].map(|number| number.parse::<i32>().ok().map(i64::from));
    let sign = if text.starts_with('-') { -1 } else { 1 };
    Some((hours? * 60 + sign * minutes?) * 60)
}

/// RFC 3339 without trailing zeros.
impl fmt::Display for Timestamp {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.seconds() + self.offset;
        let local = Moment { seconds, nanos: 0 }.text(Precision::Seconds);
        let fraction = format!(".{:09}", self.fraction());
        let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
        write!(out, "{}{fraction}", local.trim_end_matches('Z'))?;
        let (sign, minutes) = (
            if self.offset < 0 { '-' } else { '+' },
            self.offset.abs() / 60,
        );
        match minutes {
            0 => out.write_str("Z"),
            _ => write!(out, "{sign}{:02}:{:02}", minutes / 60, minutes % 60),
        }
    }
}

pub(super) fn declare(c: &mut Catalog) {
    let of_dates: [(_, Run); 6] = [
        ("getFullYear", |a, m| part(a, m, 1, |t| t.year())),
        ("getMonth", |a, m| part(a, m, 1, |t| (t.month() - 1).into())),
        ("getDayOfYear", |a, m| {
            part(a, m, 1, |t| t.day_of_year() - 1)
        }),
        ("getDayOfMonth", |a, m| {
            part(a, m, 1, |t| (t.day() - 1).into())
        }),
        ("getDate", |a, m| part(a, m, 1, |t| t.day().into())),
        ("getDayOfWeek", |a, m| {
            part(a, m, 1, |t| t.weekday().to_sunday_zero_offset().into())
        }),
    ];
    let of_times: [(_, Run); 4] = [
        ("getHours", |a, m| {
            part(a, m, 3600 * SECOND, |t| t.hour().into())
        }),
        ("getMinutes", |a, m| {
            part(a, m, 60 * SECOND, |t| t.minute().into())
        }),
        ("getSeconds", |a, m| {
            part(a, m, SECOND, |t| t.second().into())
        }),
        ("getMilliseconds", |a, m| {
            part(a, m, SECOND / 1000, |t| t.millisecond())
        }),
    ];
    for (name, run) in of_dates.into_iter().chain(of_times) {
        c.member(name, "timestamp -> int", Cost::One, run);
        c.member(name, "timestamp, string -> int", Cost::One, run);
    }
    for (name, run) in of_times {
        c.member(name, "duration -> int", Cost::One, run);
    }
}

/// A field of a timestamp, or a duration in a unit.
fn part<'a>(
    args: &[Value<'a>],
    meter: &mut Meter,
    unit: i64,
    field: fn(DateTime) -> i16,
) -> Result<Value<'a>> {
    let civil = match args {
        [Value::Duration(nanos)] => return Ok(Value::Int(nanos / unit)),
        [Value::Timestamp(time)] => time.civil("UTC"),
        [Value::Timestamp(time), zone] => meter.spend(ZONE_STEPS).and(time.civil(zone.text()?)),
        _ => Err(Error::no_overload()),
    };
    Ok(Value::Int(field(civil?).into()))
}
