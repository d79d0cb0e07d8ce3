//! Reads a text setting as it was typed: YAML alone makes the number 1.1 of `zone: 1.10`.

use api::codec::yaml::Scalars;
use serde_yaml_ng::{Mapping, Value};

use super::Declared;
use crate::yaml;

/// A file with every scalar as text; null if it cannot be parsed.
pub(super) fn parse(file: &[u8]) -> Value {
    yaml::value(file, Scalars::Text).unwrap_or(Value::Null)
}

/// Replaces the numbers in a file's text settings with their spelling, which comes from [`parse`].
pub(super) fn restore<S: Declared>(settings: &mut Mapping, spelled: &Value) {
    // A text with a unit rule is a duration or a count.
    let texts = S::table()
        .iter()
        .filter(|it| it.is_text && it.unit.is_none());
    for key in texts.map(|setting| setting.key.as_str()) {
        if let Some(value) = settings.get_mut(key) {
            replace_numbers(value, &spelled[key]);
        }
    }
}

fn replace_numbers(value: &mut Value, spelled: &Value) {
    match value {
        Value::Number(_) if spelled.is_string() => *value = spelled.clone(),
        Value::Sequence(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                replace_numbers(item, &spelled[index]);
            }
        }
        _ => {}
    }
}
