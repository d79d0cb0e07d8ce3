//! What is wrong with a document, in the words of Go and of upstream's strict decoder.

use std::fmt;

use super::{Maybe, Pass};
use crate::doc::{Id, Kind, Node, Span};
use crate::schema::{GoType, Shape, Type};
use crate::values::go;

/// More are not collected.
pub(crate) const MOST: usize = 100;

/// A value that is not what the type says; it displays as Go's JSON decoder tells it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TypeError {
    pub(super) json: String,
    /// As upstream's `FromUnstructured` tells it, which reads the results of strategic merge patches and of apply.
    pub unstructured: String,
}

impl TypeError {
    /// The complaint of a type that decodes itself, which is the same whoever asks it to.
    pub(super) fn own(why: impl fmt::Display) -> Self {
        Self {
            json: why.to_string(),
            unstructured: why.to_string(),
        }
    }
}

impl std::error::Error for TypeError {}

impl fmt::Display for TypeError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.json)
    }
}

/// What a strict decoder refuses and others warn about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Strict {
    /// The type has no such field.
    UnknownField(String),
    /// The key came before.
    DuplicateField(String),
    /// Another decoder's complaint, such as YAML's about a key that is already set.
    Other(String),
}

impl fmt::Display for Strict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownField(path) => write!(out, "unknown field {path:?}"),
            Self::DuplicateField(path) => write!(out, "duplicate field {path:?}"),
            Self::Other(text) => out.write_str(text),
        }
    }
}

/// The way from the root to the value at hand.
pub(super) struct Path(Vec<Segment>);

#[derive(Clone, Copy)]
pub(super) enum Segment {
    /// A field of a struct.
    Field(Span),
    /// A key of a map.
    Key(Span),
    /// A place in a list.
    Index(usize),
}

impl Path {
    pub(super) fn with_capacity(depth: usize) -> Self {
        Self(Vec::with_capacity(depth))
    }

    pub(super) fn push(&mut self, segment: Segment) {
        self.0.push(segment);
    }

    pub(super) fn pop(&mut self) {
        self.0.pop();
    }
}

impl Pass<'_> {
    pub(super) fn report_unknown(&mut self, child: Id) {
        let path = self.path_to(child);
        self.report(Strict::UnknownField(path));
    }

    pub(super) fn report_duplicate(&mut self, child: Id) {
        let path = self.path_to(child);
        self.report(Strict::DuplicateField(path));
    }

    fn report(&mut self, found: Strict) {
        if self.strict.len() < MOST && !self.strict.contains(&found) {
            self.strict.push(found);
        }
    }

    /// `spec.containers[0].ports` and the like.
    fn path_to(&self, child: Id) -> String {
        let mut path = String::new();
        for segment in &self.path.0 {
            match segment {
                Segment::Index(index) => path.push_str(&format!("[{index}]")),
                Segment::Field(key) | Segment::Key(key) => dotted(&mut path, self.key_text(*key)),
            }
        }
        dotted(&mut path, self.doc.node(child).key());
        path
    }

    /// The error about a value of the wrong kind, or a number that the shape cannot hold.
    pub(super) fn mismatch(&self, id: Id, at: Maybe<'_>, shape: &Shape) -> TypeError {
        let node = self.doc.node(id);
        let field = at.map(|place| place.field);
        let go_type = match shape {
            Shape::IntOrString => "int32".to_string(),
            Shape::Time | Shape::MicroTime | Shape::Duration => "string".to_string(),
            _ => GoType { shape, field }.to_string(),
        };
        let value = match (node.kind(), shape) {
            (
                Kind::Int | Kind::Number,
                Shape::Int32 | Shape::Int64 | Shape::Float | Shape::IntOrString,
            ) => format!("number {node}"),
            (kind, _) => kind.go_name().to_string(),
        };
        let found = reflected(node);
        let unstructured = match (shape, node.kind()) {
            (Shape::List(_) | Shape::Bytes, _) => format!("cannot restore slice from {found}"),
            (Shape::Map(_), _) => format!("cannot restore map from {found}"),
            (Shape::String, Kind::Int)
            | (Shape::Int32 | Shape::Int64 | Shape::Float, Kind::Int | Kind::Number) => {
                format!("cannot convert {found} to {go_type}")
            }
            (Shape::String, _) => "unrecognized type: string".to_string(),
            (Shape::Bool | Shape::Int32 | Shape::Int64 | Shape::Float, _) => {
                format!("unrecognized type: {go_type}")
            }
            _ => self.cannot_unmarshal(&value, None, &go_type),
        };
        let json = self.cannot_unmarshal(&value, at, &go_type);
        TypeError { json, unstructured }
    }

    /// The error about what is no object where a struct is wanted.
    pub(super) fn no_struct(&self, id: Id, at: Maybe<'_>, schema: &Type) -> TypeError {
        let node = self.doc.node(id);
        TypeError {
            json: self.cannot_unmarshal(node.kind().go_name(), at, &schema.go_name()),
            unstructured: format!("cannot restore struct from: {}", reflected(node)),
        }
    }

    fn cannot_unmarshal(&self, value: &str, at: Maybe<'_>, go_type: &str) -> String {
        let mut path = String::new();
        for segment in &self.path.0 {
            if let Segment::Field(key) = segment {
                dotted(&mut path, self.key_text(*key));
            }
        }
        match at {
            None => format!("json: cannot unmarshal {value} into Go value of type {go_type}"),
            Some(place) => format!(
                "json: cannot unmarshal {value} into Go struct field {}.{path} of type {go_type}",
                place.owner.name,
            ),
        }
    }
}

/// The kind of a value as Go's reflection names it.
fn reflected(node: Node<'_>) -> &'static str {
    match node.kind() {
        Kind::List => "slice",
        Kind::Object => "map",
        _ => go::type_name(node),
    }
}

/// Adds a key to the text of a path.
pub(crate) fn dotted(path: &mut String, key: &str) {
    if !path.is_empty() {
        path.push('.');
    }
    path.push_str(key);
}
