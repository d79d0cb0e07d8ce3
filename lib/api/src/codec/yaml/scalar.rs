//! What a scalar is, by the rules of YAML 1.1 as Go's yaml.v2 has them.

use std::borrow::Cow;

use super::Scalars;
use crate::values::base64;

/// A scalar's value.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Resolved<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Unsigned(u64),
    Float(f64),
    Str(Cow<'a, str>),
}

/// The value of a scalar with its style and tag.
pub(super) fn value<'a>(
    text: &'a str,
    is_plain: bool,
    tag: Option<&str>,
    scalars: Scalars,
) -> Result<Resolved<'a>, String> {
    let is_resolved = || match scalars {
        Scalars::Kubernetes => true,
        Scalars::Core => !is_core_string(text),
        Scalars::Text => resolve(text) == Resolved::Null,
    };
    if tag.is_none() && is_plain && is_resolved() {
        return Ok(resolve(text));
    }
    let Some(name) = tag.and_then(|tag| tag.strip_prefix("tag:yaml.org,2002:")) else {
        return Ok(Resolved::Str(text.into()));
    };
    let resolved = match name {
        "int" | "bool" | "null" | "float" => resolve(text),
        "binary" => {
            let bytes =
                base64::decode(text).map_err(|_| "!!binary value contains invalid base64 data")?;
            return Ok(Resolved::Str(
                String::from_utf8_lossy(&bytes).into_owned().into(),
            ));
        }
        _ => return Ok(Resolved::Str(text.into())),
    };
    match (name, resolved) {
        ("int", value @ (Resolved::Int(_) | Resolved::Unsigned(_)))
        | ("bool", value @ Resolved::Bool(_))
        | ("null", value @ Resolved::Null)
        | ("float", value @ Resolved::Float(_)) => Ok(value),
        #[expect(clippy::cast_precision_loss, reason = "as Go converts")]
        ("float", Resolved::Int(value)) => Ok(Resolved::Float(value as f64)),
        (name, _) => Err(format!("cannot decode {text:?} as a !!{name}")),
    }
}

/// Whether a plain scalar is a boolean or number in YAML 1.1 only.
fn is_core_string(text: &str) -> bool {
    let words = ["y", "n", "yes", "no", "on", "off"];
    let unsigned = text.trim_start_matches(['+', '-']);
    let after_zero = unsigned.strip_prefix('0').filter(|rest| !rest.is_empty());
    words.iter().any(|word| text.eq_ignore_ascii_case(word))
        || text.contains('_')
        || after_zero.is_some_and(|rest| {
            rest.starts_with(['X', 'O', 'B']) || rest.bytes().all(|byte| byte.is_ascii_digit())
        })
}

/// What a plain scalar means.
pub(crate) fn resolve(text: &str) -> Resolved<'_> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Resolved::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            return Resolved::Bool(true);
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            return Resolved::Bool(false);
        }
        ".nan" | ".NaN" | ".NAN" => return Resolved::Float(f64::NAN),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => {
            return Resolved::Float(f64::INFINITY);
        }
        "-.inf" | "-.Inf" | "-.INF" => return Resolved::Float(f64::NEG_INFINITY),
        _ => {}
    }
    if !text.starts_with(|first: char| first.is_ascii_digit() || matches!(first, '+' | '-' | '.')) {
        return Resolved::Str(text.into());
    }
    // After a leading dot, an underscore must stand between two digits.
    let is_digit = |c: char| c.is_ascii_digit();
    let is_separator =
        |at: usize| text[..at].ends_with(is_digit) && text[at + 1..].starts_with(is_digit);
    if text.starts_with('.') && !text.match_indices('_').all(|(at, _)| is_separator(at)) {
        return Resolved::Str(text.into());
    }
    let plain = text.replace('_', "");
    if let Some(number) = integer(&plain) {
        return number;
    }
    match float(&plain) {
        Some(value) => Resolved::Float(value),
        None => Resolved::Str(text.into()),
    }
}

/// An integer in the notation of Go's literals.
fn integer(text: &str) -> Option<Resolved<'static>> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let lower = unsigned.get(..2).map(str::to_ascii_lowercase);
    let (radix, digits) = match lower.as_deref() {
        Some("0x") => (16, &unsigned[2..]),
        Some("0b") => (2, &unsigned[2..]),
        Some("0o") => (8, &unsigned[2..]),
        Some(two) if two.starts_with('0') => (8, &unsigned[1..]),
        _ => (10, unsigned),
    };
    // The parser below would take another sign.
    if !digits.starts_with(|first: char| first.is_ascii_alphanumeric()) {
        return None;
    }
    if text.starts_with('-') {
        return i64::from_str_radix(&format!("-{digits}"), radix)
            .ok()
            .map(Resolved::Int);
    }
    if let Ok(value) = i64::from_str_radix(digits, radix) {
        return Some(Resolved::Int(value));
    }
    // Go takes no sign here.
    let value = u64::from_str_radix(digits, radix)
        .ok()
        .filter(|_| !text.starts_with('+'));
    value.map(Resolved::Unsigned)
}

/// `1.5`, `.5`, `1.`, `1e3`; not what else Rust would parse (`inf`).
fn float(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (number, exponent) = match unsigned.find(['e', 'E']) {
        Some(at) => (&unsigned[..at], Some(&unsigned[at + 1..])),
        None => (unsigned, None),
    };
    let all_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let has_digits = !whole.is_empty() || (number.contains('.') && !fraction.is_empty());
    let good_exponent = exponent.is_none_or(|exponent| {
        let digits = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
        !digits.is_empty() && all_digits(digits)
    });
    let is_float = has_digits && all_digits(whole) && all_digits(fraction) && good_exponent;
    let value = is_float.then(|| text.parse::<f64>().ok()).flatten();
    // Out of range, like the commit hash `12e4567`, it stays a string.
    value.filter(|value| value.is_finite())
}
