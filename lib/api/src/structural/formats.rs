//! The values of `format` that custom resources are validated against. Others are ignored.

use std::net::Ipv6Addr;
use std::sync::LazyLock;

use regex::Regex;

use super::ValueType;
use crate::name;
use crate::url::Url;
use crate::values::{duration, ip};

/// A format that is known for its type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Int32,
    Int64,
    Float,
    Double,
    Text(TextFormat),
}

/// A position in [`TEXT_FORMATS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TextFormat(usize);

/// Whether a text matches a regular expression, which is compiled once.
macro_rules! matches_regex {
    ($text:expr, $pattern:expr) => {{
        static REGEX: LazyLock<Result<Regex, regex::Error>> =
            LazyLock::new(|| Regex::new($pattern));
        REGEX.as_ref().is_ok_and(|regex| regex.is_match($text))
    }};
}

type Check = fn(&str) -> bool;

/// Names are compared without their dashes.
const TEXT_FORMATS: [(&str, Check); 26] = [
    ("bsonobjectid", |text| is_hex(text, 24)),
    ("uri", |text| Url::parse_request(text).is_ok()),
    ("email", is_email),
    ("hostname", is_hostname),
    ("ipv4", |text| {
        text.contains('.') && ip::parse(text).is_some()
    }),
    ("ipv6", |text| text.parse::<Ipv6Addr>().is_ok()),
    ("cidr", |text| ip::Cidr::parse(text).is_some()),
    ("mac", is_mac),
    ("uuid", |text| uuid_digits(text).is_some()),
    ("uuid3", |text| matches!(uuid_digits(text), Some((3, _)))),
    ("uuid4", |text| {
        matches!(uuid_digits(text), Some((4, 8..=11)))
    }),
    ("uuid5", |text| {
        matches!(uuid_digits(text), Some((5, 8..=11)))
    }),
    ("isbn", |text| is_isbn10(text) || is_isbn13(text)),
    ("isbn10", is_isbn10),
    ("isbn13", is_isbn13),
    ("creditcard", is_credit_card),
    ("ssn", |text| {
        matches_regex!(text, r"^[0-9]{3}[- ][0-9]{2}[- ][0-9]{4}$")
    }),
    ("hexcolor", |text| {
        matches_regex!(text, "^#?([0-9a-fA-F]{3}){1,2}$")
    }),
    ("rgbcolor", is_rgb_color),
    ("byte", is_base64),
    ("password", |_| true),
    ("date", is_date),
    ("duration", |text| parse_duration(text).is_some()),
    ("datetime", is_date_time),
    ("k8sshortname", |text| name::dns_1123_label(text).is_empty()),
    ("k8slongname", |text| {
        name::dns_1123_subdomain(text).is_empty()
    }),
];

impl Format {
    pub(super) fn known(of: Option<ValueType>, name: &str) -> Option<Self> {
        match (of, name) {
            (Some(ValueType::Integer), "int32") => Some(Self::Int32),
            (Some(ValueType::Integer), "int64") => Some(Self::Int64),
            (Some(ValueType::Number), "float") => Some(Self::Float),
            (Some(ValueType::Number), "double") => Some(Self::Double),
            (None | Some(ValueType::String), _) => {
                let name = name.replace('-', "");
                let position = TEXT_FORMATS.iter().position(|known| known.0 == name);
                position.map(TextFormat).map(Self::Text)
            }
            _ => None,
        }
    }
}

impl TextFormat {
    pub(super) fn accepts(self, text: &str) -> bool {
        TEXT_FORMATS[self.0].1(text)
    }
}

/// Whether a format is validated for a `type`, which may be empty.
pub fn is_known(value_type: &str, format: &str) -> bool {
    let of = ValueType::ALL
        .into_iter()
        .find(|of| of.name() == value_type);
    (of.is_some() || value_type.is_empty()) && Format::known(of, format).is_some()
}

/// Whether a text has a known format of strings.
pub fn accepts(format: &str, text: &str) -> bool {
    matches!(Format::known(None, format), Some(Format::Text(known)) if known.accepts(text))
}

/// The nanoseconds of a value of format `duration`: Go's notation, or the sum of all numbers in
/// the text that a unit follows, as in `3 days`.
pub fn parse_duration(text: &str) -> Option<i64> {
    const SECOND: i64 = 1_000_000_000;
    // Abbreviations, and the prefix of the full name.
    const UNITS: [(&[&str], &str, i64); 8] = [
        (&["ns"], "nano", 1),
        (&["us", "µs"], "micro", 1_000),
        (&["ms"], "milli", 1_000_000),
        (&["s"], "sec", SECOND),
        (&["m"], "min", 60 * SECOND),
        (&["h", "hr"], "hour", 3_600 * SECOND),
        (&["d"], "day", 86_400 * SECOND),
        (&["w", "wk"], "week", 604_800 * SECOND),
    ];
    static TERM: LazyLock<Result<Regex, regex::Error>> =
        LazyLock::new(|| Regex::new(r"([0-9]+)[\t\n\f\r ]*([A-Za-zµ]+)"));
    if let Ok(nanos) = duration::parse(text) {
        return Some(nanos);
    }
    let mut total = None::<i64>;
    for term in TERM.as_ref().ok()?.captures_iter(text) {
        let (count, unit) = (term[1].parse::<i64>().ok()?, term[2].to_lowercase());
        let mut units = UNITS.iter();
        let found =
            units.find(|(short, long, _)| short.contains(&&*unit) || unit.starts_with(long));
        if let Some((_, _, nanos)) = found {
            total = Some(total.unwrap_or(0).wrapping_add(count.wrapping_mul(*nanos)));
        }
    }
    total
}

fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The version and variant digits of a UUID, whose dashes are optional.
fn uuid_digits(text: &str) -> Option<(u32, u32)> {
    let pattern_matches =
        matches_regex!(text, "^[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){4}[0-9a-fA-F]{8}$");
    let digit = |at| {
        text.chars()
            .filter_map(|letter| letter.to_digit(16))
            .nth(at)
    };
    digit(12).zip(digit(16)).filter(|_| pattern_matches)
}

fn is_mac(text: &str) -> bool {
    [(':', 2), ('-', 2), ('.', 4)]
        .into_iter()
        .any(|(separator, digits)| {
            let mut groups = text.split(separator);
            matches!(groups.clone().count() * digits, 12 | 16 | 40)
                && groups.all(|group| is_hex(group, digits))
        })
}

/// One label, with a dash in second place at most, or several that end in one of letters.
fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        label.len() <= 63 && matches_regex!(label, r"^[0-9\pS\pL]([-0-9\pS\pL]*[0-9\pS\pL])?$")
    };
    match text.rsplit_once('.') {
        None => text.len() <= 63 && matches_regex!(text, r"^[0-9\pS\pL]-?[0-9\pS\pL]*$"),
        Some((labels, last)) => {
            let is_top_level = last.len() <= 63 && matches_regex!(last, r"^\pL\pL+$");
            text.len() <= 255 && is_top_level && labels.split('.').all(is_label)
        }
    }
}

/// An address of RFC 5322, bare with optional comments or in angle brackets after a name.
fn is_email(text: &str) -> bool {
    const ATOM: &str = r#"[^\x00-\x20\x7f()<>\[\]:;@\\,".]+"#;
    const QUOTED: &str = r#""([^"\\\r\n]|\\.)+""#;
    matches_regex!(text, &{
        let dotted = format!(r"{ATOM}(\.{ATOM})*");
        let address = format!(r"({dotted}|{QUOTED})@({dotted}|\[[0-9a-fA-F:.]+\])");
        let (name, comments) = (
            format!(r"({ATOM}|{QUOTED}|[. \t])*"),
            r"([ \t]|\([^()]*\))*",
        );
        format!(r"^([ \t]*{address}|{name}{comments}<{address}>){comments}$")
    })
}

/// The digits of an ISBN, where `X` is 10.
fn isbn_digits(text: &str) -> Option<Vec<u32>> {
    let letters = text
        .chars()
        .filter(|letter| *letter != '-' && !letter.is_ascii_whitespace());
    let digit = |letter: char| letter.to_digit(10).or((letter == 'X').then_some(10));
    letters.map(digit).collect()
}

fn is_isbn10(text: &str) -> bool {
    isbn_digits(text).is_some_and(|digits| {
        let weighted = digits.iter().zip(1..).map(|(digit, weight)| digit * weight);
        digits.len() == 10 && !digits[..9].contains(&10) && weighted.sum::<u32>().is_multiple_of(11)
    })
}

fn is_isbn13(text: &str) -> bool {
    isbn_digits(text).is_some_and(|digits| {
        let weights = [1, 3].into_iter().cycle();
        let weighted = digits
            .iter()
            .zip(weights)
            .map(|(digit, weight)| digit * weight);
        digits.len() == 13 && !digits.contains(&10) && weighted.sum::<u32>().is_multiple_of(10)
    })
}

/// The number of a known issuer with a correct Luhn check digit; other characters are ignored.
fn is_credit_card(text: &str) -> bool {
    let number: String = text.chars().filter(char::is_ascii_digit).collect();
    let has_issuer = match number.len() {
        13 => number.starts_with('4'),
        14 => matches_regex!(&number, "^3(0[0-5]|[68])"),
        15 => matches_regex!(&number, "^(3[47]|2131|1800)"),
        16 => matches_regex!(&number, "^(4|5[1-5]|6011|65|35)"),
        _ => false,
    };
    let digits = number.bytes().rev().map(|byte| u32::from(byte - b'0'));
    let products = digits
        .zip([1, 2].into_iter().cycle())
        .map(|(digit, by)| digit * by);
    let sums = products.map(|product| product / 10 + product % 10);
    has_issuer && sums.sum::<u32>().is_multiple_of(10)
}

fn is_rgb_color(text: &str) -> bool {
    let is_component = |part: &str| {
        let part = part.trim_ascii();
        part.parse::<u8>()
            .is_ok_and(|value| value.to_string() == part)
    };
    let inner = text
        .strip_prefix("rgb(")
        .and_then(|rest| rest.strip_suffix(')'));
    inner.is_some_and(|inner| inner.split(',').count() == 3 && inner.split(',').all(is_component))
}

fn is_base64(text: &str) -> bool {
    text.len().is_multiple_of(4) && matches_regex!(text, "^[A-Za-z0-9+/]+={0,2}$")
}

fn is_date(text: &str) -> bool {
    matches_regex!(text, "^[0-9]{4}-[0-9]{2}-[0-9]{2}$")
        && text.parse::<jiff::civil::Date>().is_ok()
}

fn is_date_time(text: &str) -> bool {
    let mut parts = text.split(['T', 't']);
    parts.next().is_some_and(is_date)
        && parts.next().is_some_and(|time| {
            matches_regex!(
                time,
                "^([01][0-9]|2[0-3])(:[0-5][0-9]){2}(.[0-9]+)?([zZ]|[-+][0-9]{2}:[0-9]{2})$"
            )
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_format_accepts_and_rejects() {
        let cases: [(&str, &[&str], &[&str]); 26] = [
            ("bsonobjectid", &["507f1f77bcf86cd799439011"], &["507f", ""]),
            (
                "uri",
                &[
                    "http://a.b:80/c%20?%",
                    "/a",
                    "mailto:a@b",
                    "h://u:p@[::1]:1",
                ],
                &["a.b", "", "http://a b/", "http://a:b", "/%zz", "h://[x]"],
            ),
            (
                "email",
                &["a@b", "A B. <a.b@c.d>", "\"a b\"@c", "a@b (c)"],
                &["a", "a@", "a..b@c", "a b@c"],
            ),
            (
                "hostname",
                &["a-b", "ex-1.com", "é.org"],
                &["ab-c", "a.b1", "-a.com", ""],
            ),
            ("ipv4", &["10.0.0.1", "010.0.0.1"], &["::1", "1.2.3"]),
            ("ipv6", &["::1"], &["10.0.0.1"]),
            ("cidr", &["10.0.0.1/8", "::/0"], &["10.0.0.0", "::/129"]),
            (
                "mac",
                &["01:02:03:04:05:0A", "0102.0304.0506"],
                &["01:02-03:04:05:06"],
            ),
            (
                "uuid",
                &["a8098c1af86e11da-BD1A-00112444be1e"],
                &["a8098c1a-f86e"],
            ),
            ("uuid3", &["bcd02e22-68f0-3046-a512-327cca9def8f"], &["x"]),
            (
                "uuid4",
                &["025b0d74-00a2-4048-bf57-227c5111bb34"],
                &["025b0d74-00a2-4048-cf57-227c5111bb34"],
            ),
            (
                "uuid5",
                &["886313e1-3b8a-5372-9b90-0c9aee199e5d"],
                &["025b0d74-00a2-4048-bf57-227c5111bb34"],
            ),
            ("isbn", &["0321751043", "978-0321751041"], &["1"]),
            ("isbn10", &["3-401-01319-X"], &["0321751042"]),
            ("isbn13", &["978 3401013190"], &["978-0321751042"]),
            (
                "creditcard",
                &["4111-1111-1111-1111"],
                &["4111-1111-1111-1112", "0"],
            ),
            ("ssn", &["111-11-1111"], &["111111111"]),
            ("hexcolor", &["#FFF", "a0a0a0"], &["#FFFF"]),
            (
                "rgbcolor",
                &["rgb(255, 0,10)"],
                &["rgb(256,0,0)", "rgb(01,0,0)"],
            ),
            ("byte", &["YQ==", "YWJj"], &["YQ", "", "Y==="]),
            ("password", &[""], &[]),
            ("date", &["2024-02-29"], &["2023-02-29", "20240229"]),
            ("duration", &["1h30m", "3 days"], &["", "3 moons"]),
            (
                "date-time",
                &["2014-12-15T19:30:20.000Z", "2014-12-15t19:30:20+01:00"],
                &["2014-12-15", "2014-12-15T24:00:00Z", "2014-12-15T19:30:20"],
            ),
            ("k8s-short-name", &["a-1"], &["a.b", "A"]),
            ("k8s-long-name", &["a.b"], &["a_b"]),
        ];
        for (name, valid, invalid) in cases {
            for text in valid {
                assert!(accepts(name, text), "{name} rejects {text}");
            }
            for text in invalid {
                assert!(!accepts(name, text), "{name} accepts {text}");
            }
        }
    }

    #[test]
    fn durations_add_their_terms() {
        assert_eq!(parse_duration("1d 2 Hours"), Some(26 * 3_600_000_000_000));
        assert_eq!(parse_duration("-1.5ms"), Some(-1_500_000));
    }
}
