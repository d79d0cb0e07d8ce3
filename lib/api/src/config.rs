//! Strict decoding of configuration files into serde types, by the rules of upstream's decoder: unknown fields,
//! duplicate fields and wrong types are errors that name the field, and `null` is the zero value.
//!
//! Declare types with `#[serde(default, rename_all = "camelCase")]`, and enumerations as strings that the caller
//! validates. `apiVersion` and `kind` need no fields.

mod deserializer;

use std::cell::RefCell;
use std::fmt;

use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error as _};

use crate::codec::yaml::{self, Scalars};
use crate::doc::Node;
use crate::field::{FieldError, aggregate};
use crate::values::{base64, duration};

/// Why a configuration is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigError {
    /// The path of the field, if the error is about one.
    field: Option<String>,
    message: String,
}

impl ConfigError {
    pub(crate) fn new(message: impl fmt::Display) -> Self {
        Self {
            field: None,
            message: message.to_string(),
        }
    }
}

impl std::error::Error for ConfigError {}

impl fmt::Display for ConfigError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.field.as_deref() {
            None | Some("") => out.write_str(&self.message),
            Some(field) => write!(out, "{field}: {}", self.message),
        }
    }
}

/// Decodes a file in YAML or JSON that has this kind and one of these versions.
///
/// # Errors
///
/// If it is malformed, is of another kind or version, or does not match `T`.
pub fn decode<T: DeserializeOwned>(
    input: &[u8],
    kind: &str,
    api_versions: &[&str],
) -> Result<T, ConfigError> {
    let doc = yaml::parse_file(input, Scalars::Kubernetes).map_err(ConfigError::new)?;
    let root = doc.root();
    let (found_kind, found_version) = (root.text(&["kind"]), root.text(&["apiVersion"]));
    if found_kind != kind || !api_versions.contains(&found_version) {
        return Err(ConfigError::new(format!(
            "no kind {found_kind:?} is registered for version {found_version:?}: expected kind {kind} of {}",
            api_versions.join(" or ")
        )));
    }
    from_node(root)
}

/// Decodes a value strictly, whatever its kind and version.
///
/// # Errors
///
/// If it has unknown fields or values of the wrong type.
pub fn from_node<T: DeserializeOwned>(node: Node<'_>) -> Result<T, ConfigError> {
    let (value, unknown) = with_unknown_fields(node)?;
    if unknown.is_empty() {
        return Ok(value);
    }
    let unknown = Vec::from_iter(unknown.iter().map(|path| format!("unknown field {path:?}")));
    let message = format!("strict decoding error: {}", unknown.join(", "));
    Err(ConfigError::new(message))
}

/// Decodes a value, and returns the paths of its unknown fields instead of rejecting them.
///
/// # Errors
///
/// If it has values of the wrong type.
pub fn with_unknown_fields<T: DeserializeOwned>(
    node: Node<'_>,
) -> Result<(T, Vec<String>), ConfigError> {
    let unknown = RefCell::default();
    let value = T::deserialize(deserializer::Value::root(node, &unknown))?;
    Ok((value, unknown.into_inner()))
}

/// The result of a validation.
///
/// # Errors
///
/// All of the errors in one, if there are any.
pub fn validated(errors: &[FieldError]) -> Result<(), ConfigError> {
    match errors {
        [] => Ok(()),
        errors => Err(ConfigError::new(aggregate(errors))),
    }
}

/// A duration in Go's notation (`1m30s`), in nanoseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Duration(pub i64);

impl Duration {
    /// The duration, or zero if it is negative.
    pub fn to_std(self) -> std::time::Duration {
        std::time::Duration::from_nanos(self.0.try_into().unwrap_or(0))
    }
}

impl<'de> Deserialize<'de> for Duration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let nanos = duration::parse(&String::deserialize(deserializer)?);
        nanos.map(Self).map_err(D::Error::custom)
    }
}

/// Bytes in base64, which may have line breaks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Base64(pub Vec<u8>);

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = base64::decode(&String::deserialize(deserializer)?);
        bytes.map(Self).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Rule {
        users: Vec<String>,
        is_on: Option<bool>,
        weight: i32,
        timeout: Duration,
        key: Base64,
        extra: BTreeMap<String, Vec<String>>,
        rules: Vec<Rule>,
    }

    fn rule(fields: &str) -> Result<Rule, String> {
        let text = format!("kind: Rule\napiVersion: v1\n{fields}");
        decode(text.as_bytes(), "Rule", &["v1"]).map_err(|error| error.to_string())
    }

    #[test]
    fn values_are_decoded_and_null_is_zero() {
        let fields = "users: [a, ~]\nisOn: yes\nweight:\ntimeout: 1us\nkey: |\n  aG\n  k=\nextra: {a: }\nrules: [~]\n---\n";
        let want = Rule {
            users: vec!["a".into(), String::new()],
            is_on: Some(true),
            weight: 0,
            timeout: Duration(1000),
            key: Base64(b"hi".to_vec()),
            extra: [("a".into(), Vec::new())].into(),
            rules: vec![Rule::default()],
        };
        assert_eq!(rule(fields), Ok(want));
    }

    #[test]
    fn errors_name_the_field() {
        for (fields, want) in [
            (
                "rules: [{}, {users: a}]",
                "rules[1].users: expected a list, found a string",
            ),
            (
                "users: [no]",
                "users[0]: expected a string, found a boolean",
            ),
            ("isOn: 'true'", "isOn: expected a boolean, found a string"),
            (
                "rules: {users: []}",
                "rules: expected a list, found an object",
            ),
            ("rules: [[]]", "rules[0]: expected an object, found a list"),
            ("extra: {a: 1}", "extra.a: expected a list, found a number"),
            (
                "weight: 3000000000",
                "weight: invalid value: integer `3000000000`, expected i32",
            ),
            (
                "timeout: '3'",
                "timeout: time: missing unit in duration \"3\"",
            ),
            (
                "Users: []\nrules: [{kind: ~}]",
                "strict decoding error: unknown field \"Users\", unknown field \"rules[0].kind\"",
            ),
            (
                "weight: 1\nweight: 2",
                "yaml: line 4: key \"weight\" already set in map",
            ),
        ] {
            assert_eq!(rule(fields).unwrap_err(), want);
        }
        let other = decode::<Rule>(b"{kind: Rule, apiVersion: v2}", "Rule", &["v1"]);
        assert!(
            other
                .unwrap_err()
                .to_string()
                .starts_with("no kind \"Rule\"")
        );
    }
}
