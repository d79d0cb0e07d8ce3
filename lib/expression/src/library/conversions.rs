//! Conversions between types.

use api::values::duration;

use super::operators::{overflow, unsigned_overflow};
use super::{Catalog, Run, Timestamp};
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::value::{Text, Value};

const TWO_TO_63: f64 = 9_223_372_036_854_775_808.0;

pub(super) fn declare(c: &mut Catalog) {
    c.shared("dyn", false, "A -> dyn", Cost::One, |a, _| Ok(a[0].clone()));
    c.shared("type", false, "A -> type(A)", Cost::One, |a, _| {
        Ok(Value::Type(Text::Shared(a[0].head().into())))
    });
    let conversions: [(_, _, Run); 8] = [
        ("bool", "bool string", to_bool),
        ("bytes", "bytes string", to_bytes),
        ("double", "double int string uint", to_double),
        ("duration", "duration int string", to_duration),
        ("int", "int double duration string timestamp uint", to_int),
        (
            "string",
            "string bool bytes double duration int timestamp uint",
            to_string,
        ),
        ("timestamp", "timestamp int string", to_timestamp),
        ("uint", "uint double int string", to_uint),
    ];
    for (to, sources, run) in conversions {
        for from in sources.split(' ') {
            let cost = match (from, to) {
                ("string", "bytes") => Cost::ToBytes,
                ("bytes", "string") => Cost::ToText,
                _ => Cost::One,
            };
            c.global(to, &format!("{from} -> {to}"), cost, run);
        }
    }
}

fn impossible(value: &Value<'_>, to: &str) -> Error {
    Error::Failed(format!(
        "type conversion error from '{}' to '{to}'",
        value.head()
    ))
}

/// A double as Go's `%g` writes it.
pub(crate) fn double_text(value: f64) -> String {
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_string();
    }
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
    match exponent.parse::<i32>() {
        Ok(exponent) if !(-4..6).contains(&exponent) => format!("{digits}e{exponent:+03}"),
        _ => value.to_string(),
    }
}

fn to_bool<'a>(args: &[Value<'a>], _: &mut Meter) -> Result<Value<'a>> {
    match args[0].as_str() {
        None => Ok(args[0].clone()),
        Some("1" | "t" | "T" | "true" | "True" | "TRUE") => Ok(true.into()),
        Some("0" | "f" | "F" | "false" | "False" | "FALSE") => Ok(false.into()),
        Some(_) => Err(impossible(&args[0], "bool")),
    }
}

fn to_bytes<'a>(args: &[Value<'a>], _: &mut Meter) -> Result<Value<'a>> {
    let text = args[0].as_str();
    Ok(text.map_or_else(
        || args[0].clone(),
        |text| Value::Bytes(text.as_bytes().into()),
    ))
}

fn to_double<'a>(args: &[Value<'a>], _: &mut Meter) -> Result<Value<'a>> {
    match &args[0] {
        Value::Int(value) => Ok(Value::Double(*value as f64)),
        Value::Uint(value) => Ok(Value::Double(*value as f64)),
        // Go rejects digits that overflow, and accepts `inf`.
        Value::String(text) => (text.parse::<f64>().ok())
            .filter(|value| !value.is_infinite() || text.contains(['i', 'I']))
            .map(Value::Double)
            .ok_or_else(|| impossible(&args[0], "double")),
        other => Ok(other.clone()),
    }
}

fn to_duration<'a>(args: &[Value<'a>], _: &mut Meter) -> Result<Value<'a>> {
    let nanos = match &args[0] {
        Value::Duration(nanos) => Some(*nanos),
        Value::String(text) => duration::parse(text).ok(),
        _ => None,
    };
    nanos
        .map(Value::Duration)
        .ok_or_else(|| impossible(&args[0], "google.protobuf.Duration"))
}

fn to_int<'a>(args: &[Value<'a>], _: &mut Meter) -> Result<Value<'a>> {
    let value = match &args[0] {
        Value::Int(value) | Value::Duration(value) => Ok(*value),
        Value::Uint(value) => i64::try_from(*value).map_err(|_| overflow()),
        Value::Double(value) if value.abs() < TWO_TO_63 => Ok(*value as i64),
        Value::String(text) => text.parse().map_err(|_| impossible(&args[0], "int")),
        Value::Timestamp(time) => Ok(time.seconds()),
        _ => Err(overflow()),
    };
    value.map(Value::Int)
}

fn to_uint<'a>(args: &[Value<'a>], _: &mut Meter) -> Result<Value<'a>> {
    let value = match &args[0] {
        Value::Uint(value) => Ok(*value),
        Value::Int(value) => u64::try_from(*value).map_err(|_| unsigned_overflow()),
        Value::Double(value) if (0.0..2.0 * TWO_TO_63).contains(value) => Ok(*value as u64),
        Value::String(text) => (text.parse().ok())
            .filter(|_| !text.starts_with('+'))
            .ok_or_else(|| impossible(&args[0], "uint")),
        _ => Err(unsigned_overflow()),
    };
    value.map(Value::Uint)
}

pub(super) fn utf8(bytes: &[u8]) -> Result<&str> {
    str::from_utf8(bytes)
        .map_err(|_| Error::new("invalid UTF-8 in bytes, cannot convert to string"))
}

fn to_string<'a>(args: &[Value<'a>], _: &mut Meter) -> Result<Value<'a>> {
    Ok(match &args[0] {
        Value::String(_) => args[0].clone(),
        Value::Bytes(bytes) => utf8(bytes)?.to_string().into(),
        scalar => scalar.to_string().into(),
    })
}

fn to_timestamp<'a>(args: &[Value<'a>], _: &mut Meter) -> Result<Value<'a>> {
    match &args[0] {
        Value::Int(seconds) => Timestamp::EPOCH.shifted(i128::from(*seconds) * 1_000_000_000),
        Value::String(text) => Timestamp::parse(text)
            .ok_or_else(|| impossible(&args[0], "google.protobuf.Timestamp"))?
            .shifted(0),
        other => Ok(other.clone()),
    }
}
