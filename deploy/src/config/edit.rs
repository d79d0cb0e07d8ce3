//! Changes single settings in the text of a file, and keeps the operator's comments and order.

use api::codec::yaml::Scalars;
use serde_json::Value;

use super::{NodeConfig, ServerConfig, spelling};
use crate::yaml::{self, Mapping};

/// The text with these settings; a null value removes one. A file that does not have one setting per line, such as
/// JSON, keeps its values and whole-line comments, and loses its layout.
///
/// # Errors
/// If the text is not a YAML mapping.
pub fn edit(text: &str, changes: &Mapping) -> Result<String, String> {
    let (mut wanted, mut edited) = (parse(text)?, text.to_string());
    for (key, value) in changes {
        let before = match value {
            Value::Null => wanted.remove(key),
            _ => wanted.insert(key.clone(), value.clone()),
        };
        if before.unwrap_or_default() != *value {
            edited = replace(&edited, key, &line(key, value));
        }
    }
    if parse(&edited).is_ok_and(|found| found == wanted) {
        return Ok(edited);
    }
    let comments = text.split(['\r', '\n']).filter(|line| is_comment(line));
    let comments = comments.map(|line| format!("{line}\n"));
    let settings = wanted.iter().map(|(key, value)| line(key, value));
    Ok(comments.chain(settings).collect())
}

fn parse(text: &str) -> Result<Mapping, String> {
    match yaml::value(text.as_bytes(), Scalars::Core)? {
        Value::Null => Ok(Mapping::new()),
        Value::Object(mut settings) => {
            let spelled = spelling::parse(text.as_bytes());
            spelling::restore::<ServerConfig>(&mut settings, &spelled);
            spelling::restore::<NodeConfig>(&mut settings, &spelled);
            Ok(settings)
        }
        _ => Err("it holds a single value".into()),
    }
}

/// The value is JSON, which is YAML on one line whatever the text.
fn line(key: &str, value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        value => format!("{key}: {value}\n"),
    }
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with('#')
}

/// Puts `new` in place of a top-level key and its continuation lines, or at the end.
fn replace(text: &str, key: &str, new: &str) -> String {
    let (mut result, mut new, mut is_inside) = (String::new(), Some(new), false);
    for line in text.split_inclusive('\n') {
        let is_content = !is_comment(line) && !line.trim().is_empty();
        if is_content && !line.starts_with([' ', '-']) {
            let name = line.split(':').next().unwrap_or_default();
            is_inside = name.trim_matches([' ', '"', '\'']) == key;
        }
        match is_inside && is_content {
            true => result.extend(new.take()),
            false => result.push_str(line),
        }
    }
    if !result.is_empty() && !result.ends_with('\n') {
        result.push('\n');
    }
    result.extend(new);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edited(text: &str, changes: &str) -> String {
        edit(text, &parse(changes).unwrap()).unwrap()
    }

    #[test]
    fn only_the_changed_settings_are_rewritten() {
        let text = "# mine\na: 1 # why\nb:\n- x\n- y\n\n# last\nc: old";
        assert_eq!(edited(text, "{a: 1, gone: null}"), text);
        assert_eq!(
            edited(text, r#"{b: [z], c: null, d: "no\ne: 1"}"#),
            "# mine\na: 1 # why\nb: [\"z\"]\n\n# last\nd: \"no\\ne: 1\"\n"
        );
    }

    #[test]
    fn other_layouts_keep_their_values() {
        for text in [
            "# c\n{a: 1, b: 2}",
            "# c\ra: 1\rb: 2\r",
            "# c\n  a: 1\n  b: 2\n",
        ] {
            assert_eq!(edited(text, "b: 3"), "# c\na: 1\nb: 3\n");
        }
        assert_eq!(edited("b: &x 1\na: *x\n", "b: 3"), "a: 1\nb: 3\n");
        assert_eq!(edited("{zone: 1.10}", "a: 1"), "a: 1\nzone: \"1.10\"\n");
        edit("text", &Mapping::new()).unwrap_err();
    }
}
