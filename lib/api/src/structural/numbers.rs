//! Validation of numbers: range of the format, `multipleOf`, `minimum` and `maximum`.

use std::cmp::Ordering;

use super::formats::Format;
use super::{Bound, Schema, ValueType};
use crate::doc::Node;

/// The largest integer that JavaScript holds exactly.
const MAX_JSON_INTEGER: f64 = 9_007_199_254_740_991.0;

/// A number's violation of its schema.
pub(super) enum Violation {
    /// An error of the value, with the text that follows "in body".
    Value(String),
    /// An error without a field: its text precedes the path.
    Range(String),
    /// `multipleOf` is this number, which is not positive.
    Factor(String),
}

/// The violations of a value that is a number.
pub(super) fn violations(schema: &Schema, node: Node<'_>) -> Vec<Violation> {
    let (float, constraints) = (node.as_f64().unwrap_or_default(), schema.constraints());
    let mut found = Vec::new();
    let is_exact = node.as_i64().is_some() && schema.known_format != Some(Format::Int32);
    if !is_exact {
        found.extend(range_error(schema, float, "Checked"));
    }
    // Integers are compared as integers, unless the limit does not fit the type.
    let as_integers = |limit: f64, name: &str, found: &mut Vec<Violation>| {
        let error = range_error(schema, limit, name);
        #[expect(clippy::cast_possible_truncation, reason = "as Go converts")]
        let both = node.as_i64().map(|value| (value, limit as i64));
        let both = both.filter(|_| error.is_none() && limit.fract() == 0.0);
        found.extend(error);
        both
    };
    if let Some(factor) = constraints.multiple_of {
        let (is_multiple, text) = match as_integers(factor, "MultipleOf", &mut found) {
            Some((value, factor)) => (value.checked_rem(factor) == Some(0), factor.to_string()),
            None if factor < 1.0 => (is_integer(1.0 / factor * float), go_float(factor)),
            None => (is_integer(float / factor), go_float(factor)),
        };
        if factor <= 0.0 {
            found.push(Violation::Factor(text));
        } else if !is_multiple {
            found.push(Violation::Value(format!("should be a multiple of {text}")));
        }
    }
    for (bound, name, beyond, word) in [
        (
            constraints.minimum,
            "Minimum boundary",
            Ordering::Less,
            "greater",
        ),
        (
            constraints.maximum,
            "Maximum boundary",
            Ordering::Greater,
            "less",
        ),
    ] {
        let Some(Bound {
            value,
            is_exclusive,
        }) = bound
        else {
            continue;
        };
        let integers = as_integers(value, name, &mut found);
        let order = integers.map_or(float.partial_cmp(&value), |(a, b)| Some(a.cmp(&b)));
        if order == Some(beyond) || is_exclusive && order == Some(Ordering::Equal) {
            let limit = integers.map_or_else(|| go_float(value), |(_, limit)| limit.to_string());
            let or_equal = if is_exclusive { "" } else { " or equal to" };
            let text = format!("should be {word} than{or_equal} {limit}");
            found.push(Violation::Value(text));
        }
    }
    found
}

fn range_error(schema: &Schema, value: f64, name: &str) -> Option<Violation> {
    let is_within = |bits: i32| {
        let limit = 2_f64.powi(bits - 1);
        value.fract() == 0.0 && (-limit..limit).contains(&value)
    };
    let of = schema.value_type.filter(|_| !schema.int_or_string)?;
    let fits = match (of, schema.known_format) {
        (ValueType::Integer, Some(Format::Int32)) => is_within(32),
        (ValueType::Integer, _) => is_within(64),
        (ValueType::Number, Some(Format::Float)) => value.abs() <= f64::from(f32::MAX),
        _ => true,
    };
    let format = || match schema.known_format {
        Some(_) => format!("with format {}", schema.format),
        None => "(default format)".to_string(),
    };
    let text = || format!("{name} value must be of type {} {} in", of.name(), format());
    (!fits).then(|| Violation::Range(text()))
}

/// Whether a float is an integer, within rounding errors.
pub(super) fn is_integer(value: f64) -> bool {
    let rounded = value.round();
    value.abs() <= MAX_JSON_INTEGER && (value - rounded).abs() <= 1e-9 * rounded.abs()
}

/// A float as Go's `%v` writes it.
pub(super) fn go_float(value: f64) -> String {
    let scientific = format!("{value:e}");
    let parts = scientific.split_once('e');
    let parts = parts.and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?)));
    match parts {
        Some((digits, exponent)) if !(-4..6).contains(&exponent) => {
            format!("{digits}e{exponent:+03}")
        }
        _ => value.to_string(),
    }
}
