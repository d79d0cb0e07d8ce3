//! Scalars as keys of maps and sets.

use std::sync::Arc;

use super::{Text, Value};

/// Keys are equal where their values are: `1`, `1u` and `1.0` are one key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key<'a> {
    Null,
    Bool(bool),
    Whole(i128),
    /// The bits of any other double.
    Fraction(u64),
    String(Text<'a>),
    Bytes(Arc<[u8]>),
    Duration(i64),
    Timestamp(i128),
    Type(Text<'a>),
}

impl<'a> Key<'a> {
    pub(crate) fn of(value: &Value<'a>) -> Option<Self> {
        Some(match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(*value),
            Value::Int(value) => Self::Whole((*value).into()),
            Value::Uint(value) => Self::Whole((*value).into()),
            Value::Double(value) if value.is_nan() => return None,
            Value::Double(value) if *value as i128 as f64 == *value && value.abs() < 1e30 => {
                Self::Whole(*value as i128)
            }
            Value::Double(value) => Self::Fraction(value.to_bits()),
            Value::String(text) => Self::String(text.clone()),
            Value::Bytes(bytes) => Self::Bytes(bytes.clone()),
            Value::Duration(nanos) => Self::Duration(*nanos),
            Value::Timestamp(timestamp) => Self::Timestamp(timestamp.nanos),
            Value::Type(name) => Self::Type(name.clone()),
            _ => return None,
        })
    }
}
