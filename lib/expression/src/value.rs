//! Values. Those that come from a document borrow it; all others are shared, so a clone is cheap.

mod document;
mod equal;
mod export;
mod key;
mod list;
mod map;
mod text;

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use api::doc::Node;

pub(crate) use equal::equal;
pub(crate) use key::Key;
pub(crate) use list::List;
pub(crate) use map::{Entries, Map};
pub(crate) use text::Text;

use crate::error::{Error, Result};
use crate::library::{Opaque, Timestamp, double_text};
use crate::meter::Meter;

/// The deepest nesting of values that an expression builds, which are dropped recursively.
const MAX_DEPTH: usize = 128;

/// A value of CEL.
#[derive(Clone)]
pub enum Value<'a> {
    /// `null`
    Null,
    /// `bool`
    Bool(bool),
    /// `int`
    Int(i64),
    /// `uint`
    Uint(u64),
    /// `double`
    Double(f64),
    /// `string`
    String(Text<'a>),
    /// `bytes`
    Bytes(Arc<[u8]>),
    /// A duration in nanoseconds.
    Duration(i64),
    /// A timestamp.
    Timestamp(Timestamp),
    /// A type, by its name.
    Type(Text<'a>),
    /// A list.
    List(List<'a>),
    /// A map, or an object of a document.
    Map(Map<'a>),
    /// An optional.
    Optional(Option<Arc<Value<'a>>>),
    /// `Object{}` or `JSONPatch{}`: the type's name and the fields.
    Struct(Arc<(Arc<str>, Map<'a>)>),
    /// A value of a library's type.
    Opaque(Arc<Opaque>),
    /// Preserved data without a schema, which can only be compared.
    Unknown(Node<'a>),
    /// A policy's `variables`, which the scope evaluates.
    Variables,
    /// Data that contradicts its schema; using it is this error.
    Invalid(Arc<str>),
}

impl<'a> Value<'a> {
    /// `optional.of(value)` or `optional.none()`.
    pub fn optional(value: Option<Self>) -> Self {
        Self::Optional(value.map(Arc::new))
    }

    /// The value of a `bool`.
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(value) => Some(*value),
            _ => None,
        }
    }

    /// The text of a `string`.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// The items of a list.
    pub fn items(&self) -> Option<impl Iterator<Item = Self> + use<'a>> {
        self.list().ok().map(List::iter)
    }

    /// Whether it is `null`.
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// The name of its type, such as `list` or `Object.spec`.
    pub fn type_name(&self) -> String {
        self.head().to_string()
    }

    pub(crate) fn head(&self) -> &str {
        match self {
            Self::Null => "null_type",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Uint(_) => "uint",
            Self::Double(_) => "double",
            Self::String(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Duration(_) => "google.protobuf.Duration",
            Self::Timestamp(_) => "google.protobuf.Timestamp",
            Self::Type(_) => "type",
            Self::List(_) => "list",
            Self::Map(_) => "map",
            Self::Optional(_) => "optional_type",
            Self::Struct(parts) => &parts.0,
            Self::Opaque(opaque) => opaque.type_name(),
            Self::Unknown(_) => "unknown",
            Self::Variables => "kubernetes.variables",
            Self::Invalid(_) => "error",
        }
    }

    /// Turns [`Self::Invalid`] into its error.
    pub(crate) fn valid(self) -> Result<Self> {
        match self {
            Self::Invalid(message) => Err(Error::new(message)),
            value => Ok(value),
        }
    }

    pub(crate) fn text(&self) -> Result<&str> {
        self.as_str().ok_or_else(Error::no_overload)
    }

    pub(crate) fn int(&self) -> Result<i64> {
        match self {
            Self::Int(value) => Ok(*value),
            _ => Err(Error::no_overload()),
        }
    }

    pub(crate) fn list(&self) -> Result<&List<'a>> {
        match self {
            Self::List(list) => Ok(list),
            _ => Err(Error::no_overload()),
        }
    }

    pub(crate) fn opaque(&self) -> Option<&Opaque> {
        match self {
            Self::Opaque(opaque) => Some(opaque),
            _ => None,
        }
    }

    /// The length of a string or of bytes, which working with it takes time for.
    pub(crate) fn byte_len(&self) -> usize {
        match self {
            Self::String(text) | Self::Type(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::Opaque(opaque) => opaque.byte_len(),
            _ => 0,
        }
    }

    /// The bytes that no other value shares, such as those just decoded from base64.
    pub(crate) fn owned_len(&self) -> usize {
        match self {
            Self::Bytes(bytes) if Arc::strong_count(bytes) == 1 => bytes.len(),
            Self::Opaque(opaque) if Arc::strong_count(opaque) == 1 => opaque.byte_len(),
            Self::String(Text::Shared(text)) | Self::Invalid(text)
                if Arc::strong_count(text) == 1 =>
            {
                text.len()
            }
            _ => 0,
        }
    }

    /// The result of `size()`.
    pub(crate) fn size(&self, meter: &mut Meter) -> Option<usize> {
        match self {
            Self::String(text) => Some(text.chars().count()),
            Self::Bytes(bytes) => Some(bytes.len()),
            Self::List(list) => Some(list.len(meter)),
            Self::Map(map) => Some(map.len(meter)),
            _ => None,
        }
    }

    /// The depth of a container that holds this value.
    pub(crate) fn nested_depth(&self) -> Result<usize> {
        let depth = match self {
            Self::List(list) => list.depth(),
            Self::Map(map) => map.depth(),
            Self::Struct(parts) => parts.1.depth(),
            Self::Optional(Some(inner)) => inner.nested_depth()?,
            _ => 0,
        };
        match depth < MAX_DEPTH {
            true => Ok(depth + 1),
            false => Err(Error::new("value is nested too deeply")),
        }
    }

    /// The order of two values; numbers of different types are comparable.
    pub(crate) fn compare(&self, other: &Self) -> Result<Ordering> {
        let double = |value: &Self| match value {
            Self::Int(value) => Some(*value as f64),
            Self::Uint(value) => Some(*value as f64),
            Self::Double(value) => Some(*value),
            _ => None,
        };
        Ok(match (self, other) {
            (Self::Bool(left), Self::Bool(right)) => left.cmp(right),
            (Self::Int(left), Self::Int(right)) => left.cmp(right),
            (Self::Uint(left), Self::Uint(right)) => left.cmp(right),
            (Self::Int(left), Self::Uint(right)) => i128::from(*left).cmp(&(*right).into()),
            (Self::Uint(left), Self::Int(right)) => i128::from(*left).cmp(&(*right).into()),
            (Self::String(left), Self::String(right)) => left.cmp(right),
            (Self::Bytes(left), Self::Bytes(right)) => left.cmp(right),
            (Self::Duration(left), Self::Duration(right)) => left.cmp(right),
            (Self::Timestamp(left), Self::Timestamp(right)) => left.nanos.cmp(&right.nanos),
            _ => {
                let (left, right) = double(self)
                    .zip(double(other))
                    .ok_or_else(Error::no_overload)?;
                let order = left.partial_cmp(&right);
                order.ok_or_else(|| Error::new("NaN values cannot be ordered"))?
            }
        })
    }

    pub(crate) fn is_ordered(&self) -> bool {
        use Value::{Bool, Bytes, Double, Duration, Int, String, Timestamp, Uint};
        matches!(
            self,
            Bool(_)
                | Int(_)
                | Uint(_)
                | Double(_)
                | String(_)
                | Bytes(_)
                | Duration(_)
                | Timestamp(_)
        )
    }
}

impl From<bool> for Value<'_> {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i64> for Value<'_> {
    fn from(value: i64) -> Self {
        Self::Int(value)
    }
}

impl From<usize> for Value<'_> {
    fn from(count: usize) -> Self {
        Self::Int(i64::try_from(count).unwrap_or(i64::MAX))
    }
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(text: &'a str) -> Self {
        Self::String(Text::Borrowed(text))
    }
}

impl From<String> for Value<'_> {
    fn from(text: String) -> Self {
        Self::String(Text::Shared(text.into()))
    }
}

impl From<Opaque> for Value<'_> {
    fn from(opaque: Opaque) -> Self {
        Self::Opaque(Arc::new(opaque))
    }
}

/// A scalar as messages show it, and of anything else the type.
impl fmt::Display for Value<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => out.write_str("null"),
            Self::Bool(value) => value.fmt(out),
            Self::Int(value) => value.fmt(out),
            Self::Uint(value) => value.fmt(out),
            Self::Double(value) => out.write_str(&double_text(*value)),
            Self::String(text) | Self::Type(text) => out.write_str(text),
            Self::Duration(nanos) => write!(out, "{}s", *nanos as f64 / 1e9),
            Self::Timestamp(timestamp) => timestamp.fmt(out),
            _ => out.write_str(self.head()),
        }
    }
}

impl fmt::Debug for Value<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}({self})", self.head())
    }
}
