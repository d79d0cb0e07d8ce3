//! Paths into a schema, as in a rule's `fieldPath` and in selectable fields: `.a.b` or `.a['b.c']`.

use api::structural::{FieldPath, Schema};

const DELIMITERS: [char; 3] = ['.', '[', ']'];

/// The keys of a path. Without `brackets`, only dots are allowed.
pub(in crate::kinds) fn keys(mut path: &str, brackets: bool) -> Result<Vec<String>, String> {
    let mut keys = Vec::new();
    while !path.is_empty() {
        keys.push(match token(&mut path) {
            "[" if !brackets => return Err("array notation is not allowed".into()),
            "." | "[" if path.is_empty() => return Err("unexpected end of JSON path".into()),
            "." => token(&mut path).to_string(),
            "[" => quoted(&mut path).ok_or("expected single quoted string")?,
            other => return Err(format!("expected [ or . but got: {other}")),
        });
    }
    Ok(keys)
}

/// A path as field errors write it; none if the schema has no such field.
pub(super) fn resolve(mut schema: &Schema, path: &str) -> Option<FieldPath> {
    let mut resolved = FieldPath::default();
    for key in keys(path, true).ok()? {
        match schema.property(&key) {
            Some(_) => resolved.push_field(&key),
            None => resolved.push_key(&key),
        }
        schema = schema.field(&key)?;
    }
    Some(resolved)
}

/// Takes a delimiter, or the text before the next one.
fn token<'p>(path: &mut &'p str) -> &'p str {
    let end = path.find(DELIMITERS).map_or(path.len(), |at| at.max(1));
    let (token, rest) = path.split_at(end);
    *path = rest;
    token
}

/// Takes `'key']`.
fn quoted(path: &mut &str) -> Option<String> {
    let (mut letters, mut key) = (path.strip_prefix('\'')?.chars(), String::new());
    loop {
        key.push(match letters.next()? {
            '\'' => break,
            '\\' => {
                let escape = "abfnrtv'\\".find(letters.next()?)?;
                char::from(b"\x07\x08\x0c\n\r\t\x0b'\\"[escape])
            }
            letter => letter,
        });
    }
    *path = letters.as_str().strip_prefix(']')?;
    Some(key)
}
