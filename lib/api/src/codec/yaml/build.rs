//! Builds documents from parser events: anchors, merge keys, duplicate keys, and the bounds on their cost.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt;

use libyaml_safer::{EventData, ScalarStyle};

use super::events::Events;
use super::scalar::{self, Resolved};
use super::{Scalars, YamlError};
use crate::codec::json::MAX_DEPTH;
use crate::doc::{Cell, Doc, Id, Kind, New, Node};

/// Bounds on what aliases and merge keys may copy in all: a few lines of YAML can mean terabytes.
const COPIED_VALUES_MAX: usize = 100_000;
const COPIED_BYTES_MAX: usize = 16 << 20;
/// The bound on the sum of all values' depths. The scanner's time per token grows with the depth.
const TOTAL_DEPTH_MAX: usize = 50_000_000;

/// One document of a stream.
pub(super) struct Document {
    pub(super) doc: Doc,
    pub(super) line: usize,
    pub(super) duplicates: Vec<Duplicate>,
}

/// A key that its mapping already had.
pub(super) struct Duplicate {
    pub(super) line: usize,
    key: String,
    /// One of the two came from a merge key.
    pub(super) is_merged: bool,
}

impl fmt::Display for Duplicate {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "key {:?} already set in map", self.key)
    }
}

/// The documents of a text. Ends after the first error.
pub(super) struct Documents {
    events: Events,
    scalars: Scalars,
    cost: Cost,
    has_ended: bool,
}

#[derive(Default)]
struct Cost {
    copied_values: usize,
    copied_bytes: usize,
    total_depth: usize,
}

impl Documents {
    pub(super) fn new(text: &str, scalars: Scalars) -> Result<Self, YamlError> {
        Ok(Self {
            events: Events::new(text)?,
            scalars,
            cost: Cost::default(),
            has_ended: false,
        })
    }

    fn read(&mut self) -> Result<Option<Document>, YamlError> {
        let mut builder = Builder {
            doc: Doc::new(),
            scalars: self.scalars,
            cost: &mut self.cost,
            line: 0,
            open: Vec::new(),
            anchors: HashMap::new(),
            duplicates: Vec::new(),
        };
        let mut first_line = 0;
        loop {
            let (event, line) = self.events.next_event()?;
            builder.line = line;
            match event {
                EventData::StreamEnd => return Ok(None),
                EventData::DocumentStart { .. } => first_line = line,
                EventData::DocumentEnd { .. } => {
                    return Ok(Some(Document {
                        doc: builder.doc,
                        line: first_line,
                        duplicates: builder.duplicates,
                    }));
                }
                event => builder.event(event)?,
            }
        }
    }
}

impl Iterator for Documents {
    type Item = Result<Document, YamlError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_ended {
            return None;
        }
        let next = self.read().transpose();
        self.has_ended = !matches!(next, Some(Ok(_)));
        next
    }
}

/// A collection whose end has not been seen.
struct Open {
    id: Id,
    /// In a mapping: the key whose value comes next.
    key: Option<Key>,
    /// The keys so far, and whether all their occurrences were merged.
    seen: HashMap<String, bool>,
}

enum Key {
    Text(String),
    /// `<<`: the entries of the value become the mapping's own.
    Merge,
}

struct Builder<'c> {
    doc: Doc,
    scalars: Scalars,
    cost: &'c mut Cost,
    /// The line of the current event.
    line: usize,
    open: Vec<Open>,
    anchors: HashMap<String, Id>,
    duplicates: Vec<Duplicate>,
}

impl Builder<'_> {
    fn event(&mut self, event: EventData) -> Result<(), YamlError> {
        self.cost.total_depth += self.open.len();
        if self.cost.total_depth > TOTAL_DEPTH_MAX {
            return Err(self.error("document contains too many deeply nested values"));
        }
        match event {
            EventData::Scalar {
                anchor,
                tag,
                value,
                style,
                ..
            } => {
                let is_plain = style == ScalarStyle::Plain;
                if value == "<<"
                    && is_plain
                    && let Some(open) = self.awaiting_key()
                {
                    open.key = Some(Key::Merge);
                    return Ok(());
                }
                let resolved = scalar::value(&value, is_plain, tag.as_deref(), self.scalars);
                let id = resolved.and_then(|resolved| self.scalar(&resolved));
                let id = id.map_err(|message| self.error(message))?;
                self.anchors.extend(anchor.map(|name| (name, id)));
                self.place(id)
            }
            EventData::SequenceStart { anchor, .. } => self.begin(Kind::List, anchor),
            EventData::MappingStart { anchor, .. } => self.begin(Kind::Object, anchor),
            EventData::SequenceEnd | EventData::MappingEnd => self.end(),
            EventData::Alias { anchor } => self.alias(&anchor),
            _ => Ok(()),
        }
    }

    fn error(&self, message: impl Into<String>) -> YamlError {
        YamlError::at(self.line, message)
    }

    /// The innermost collection, if it is a mapping whose next value is a key.
    fn awaiting_key(&mut self) -> Option<&mut Open> {
        let open = self.open.last_mut();
        open.filter(|open| open.key.is_none() && self.doc.cell(open.id).kind == Kind::Object)
    }

    fn begin(&mut self, kind: Kind, anchor: Option<String>) -> Result<(), YamlError> {
        if self.open.len() >= MAX_DEPTH {
            return Err(self.error("exceeded max depth"));
        }
        let id = self.doc.add_cell(Cell::container(kind));
        self.anchors.extend(anchor.map(|name| (name, id)));
        self.open.push(Open {
            id,
            key: None,
            seen: HashMap::new(),
        });
        Ok(())
    }

    fn end(&mut self) -> Result<(), YamlError> {
        let Some(open) = self.open.pop() else {
            return Ok(());
        };
        if self.doc.cell(open.id).kind == Kind::Object {
            self.doc.sort_keys(open.id);
        }
        self.place(open.id)
    }

    fn alias(&mut self, anchor: &str) -> Result<(), YamlError> {
        let Some(id) = self.anchors.get(anchor).copied() else {
            return Err(self.error(format!("unknown anchor '{anchor}' referenced")));
        };
        if self.open.iter().any(|open| open.id == id) {
            return Err(self.error("anchor value contains itself"));
        }
        let copy = self.copy(id)?;
        self.place(copy)
    }

    /// Copies a value for the current position, within the bounds.
    fn copy(&mut self, id: Id) -> Result<Id, YamlError> {
        let mut todo = vec![(self.doc.node(id), self.open.len())];
        while let Some((node, depth)) = todo.pop() {
            self.cost.copied_values += 1;
            self.cost.copied_bytes += node.key().len() + node.as_str().map_or(0, str::len);
            let is_collection = matches!(node.kind(), Kind::List | Kind::Object);
            if self.cost.copied_values > COPIED_VALUES_MAX
                || self.cost.copied_bytes > COPIED_BYTES_MAX
                || depth + usize::from(is_collection) > MAX_DEPTH
            {
                return Err(YamlError::at(0, "document contains excessive aliasing"));
            }
            todo.extend(node.children().map(|child| (child, depth + 1)));
        }
        Ok(self.doc.copy(id))
    }

    fn scalar(&mut self, resolved: &Resolved<'_>) -> Result<Id, String> {
        let id = match resolved {
            Resolved::Null => self.doc.make(New::Null),
            Resolved::Bool(value) => self.doc.make(New::Bool(*value)),
            Resolved::Int(value) => self.doc.make(New::Int(*value)),
            Resolved::Unsigned(value) => self.doc.make(New::Number(&value.to_string())),
            Resolved::Float(value) if value.is_finite() => {
                let id = self.doc.make(New::Null);
                crate::conform::set_float(&mut self.doc, id, *value);
                id
            }
            Resolved::Float(value) => {
                let name = if value.is_nan() {
                    "NaN"
                } else if *value > 0.0 {
                    "+Inf"
                } else {
                    "-Inf"
                };
                return Err(format!("json: unsupported value: {name}"));
            }
            Resolved::Str(text) => self.doc.make(New::Str(text)),
        };
        Ok(id)
    }

    /// Puts a finished value where it belongs.
    fn place(&mut self, id: Id) -> Result<(), YamlError> {
        let Some(open) = self.open.last_mut() else {
            self.doc.set_root(id);
            return Ok(());
        };
        let parent = open.id;
        match open.key.take() {
            None if self.doc.cell(parent).kind == Kind::Object => {
                let key = key_text(self.doc.node(id));
                open.key = Some(Key::Text(key.map_err(|why| YamlError::at(self.line, why))?));
            }
            None => self.doc.link_last(parent, id),
            Some(Key::Text(key)) => {
                self.doc.cells[id.index()].key = self.doc.add_text(&key);
                self.doc.link_last(parent, id);
                self.note(key, false);
            }
            Some(Key::Merge) => self.merge(parent, id)?,
        }
        Ok(())
    }

    fn note(&mut self, key: String, is_merged: bool) {
        let Some(open) = self.open.last_mut() else {
            return;
        };
        match open.seen.entry(key) {
            Entry::Vacant(entry) => _ = entry.insert(is_merged),
            Entry::Occupied(mut entry) => {
                self.duplicates.push(Duplicate {
                    line: self.line,
                    key: entry.key().clone(),
                    is_merged: is_merged || *entry.get(),
                });
                *entry.get_mut() &= is_merged;
            }
        }
    }

    /// The entries of a mapping, or of several, become the parent's.
    fn merge(&mut self, parent: Id, from: Id) -> Result<(), YamlError> {
        let from = self.doc.node(from);
        let sources = match from.kind() {
            Kind::List => from.children().collect(),
            _ => vec![from],
        };
        if sources.iter().any(|source| source.kind() != Kind::Object) {
            return Err(self.error("map merge requires map or sequence of maps as the value"));
        }
        // The first of a list wins, so it comes last.
        let entries = sources.into_iter().rev().flat_map(Node::children);
        for entry in Vec::from_iter(entries.map(Node::id)) {
            let copy = self.copy(entry)?;
            self.doc.cells[copy.index()].key = self.doc.cell(entry).key;
            self.doc.link_last(parent, copy);
            self.note(self.doc.node(entry).key().to_string(), true);
        }
        Ok(())
    }
}

/// A scalar as a JSON key.
fn key_text(node: Node<'_>) -> Result<String, &'static str> {
    match node.kind() {
        Kind::Null => Err("unsupported map key of type: %!s(<nil>), key: <nil>"),
        Kind::List | Kind::Object => Err("invalid map key: keys must be scalars"),
        _ => Ok(node
            .as_str()
            .map_or_else(|| node.to_string(), str::to_string)),
    }
}
