//! Conversions between JSON and typed objects that share one parser per type.
//!
//! serde compiles a type's parser again for each kind of input. Everything here goes through `&str`,
//! which is also what `kube::Api` parses. At any optimization level, a crate links to this crate's
//! instance of an `#[inline(never)]` function instead of compiling its own.

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Error, Result, Value};

#[inline(never)]
pub(crate) fn from_str<T: DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json)
}

/// As `serde_json::from_slice`, without compiling another parser for `T`.
///
/// # Errors
///
/// If the bytes are not UTF-8, or not the JSON of a `T`.
pub fn from_slice<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    from_str(str::from_utf8(json).map_err(Error::custom)?)
}

/// As `serde_json::from_value`, without compiling another parser for `T`.
///
/// # Errors
///
/// If the value is not a `T`.
pub fn from_value<T: DeserializeOwned>(value: Value) -> Result<T> {
    from_str(&value.to_string()).map_err(without_position)
}

/// As `serde_json::to_value`, with the precompiled serializers of Pod and Node.
///
/// # Errors
///
/// If the object has no JSON form.
#[inline(never)]
pub fn to_value<T: Serialize>(object: &T) -> Result<Value> {
    serde_json::to_value(object)
}

/// Removes the line and column, for errors in text that only existed in memory.
pub(crate) fn without_position(error: Error) -> Error {
    let position = format!(" at line {} column {}", error.line(), error.column());
    let text = error.to_string();
    text.strip_suffix(&position).map_or(error, Error::custom)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn errors_in_values_have_no_position() {
        let error = from_value::<Vec<u8>>(json!([1, "x"])).unwrap_err();
        assert_eq!(
            error.to_string(),
            r#"invalid type: string "x", expected u8"#
        );
    }
}
