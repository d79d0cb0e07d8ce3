//! Reads a text setting as it was typed: YAML alone makes the number 1.1 of `zone: 1.10`.

use api::codec::yaml::Scalars;
use serde_yaml_ng::{Mapping, Value};

use super::Declared;
use crate::yaml;

/// Replaces the numbers in the text settings that were parsed from `file` with their spelling. They stay numbers if
/// the file is not in UTF-8, or has a `%YAML` directive or a tagged number.
pub(super) fn restore<S: Declared>(settings: &mut Mapping, file: &[u8]) {
    let Some(spelled) = with_numbers_as_strings(file) else {
        return;
    };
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

/// The parser keeps no spellings, so this tags every word that begins like a number. That garbles strings with such
/// words: use the result only where the file has a number.
fn with_numbers_as_strings(file: &[u8]) -> Option<Value> {
    let mut tagged = String::new();
    let ends_word = |c: char| c.is_ascii_whitespace() || "[,:".contains(c);
    for word in str::from_utf8(file).ok()?.split_inclusive(ends_word) {
        let digits = word.trim_start_matches(['+', '-', '.']);
        if digits.starts_with(|c: char| c.is_ascii_digit()) {
            tagged.push_str("!!str ");
        }
        tagged.push_str(word);
    }
    yaml::value(tagged.as_bytes(), Scalars::Core).ok()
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
