//! `format` and `strings.quote`, as in version 2 of cel-go's strings, whose locale is `en_US`.

use api::values::go;

use super::Catalog;
use super::conversions::utf8;
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::value::Value;

/// A double has no digits beyond this.
const MAX_PRECISION: usize = 1100;

const MAX_DEPTH: usize = 32;

const TEXT_TYPES: &str = "list map int uint double bool string bytes type null_type \
                          google.protobuf.Timestamp google.protobuf.Duration";

pub(super) fn declare(c: &mut Catalog) {
    c.member(
        "format",
        "string, list(dyn) -> string",
        Cost::Format,
        format,
    );
    c.global("strings.quote", "string -> string", Cost::Quote, |a, _| {
        Ok(quote(a[0].text()?).into())
    });
}

fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match "\x07\x08\x0c\n\r\t\x0b\\\"".find(character) {
            Some(at) => quoted.extend(["\\", &"abfnrtv\\\""[at..=at]]),
            None => quoted.push(character),
        }
    }
    quoted + "\""
}

pub(crate) enum Piece<'t> {
    Text(&'t str),
    Clause(Clause),
}

/// `%.3f` and its like.
#[derive(Clone, Copy)]
pub(crate) struct Clause {
    verb: char,
    precision: usize,
}

/// The pieces of a template for a number of arguments, up to the first error.
pub(crate) fn pieces(
    mut rest: &str,
    arguments: usize,
) -> impl Iterator<Item = Result<Piece<'_>, String>> {
    let mut used = 0;
    std::iter::from_fn(move || {
        let template = Some(std::mem::take(&mut rest)).filter(|rest| !rest.is_empty())?;
        let Some(after) = template.strip_prefix('%') else {
            let text;
            (text, rest) = template.split_at(template.find('%').unwrap_or(template.len()));
            return Some(Ok(Piece::Text(text)));
        };
        Some(match after.strip_prefix('%') {
            Some(after) => {
                rest = after;
                Ok(Piece::Text("%"))
            }
            None if after.is_empty() => Err("unexpected end of string".to_string()),
            None if used == arguments => Err(format!("index {used} out of range")),
            None => match Clause::parse(after) {
                Ok((clause, after)) => {
                    (rest, used) = (after, used + 1);
                    Ok(Piece::Clause(clause))
                }
                Err(problem) => Err(format!("could not parse formatting clause: {problem}")),
            },
        })
    })
}

impl Clause {
    fn parse(mut text: &str) -> Result<(Self, &str), String> {
        let mut precision = 6;
        if let Some(after) = text.strip_prefix('.') {
            let wrong = |problem| format!("error while parsing precision: {problem}");
            let end = after.find(|c: char| !c.is_ascii_digit());
            let end = end.ok_or_else(|| wrong("could not find end of precision specifier"))?;
            precision = (after[..end].parse().ok())
                .filter(|precision| *precision <= MAX_PRECISION)
                .ok_or_else(|| wrong("error while converting precision to integer"))?;
            text = &after[end..];
        }
        let mut characters = text.chars();
        match characters.next().unwrap_or_default() {
            verb if "sdfebxXo".contains(verb) => {
                Ok((Self { verb, precision }, characters.as_str()))
            }
            verb => Err(format!("unrecognized formatting clause \"{verb}\"")),
        }
    }

    /// The types that it takes, and its complaint about others.
    fn domain(self) -> (&'static str, &'static str) {
        match self.verb {
            'd' => ("int uint", "decimal clause can only be used on integers"),
            'o' => ("int uint", "octal clause can only be used on integers"),
            'b' => (
                "int uint bool",
                "only integers and bools can be formatted as binary",
            ),
            'f' => (
                "double string",
                "fixed-point clause can only be used on doubles",
            ),
            'e' => (
                "double string",
                "scientific clause can only be used on doubles",
            ),
            'x' | 'X' => (
                "int uint string bytes",
                "only integers, byte buffers, and strings can be formatted as hex",
            ),
            _ => (
                TEXT_TYPES,
                "string clause can only be used on strings, bools, bytes, ints, doubles, maps, \
                 lists, types, durations, and timestamps",
            ),
        }
    }

    pub(crate) fn accepts(self, type_name: &str) -> bool {
        self.domain().0.split(' ').any(|name| name == type_name)
    }

    pub(crate) fn rejection(self, type_name: &str) -> String {
        format!(
            "error during formatting: {}, was given {type_name}",
            self.domain().1
        )
    }

    fn apply(self, value: &Value<'_>, meter: &mut Meter) -> Result<String> {
        let rejected = || Error::Failed(self.rejection(value.head()));
        Ok(match (self.verb, value) {
            _ if !self.accepts(value.head()) => return Err(rejected()),
            ('s', Value::List(_) | Value::Map(_)) => literal(value, 0, meter)?,
            ('s', Value::Bytes(bytes)) => utf8(bytes)?.to_string(),
            ('s' | 'd', _) => value.to_string(),
            (_, Value::Bool(value)) => self.integer((*value).into()),
            (_, Value::Int(value)) => self.integer((*value).into()),
            (_, Value::Uint(value)) => self.integer((*value).into()),
            (_, Value::Double(value)) => self.double(*value),
            (_, Value::Bytes(bytes)) => self.hexadecimal(bytes),
            ('x' | 'X', _) => self.hexadecimal(value.text()?.as_bytes()),
            _ => match value.text()? {
                "NaN" => self.double(f64::NAN),
                "Infinity" => self.double(f64::INFINITY),
                "-Infinity" => self.double(f64::NEG_INFINITY),
                _ => return Err(rejected()),
            },
        })
    }

    fn integer(self, value: i128) -> String {
        let (sign, size) = (if value < 0 { "-" } else { "" }, value.unsigned_abs());
        match self.verb {
            'b' => format!("{sign}{size:b}"),
            'o' => format!("{sign}{size:o}"),
            'x' => format!("{sign}{size:x}"),
            _ => format!("{sign}{size:X}"),
        }
    }

    fn hexadecimal(self, bytes: &[u8]) -> String {
        let text = hex::encode(bytes);
        if self.verb == 'X' {
            text.to_ascii_uppercase()
        } else {
            text
        }
    }

    fn double(self, value: f64) -> String {
        let (sign, size) = (if value < 0.0 { "-" } else { "" }, value.abs());
        match self.verb {
            _ if value.is_nan() => "NaN".to_string(),
            _ if value.is_infinite() => format!("{sign}\u{221e}"),
            'f' => {
                let mut text = format!("{size:.*}", self.precision);
                let whole = text.find('.').unwrap_or(text.len());
                for group in 1..whole.div_ceil(3) {
                    text.insert(whole - 3 * group, ',');
                }
                format!("{sign}{text}")
            }
            // cel-go passes the precision as a width, and the locale raises the exponent.
            _ => {
                let text = format!("{size:.6e}");
                let (digits, exponent) = text.split_once('e').unwrap_or_default();
                let (minus, exponent) = exponent
                    .strip_prefix('-')
                    .map_or(("", exponent), |rest| ("\u{207b}", rest));
                let raise = |digit: u8| "⁰¹²³⁴⁵⁶⁷⁸⁹".chars().nth(usize::from(digit - b'0'));
                let raised: String = format!("{exponent:0>2}")
                    .bytes()
                    .filter_map(raise)
                    .collect();
                let text = format!("{sign}{digits}\u{d7}10{minus}{raised}");
                format!("{text:>width$}", width = self.precision)
            }
        }
    }
}

/// A value inside a list or map, as CEL source.
fn literal(value: &Value<'_>, depth: usize, meter: &mut Meter) -> Result<String> {
    let failed = |problem: &str| Error::Failed(format!("error during formatting: {problem}"));
    let mut parts = Vec::new();
    let text = match value {
        _ if depth > MAX_DEPTH => return Err(failed("value is nested too deeply")),
        Value::List(list) => {
            for item in list.iter() {
                parts.push(literal(&item, depth + 1, meter)?);
            }
            format!("[{}]", parts.join(", "))
        }
        Value::Map(map) => {
            let mut entries = Vec::new();
            for (key, value) in map.iter() {
                if !matches!(
                    key,
                    Value::String(_) | Value::Bool(_) | Value::Int(_) | Value::Uint(_)
                ) {
                    return Err(failed(&format!(
                        "no formatting function for map key of type {}",
                        key.head()
                    )));
                }
                entries.push([
                    literal(&key, depth, meter)?,
                    literal(&value, depth + 1, meter)?,
                ]);
            }
            entries.sort();
            parts.extend(entries.iter().map(|entry| entry.join(":")));
            format!("{{{}}}", parts.join(", "))
        }
        Value::String(text) => go::quote(text),
        Value::Bytes(bytes) => format!("b{}", go::quote(utf8(bytes)?)),
        Value::Double(number) if number.is_finite() => format!("{number:.6}"),
        Value::Double(_) => format!("\"{value}\""),
        Value::Timestamp(_) => format!("timestamp(\"{value}\")"),
        Value::Duration(_) => format!("duration(\"{value}\")"),
        Value::Null | Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Type(_) => {
            value.to_string()
        }
        _ => {
            return Err(failed(&format!(
                "no formatting function for {}",
                value.head()
            )));
        }
    };
    meter.allocate(64 + text.len()).map(|()| text)
}

fn format<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let list = args[1].list()?;
    let (mut values, mut out) = (list.iter(), String::new());
    for piece in pieces(args[0].text()?, list.len(meter)) {
        match piece.map_err(Error::Failed)? {
            Piece::Text(text) => out.push_str(text),
            Piece::Clause(clause) => {
                let text = clause.apply(&values.next().unwrap_or(Value::Null).valid()?, meter)?;
                meter.allocate(256 + text.len())?;
                out.push_str(&text);
            }
        }
    }
    Ok(out.into())
}
