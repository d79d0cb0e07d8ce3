//! Structural schemas: the OpenAPI schemas of custom resources, compiled to immutable trees.
//!
//! Custom resources have no typed round trip. They are pruned, defaulted and validated by their
//! schema, with upstream's error types and texts. [`crate::schema::Type::custom`] makes a kind of a
//! schema, so that [`crate::conform`], [`crate::defaults`] and [`crate::apply`] use it.
//!
//! Schemas and objects both come from tenants. Nesting is limited by [`MAX_DEPTH`], and defaulting
//! and validation, whose cost is the product of both sizes, have budgets.

mod compile;
mod correlate;
mod defaults;
pub mod formats;
mod normalize;
mod numbers;
mod path;
#[cfg(test)]
mod tests;
mod unique;
mod validate;

use std::sync::Arc;

pub use compile::{MAX_DEPTH, SchemaError};
pub use correlate::Correlation;
pub use normalize::{Findings, MalformedMetadata, Source};
pub use path::{FieldPath, shown};

use crate::doc::{Doc, Kind, Node};
use crate::pattern::Pattern;

/// A schema without its documentation. Equal subtrees are shared, also between definitions.
#[derive(Debug, Default)]
pub struct Schema {
    /// `type`, if there is one.
    pub value_type: Option<ValueType>,
    /// `format` as written, or empty.
    pub format: Box<str>,
    /// `null` is a value.
    pub nullable: bool,
    /// `x-kubernetes-int-or-string`.
    pub int_or_string: bool,
    /// `x-kubernetes-preserve-unknown-fields`.
    pub preserve_unknown: bool,
    /// `x-kubernetes-embedded-resource`.
    pub embedded: bool,
    /// `x-kubernetes-map-type` is `atomic`.
    pub atomic_map: bool,
    /// Sorted by name.
    pub properties: Box<[(Box<str>, Arc<Schema>)]>,
    /// `additionalProperties`.
    pub additional: Additional,
    /// The schema of a list's items.
    pub items: Option<Arc<Schema>>,
    /// `x-kubernetes-list-type` with its keys.
    pub list_type: ListType,
    /// The default value, never `null`.
    pub default: Option<Box<Doc>>,
    /// `x-kubernetes-validations`.
    pub rules: Box<[Rule]>,
    /// There are rules here or below.
    pub has_rules: bool,
    /// There is an embedded resource here or below.
    pub has_embedded: bool,
    /// The summed [`Pattern::weight`] of the patterns here and below.
    pub pattern_weight: u64,
    /// An estimate from above of the bytes that defaults add to one empty value; 0 without defaults.
    pub default_bytes: usize,
    /// There is a list of type `set` or `map` here or below.
    has_unique_lists: bool,
    /// Positions of the properties that have a default.
    defaulted: Box<[usize]>,
    /// `format`, if it is known for this type.
    known_format: Option<formats::Format>,
    constraints: Option<Box<Constraints>>,
}

/// The `type` of a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueType {
    /// `object`.
    Object,
    /// `array`.
    Array,
    /// `string`.
    String,
    /// `integer`.
    Integer,
    /// `number`.
    Number,
    /// `boolean`.
    Boolean,
}

/// The `additionalProperties` of a schema.
#[derive(Debug, Default)]
pub enum Additional {
    /// Not specified.
    #[default]
    Absent,
    /// `true` or `false`.
    Bool(bool),
    /// The schema of a map's values.
    Schema(Arc<Schema>),
}

/// The identity of a list's items.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum ListType {
    /// They have none.
    #[default]
    Atomic,
    /// Their value.
    Set,
    /// The values of these fields.
    Map(Box<[Box<str>]>),
}

/// A CEL validation rule, uncompiled. Absent fields are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rule {
    /// The expression.
    pub rule: Box<str>,
    /// The error's text.
    pub message: Box<str>,
    /// An expression for the error's text.
    pub message_expression: Box<str>,
    /// The error's type, such as `FieldValueForbidden`.
    pub reason: Box<str>,
    /// The error's field, relative to the rule's schema.
    pub field_path: Box<str>,
    /// The rule also runs without an old value.
    pub optional_old_self: bool,
}

/// The value validations of a schema.
#[derive(Debug, Default)]
pub struct Constraints {
    /// `required`.
    pub required: Box<[Box<str>]>,
    /// `enum`: a list that is not empty.
    pub enumeration: Option<Doc>,
    /// `maxLength`, in code points.
    pub max_length: Option<i64>,
    /// `minLength`, in code points.
    pub min_length: Option<i64>,
    /// `maxItems`.
    pub max_items: Option<i64>,
    /// `minItems`.
    pub min_items: Option<i64>,
    /// `maxProperties`.
    pub max_properties: Option<i64>,
    /// `minProperties`.
    pub min_properties: Option<i64>,
    maximum: Option<Bound>,
    minimum: Option<Bound>,
    multiple_of: Option<f64>,
    /// A stored pattern may be invalid: that fails the values it applies to, with this text.
    pattern: Option<Result<Pattern, String>>,
    all_of: Box<[Arc<Schema>]>,
    any_of: Box<[Arc<Schema>]>,
    one_of: Box<[Arc<Schema>]>,
    not: Option<Arc<Schema>>,
}

#[derive(Debug, Clone, Copy)]
struct Bound {
    value: f64,
    is_exclusive: bool,
}

impl Schema {
    /// Whether a field is required and has no type, so that null is valid for it.
    fn requires_untyped(&self, key: &str) -> bool {
        let mut required = self.constraints.iter().flat_map(|it| it.required.iter());
        let field = self.field(key);
        field.is_some_and(|it| it.value_type.is_none() && !it.int_or_string)
            && required.any(|name| &**name == key)
    }

    /// The schema of a declared property.
    pub fn property(&self, name: &str) -> Option<&Arc<Self>> {
        let found = self
            .properties
            .binary_search_by(|(key, _)| (**key).cmp(name));
        found.ok().map(|at| &self.properties[at].1)
    }

    /// The schema of a key of an object: that of its property, else that of additional properties.
    pub fn field(&self, name: &str) -> Option<&Arc<Self>> {
        self.property(name).or_else(|| self.additional.schema())
    }

    /// Its value validations.
    pub fn constraints(&self) -> &Constraints {
        static NONE: std::sync::LazyLock<Constraints> = std::sync::LazyLock::new(Default::default);
        self.constraints.as_deref().unwrap_or_else(|| &NONE)
    }

    /// Calls `visit` for a value and, wherever it returns true, for the values in it that have a
    /// schema.
    pub fn walk<'d>(
        &self,
        node: Node<'d>,
        path: &mut FieldPath,
        visit: &mut dyn FnMut(&Self, Node<'d>, &FieldPath) -> bool,
    ) {
        if !visit(self, node, path) {
            return;
        }
        for (index, child) in node.children().enumerate() {
            let mark = path.mark();
            if let Some(schema) = self.enter(node, (index, child), path) {
                schema.walk(child, path, visit);
            }
            path.reset(mark);
        }
    }

    /// The schema of the child at an index of `parent`. If it has one, `path` is extended to it.
    pub fn enter(
        &self,
        parent: Node<'_>,
        (index, child): (usize, Node<'_>),
        path: &mut FieldPath,
    ) -> Option<&Arc<Self>> {
        if parent.kind() == Kind::List {
            return self.items.as_ref().inspect(|_| path.push_index(index));
        }
        let key = child.key();
        let declared = self.property(key).inspect(|_| path.push_field(key));
        declared.or_else(|| self.additional.schema().inspect(|_| path.push_key(key)))
    }
}

impl Additional {
    /// The schema of a map's values, if there is one.
    pub fn schema(&self) -> Option<&Arc<Schema>> {
        match self {
            Self::Schema(schema) => Some(schema),
            _ => None,
        }
    }
}

impl ValueType {
    const ALL: [Self; 6] = [
        Self::Object,
        Self::Array,
        Self::String,
        Self::Integer,
        Self::Number,
        Self::Boolean,
    ];

    /// Its name in a schema.
    pub fn name(self) -> &'static str {
        match self {
            Self::Object => "object",
            Self::Array => "array",
            Self::String => "string",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::Boolean => "boolean",
        }
    }
}

/// Whether a key is one that every resource has, declared or not.
pub fn is_resource_field(key: &str) -> bool {
    matches!(key, "kind" | "apiVersion" | "metadata")
}
