//! Paths and values in field errors.

use std::fmt::{self, Write as _};

use crate::doc::{Kind, Node};
use crate::values::go;

/// The path of a field, such as `spec.ports[0].labels[app]`, as one buffer for a whole walk.
#[derive(Debug, Clone, Default)]
pub struct FieldPath(String);

impl FieldPath {
    /// A path that starts with this text; empty for the root.
    pub fn new(start: &str) -> Self {
        Self(start.to_string())
    }

    /// The current position, for [`Self::reset`].
    pub fn mark(&self) -> usize {
        self.0.len()
    }

    /// Returns to a position.
    pub fn reset(&mut self, mark: usize) {
        self.0.truncate(mark);
    }

    /// Appends `.name`.
    pub fn push_field(&mut self, name: &str) {
        crate::conform::dotted(&mut self.0, name);
    }

    /// Appends `[key]`.
    pub fn push_key(&mut self, key: &str) {
        self.0.extend(["[", key, "]"]);
    }

    /// Appends `[index]`.
    pub fn push_index(&mut self, index: usize) {
        // Writing to a string does not fail.
        let _ = write!(self.0, "[{index}]");
    }

    /// The text of the path of a field.
    pub fn field(&self, name: &str) -> String {
        let mut path = self.clone();
        path.push_field(name);
        path.0
    }

    /// Its text, empty for the root.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// As in upstream's errors, where the root is `<nil>`.
impl fmt::Display for FieldPath {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(if self.0.is_empty() { "<nil>" } else { &self.0 })
    }
}

/// A value of a custom resource as field errors show it.
pub fn shown(node: Node<'_>) -> String {
    match (node.kind(), node.as_f64()) {
        (Kind::String, _) => go::quote(node.as_str().unwrap_or_default()),
        (Kind::Number, Some(value)) => super::numbers::go_float(value),
        _ => node.to_string(),
    }
}
