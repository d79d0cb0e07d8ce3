//! Concatenated JSON objects, as `jq` prints them and kubectl reads them.

use crate::codec::json;
use crate::doc::Doc;

/// The objects, if the whole text consists of JSON objects. The last of duplicate keys counts.
pub(super) fn parse(text: &str) -> Option<Vec<Doc>> {
    let mut docs = Vec::new();
    let mut rest = text.as_bytes().trim_ascii_start();
    while !rest.is_empty() {
        let (object, after) = rest.split_at(object_length(rest)?);
        let mut doc = json::parse(object.to_vec()).ok()?;
        doc.drop_duplicates();
        docs.push(doc);
        rest = after.trim_ascii_start();
    }
    Some(docs)
}

/// The length of the object that the text starts with, going by its braces.
fn object_length(text: &[u8]) -> Option<usize> {
    let inside = text.strip_prefix(b"{")?;
    let (mut depth, mut in_string) = (1_usize, false);
    let mut bytes = inside.iter();
    while depth > 0 {
        match bytes.next()? {
            b'\\' => _ = bytes.next(),
            b'"' => in_string = !in_string,
            b'{' if !in_string => depth += 1,
            b'}' if !in_string => depth -= 1,
            _ => {}
        }
    }
    Some(text.len() - bytes.len())
}
