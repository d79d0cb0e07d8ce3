//! The setting `max-staleness`.

use std::fmt;
use std::str::FromStr;

use super::values::Span;

/// The greatest age of the data with which an API server answers reads; `none` is no bound.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MaxStaleness(pub Option<Span>);

impl FromStr for MaxStaleness {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "none" => Ok(Self(None)),
            span => match span.parse() {
                Ok(span) => Ok(Self(Some(span))),
                Err(why) => Err(format!("{why}, or `none`")),
            },
        }
    }
}

impl fmt::Display for MaxStaleness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => f.write_str("none"),
            Some(span) => span.fmt(f),
        }
    }
}
