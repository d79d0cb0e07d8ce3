//! YAML to documents and back, as upstream reads and writes it: the syntax of libyaml, the scalars of YAML 1.1
//! (`yes` is a boolean, `0777` is octal), merge keys, keys sorted. Input is UTF-8 or, with a byte order mark, UTF-16.

mod build;
mod events;
mod json_stream;
mod scalar;
mod write;

use std::fmt;

use build::{Document, Documents};
use plain_text::{NotText, decode};
pub use write::{write, write_quoting};

use crate::conform::Strict;
use crate::doc::{Doc, New};

/// Why something is not YAML, or is none that JSON can say.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct YamlError {
    /// Counted from 1; 0 if it is about the whole.
    pub line: usize,
    /// What is wrong.
    pub message: String,
}

impl YamlError {
    fn at(line: usize, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { line, message }
    }
}

impl std::error::Error for YamlError {}

impl From<NotText> for YamlError {
    fn from(error: NotText) -> Self {
        Self::at(0, error.to_string())
    }
}

impl fmt::Display for YamlError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(out, "yaml: {}", self.message),
            line => write!(out, "yaml: line {line}: {}", self.message),
        }
    }
}

/// How unquoted scalars are resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scalars {
    /// By YAML 1.1, as everywhere in Kubernetes.
    Kubernetes,
    /// By the core schema of YAML 1.2: `no`, `0755` and `1_000` are strings.
    Core,
    /// As the string that was typed, except nulls and tagged scalars.
    Text,
}

/// Parses the first document, as the API server reads a request; nothing at all is `null`. Duplicate keys are
/// reported, and the last one counts.
///
/// # Errors
///
/// If it is not YAML, has keys that JSON cannot have, or is nested too deeply.
pub fn parse(input: &[u8]) -> Result<(Doc, Option<Strict>), YamlError> {
    // go-yaml's messages.
    let text = decode(input).map_err(|error| match error.encoding {
        "UTF-8" => YamlError::at(0, "invalid leading UTF-8 octet"),
        _ => YamlError::at(0, "incomplete UTF-16 character"),
    })?;
    // JSON strings may hold these unescaped, and YAML would fold them as line breaks.
    if text.contains(['\u{85}', '\u{2028}', '\u{2029}'])
        && let Some(doc) = single_json(&text)
    {
        return Ok((doc, None));
    }
    let first = Documents::new(&text, Scalars::Kubernetes)?.next();
    let document = match first.transpose() {
        Ok(Some(document)) => document,
        Ok(None) => return Ok((null(), None)),
        Err(error) => return Ok((single_json(&text).ok_or(error)?, None)),
    };
    let duplicates = document.duplicates.iter();
    let duplicates = Vec::from_iter(duplicates.map(|one| format!("line {}: {one}", one.line)));
    let strict = (!duplicates.is_empty()).then(|| {
        let lines = duplicates.join("\n  ");
        Strict::Other(format!("yaml: unmarshal errors:\n  {lines}"))
    });
    Ok((document.doc, strict))
}

/// Parses a stream of YAML documents or JSON objects, as `kubectl apply -f` does. Empty documents are left out,
/// and the last of duplicate keys counts.
///
/// # Errors
///
/// As [`parse`], for any part of the input.
pub fn parse_all(input: &[u8]) -> Result<Vec<Doc>, YamlError> {
    let mut text = decode(input)?;
    if let Some(docs) = json_stream::parse(&text) {
        return Ok(docs);
    }
    // kubectl does the same, which shows in a block scalar at the end.
    if !text.ends_with('\n') {
        text.to_mut().push('\n');
    }
    let documents = non_empty(&text, Scalars::Kubernetes)?;
    Ok(documents.into_iter().map(|one| one.doc).collect())
}

/// As [`parse_all`], for files in which a forgotten `---` must not hide a document.
///
/// # Errors
///
/// Also for a duplicate key.
pub fn parse_all_strict(input: &[u8]) -> Result<Vec<Doc>, YamlError> {
    // A stream of JSON objects is not YAML.
    let documents = non_empty(&decode(input)?, Scalars::Kubernetes).unwrap_or_default();
    let mut duplicates = documents.iter().flat_map(|one| &one.duplicates);
    match duplicates.find(|one| !one.is_merged) {
        Some(duplicate) => Err(YamlError::at(duplicate.line, duplicate.to_string())),
        None => parse_all(input),
    }
}

/// Parses a configuration file: one document, apart from empty ones; nothing at all is `null`.
///
/// # Errors
///
/// As [`parse`], and for a second document or a duplicate key. A key may override a merged one.
pub fn parse_file(input: &[u8], scalars: Scalars) -> Result<Doc, YamlError> {
    let text = decode(input)?;
    let mut documents = match non_empty(&text, scalars) {
        Ok(documents) => documents.into_iter(),
        Err(error) => return single_json(&text).ok_or(error),
    };
    let Some(first) = documents.next() else {
        return Ok(null());
    };
    if let Some(second) = documents.next() {
        let message = "the file has more than one document";
        return Err(YamlError::at(second.line, message));
    }
    match first.duplicates.iter().find(|one| !one.is_merged) {
        Some(duplicate) => Err(YamlError::at(duplicate.line, duplicate.to_string())),
        None => Ok(first.doc),
    }
}

fn non_empty(text: &str, scalars: Scalars) -> Result<Vec<Document>, YamlError> {
    let is_empty = |one: &Document| one.doc.root().is_null();
    let documents = Documents::new(text, scalars)?;
    let documents = documents.filter(|one| !one.as_ref().is_ok_and(is_empty));
    documents.collect()
}

/// Some JSON is not YAML to libyaml: escaped surrogate pairs, unescaped DEL, keys over 1024 bytes.
fn single_json(text: &str) -> Option<Doc> {
    let [doc] = json_stream::parse(text)?.try_into().ok()?;
    Some(doc)
}

fn null() -> Doc {
    let mut doc = Doc::new();
    let root = doc.make(New::Null);
    doc.set_root(root);
    doc
}

#[cfg(test)]
mod tests;
