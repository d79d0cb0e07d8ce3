//! The parameters of a request, as Go's `url.ParseQuery` reads them. A query that is authorized here may be passed on
//! to a server in Go, which must find the same selectors and flags in it.

use std::num::IntErrorKind::{NegOverflow, PosOverflow};
use std::num::ParseIntError;

use crate::status::Status;
use crate::url::{lossy, unescape};

/// Go reads no parameter of a query that has more.
const PAIRS_MAX: usize = 10_000;

/// The parameters of a query. Of equal keys the first counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Reads a query without its question mark.
    pub fn parse(text: &str) -> Self {
        Self(pairs(text).collect())
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        let found = self.0.iter().find(|(known, _)| known == key);
        found.map(|(_, value)| &**value)
    }

    /// The value of a key, empty if there is none.
    pub fn text(&self, key: &str) -> &str {
        self.get(key).unwrap_or_default()
    }

    /// All values of a key.
    pub fn all(&self, key: &str) -> impl Iterator<Item = &str> {
        let found = self.0.iter().filter(move |(known, _)| known == key);
        found.map(|(_, value)| &**value)
    }

    /// Whether a flag is set: anything but `false` and `0`, as upstream converts it.
    pub fn flag(&self, key: &str) -> bool {
        self.get(key).is_some_and(is_true)
    }

    /// A flag that may be absent.
    pub fn maybe_flag(&self, key: &str) -> Option<bool> {
        self.get(key).map(is_true)
    }

    /// A number; what is none counts as absent.
    pub fn number(&self, key: &str) -> Option<i64> {
        self.get(key)?.parse().ok()
    }

    /// The most objects of a page. As upstream, a list at resourceVersion 0 comes in one piece.
    pub fn limit(&self) -> usize {
        match self.number("limit").map(usize::try_from) {
            Some(Ok(limit @ 1..)) if self.text("resourceVersion") != "0" => limit,
            _ => usize::MAX,
        }
    }

    /// Whether a list is of the state at its resourceVersion, and not of a later one.
    pub fn is_exact(&self) -> bool {
        match self.text("resourceVersionMatch") {
            "" => self.limit() < usize::MAX && self.number("resourceVersion") > Some(0),
            other => other == "Exact",
        }
    }

    /// A number, where one is given.
    ///
    /// # Errors
    ///
    /// In the words of Go's strconv, if it is none.
    pub fn integer(&self, key: &str) -> Result<Option<i64>, Box<Status>> {
        let read = |text: &str| {
            text.parse().map_err(|error: ParseIntError| {
                let why = match error.kind() {
                    PosOverflow | NegOverflow => "value out of range",
                    _ => "invalid syntax",
                };
                let message = format!("strconv.ParseInt: parsing {text:?}: {why}");
                Status::bad_request(message).into()
            })
        };
        self.get(key).map(read).transpose()
    }
}

/// The decoded keys and values of a query, in order. A pair with a semicolon or a malformed escape is left out.
pub fn pairs(text: &str) -> impl Iterator<Item = (String, String)> {
    let is_too_long = text.split('&').nth(PAIRS_MAX).is_some();
    let text = if is_too_long { "" } else { text };
    let decode = |part: &str| unescape(&part.replace('+', " ")).ok().map(lossy);
    text.split('&')
        .filter(|pair| !pair.is_empty() && !pair.contains(';'))
        .filter_map(move |pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            Some((decode(key)?, decode(value)?))
        })
}

fn is_true(value: &str) -> bool {
    !value.eq_ignore_ascii_case("false") && value != "0"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_that_go_drops_are_dropped() {
        let query = Query::parse("a=1;&a=%zz&a=%&a=+%3B&&b");
        assert_eq!(Vec::from_iter(query.all("a")), [" ;"]);
        assert_eq!(query.get("b"), Some(""));
        let padded = |pairs: usize| Query::parse(&format!("a=1{}", "&".repeat(pairs - 1)));
        assert_eq!(padded(PAIRS_MAX).get("a"), Some("1"));
        assert_eq!(padded(PAIRS_MAX + 1).get("a"), None);
    }

    #[test]
    fn a_limit_makes_a_list_at_a_resource_version_exact() {
        for (query, is_exact) in [
            ("resourceVersion=7&resourceVersionMatch=Exact", true),
            ("resourceVersion=7&limit=5", true),
            (
                "resourceVersion=7&limit=5&resourceVersionMatch=NotOlderThan",
                false,
            ),
            ("resourceVersion=7", false),
            ("resourceVersion=0&limit=5", false),
            ("limit=5", false),
        ] {
            assert_eq!(Query::parse(query).is_exact(), is_exact, "{query}");
        }
    }

    #[test]
    fn flags_are_lenient() {
        let query = Query::parse("a=true&b=0&c=FALSE&d=&e");
        assert!(query.flag("a") && !query.flag("b") && !query.flag("c"));
        assert!(query.flag("d") && query.flag("e") && !query.flag("f"));
    }
}
