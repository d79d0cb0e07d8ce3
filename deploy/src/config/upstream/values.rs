//! Values in the syntax of Go and of Kubernetes' flags.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use api::minor::{Minor, MinorError};
use api::values::duration;

use crate::config::values::Span;

/// A duration as Go writes it: `1.5h`, `1h0m0s`, or with days: `7d`. Only zero needs no unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GoDuration(pub Duration);

impl FromStr for GoDuration {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = match text.parse::<Span>() {
            Ok(span) if text.contains('d') => duration::parse(&span.to_string()),
            _ => duration::parse(text),
        };
        let nanos =
            parsed.map_err(|error| format!("{error}: use a value such as 50s, 1h or 7d"))?;
        let nanos = u64::try_from(nanos).map_err(|_| format!("{text} must not be negative"))?;
        Ok(Self(Duration::from_nanos(nanos)))
    }
}

impl fmt::Display for GoDuration {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&duration::format(
            i64::try_from(self.0.as_nanos()).unwrap_or(i64::MAX),
        ))
    }
}

/// `MAJOR.MINOR` or `kube=MAJOR.MINOR`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EmulatedVersion(pub(super) Minor);

impl FromStr for EmulatedVersion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // A unit file may pass the quotes on.
        let text = text.trim_matches('"');
        let (component, version) = text.split_once('=').unwrap_or(("kube", text));
        if component.trim() != "kube" {
            return Err(format!("component not registered: {component}"));
        }
        if version.split('.').nth(2).is_some_and(|patch| patch != "0") {
            return Err(format!("patch version not allowed, got: kube={version}"));
        }
        let minor = version.trim().parse().map(Self);
        minor.map_err(|error: MinorError| error.to_string())
    }
}

impl fmt::Display for EmulatedVersion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

/// `LOW-HIGH`, `LOW+OFFSET` or a single port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PortRange(pub(super) RangeInclusive<i64>);

impl Default for PortRange {
    fn default() -> Self {
        Self(30_000..=32_767)
    }
}

impl FromStr for PortRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let number = |part: &str| part.parse::<u32>().map(i64::from);
        let number = |part| number(part).map_err(|_| format!("unable to parse port range: {text}"));
        let (low, high) = match (text.split_once('-'), text.split_once('+')) {
            _ if text.is_empty() => return Ok(Self::default()),
            (None, None) => (number(text)?, number(text)?),
            (Some((low, high)), None) => (number(low)?, number(high)?),
            (None, Some((low, offset))) => (number(low)?, number(low)? + number(offset)?),
            (Some(_), Some(_)) => return Err(format!("unable to parse port range: {text}")),
        };
        if low.max(high) > 65_535 {
            return Err(format!(
                "the port range cannot be greater than 65535: {text}"
            ));
        }
        if high < low {
            return Err(format!("end port cannot be less than start port: {text}"));
        }
        if high == 0 {
            return Err(format!("the port range has no usable port: {text}"));
        }
        // In a Service, port 0 means that none is allocated.
        Ok(Self(low.max(1)..=high))
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.0.start(), self.0.end())
    }
}

/// Go's `strconv.ParseBool`.
///
/// # Errors
/// With Go's message.
pub fn parse_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
        _ => Err(format!(
            "strconv.ParseBool: parsing {text:?}: invalid syntax"
        )),
    }
}
