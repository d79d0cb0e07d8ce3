//! The values of documents, without a schema or as a structural schema types them.

use api::doc::{Kind, Node};
use api::structural::{Schema, ValueType, formats};
use api::values::{base64, go};

use super::{Entries, List, Map, Value};
use crate::declared::has_implicit_metadata;
use crate::library::Timestamp;

const MAX_CLAIM_DEPTH: usize = 32;

/// The schema of an object's members.
#[derive(Clone, Copy)]
pub(super) enum Layout<'a> {
    Schemaless,
    Typed(&'a Schema),
    /// Like `Typed`, with implicit `apiVersion`, `kind` and `metadata`.
    Resource(&'a Schema),
    /// Implicit metadata: `name` and `generateName`.
    Metadata,
}

impl<'a> Layout<'a> {
    /// Whether the keys are properties, whose names are escaped and whose nulls count as absent.
    pub(super) fn has_properties(self) -> bool {
        match self {
            Self::Schemaless => false,
            Self::Typed(schema) => !schema.properties.is_empty(),
            Self::Resource(_) | Self::Metadata => true,
        }
    }

    /// The value of a member; none if the schema does not know it.
    pub(super) fn member(self, node: Node<'a>) -> Option<Value<'a>> {
        let schema = match (self, node.key()) {
            (Self::Schemaless, _)
            | (Self::Resource(_), "apiVersion" | "kind")
            | (Self::Metadata, "name" | "generateName") => return Some(Value::of(node)),
            (Self::Metadata, _) => return None,
            (Self::Resource(_), "metadata") => return Some(object(node, Self::Metadata)),
            (Self::Typed(schema), _) if !self.has_properties() => schema.additional.schema()?,
            (Self::Typed(schema) | Self::Resource(schema), key) => schema.property(key)?,
        };
        Some(Value::typed(node, schema, false))
    }
}

impl<'a> Value<'a> {
    /// A value of a document as JSON has it.
    pub fn of(node: Node<'a>) -> Self {
        match node.kind() {
            Kind::Null => Self::Null,
            Kind::False => Self::Bool(false),
            Kind::True => Self::Bool(true),
            Kind::Int => Self::Int(node.as_i64().unwrap_or_default()),
            Kind::Number => Self::Double(node.as_f64().unwrap_or_default()),
            Kind::String => node.as_str().unwrap_or_default().into(),
            Kind::List => Self::List(List::of_document(node, None)),
            Kind::Object => object(node, Layout::Schemaless),
        }
    }

    /// A value of a document as authentication presents claims and users: all numbers are doubles,
    /// and `a__dot__b` finds the key `a.b`.
    pub fn of_claims(node: Node<'a>) -> Self {
        claims(node, 0)
    }

    /// A value of a document as its schema types it: formats give timestamps, durations and bytes,
    /// numbers are doubles, names are escaped, and sets and map lists have no order.
    pub fn typed(node: Node<'a>, schema: &'a Schema, resource_root: bool) -> Self {
        let expected = |what: &str| invalid(format!("invalid data, expected {what}"));
        let got = |what: &str| expected(&format!("{what}, got {}", go::type_name(node)));
        match (schema.value_type, node.kind()) {
            (_, Kind::Null) if schema.nullable => Self::Null,
            (_, Kind::Null) => {
                invalid("invalid data, got null for schema with nullable=false".into())
            }
            (_, Kind::Int | Kind::String) if schema.int_or_string => Self::of(node),
            _ if schema.int_or_string => {
                expected("XIntOrString value to be either a string or integer")
            }
            (Some(ValueType::Object), _) => {
                let is_resource = resource_root || schema.embedded;
                match is_resource && has_implicit_metadata(schema) {
                    true => object(node, Layout::Resource(schema)),
                    false => object(node, Layout::Typed(schema)),
                }
            }
            (Some(ValueType::Array), Kind::List) => {
                Self::List(List::of_document(node, Some(schema)))
            }
            (Some(ValueType::Array), _) => {
                expected("an array for the provided schema with type=array")
            }
            (Some(ValueType::String), Kind::String) => {
                formatted(node.as_str().unwrap_or_default(), &schema.format)
            }
            (Some(ValueType::String), _) => got("string"),
            (Some(ValueType::Number), _) => {
                node.as_f64().map_or_else(|| got("float"), Self::Double)
            }
            (Some(ValueType::Integer), _) => node.as_i64().map_or_else(|| got("int"), Self::Int),
            (Some(ValueType::Boolean), _) => node.as_bool().map_or_else(|| got("bool"), Self::Bool),
            (None, _) => Self::Unknown(node),
        }
    }
}

fn claims(node: Node<'_>, depth: usize) -> Value<'_> {
    let children = node
        .children()
        .map(|child| (child.key(), claims(child, depth + 1)));
    match node.kind() {
        // Deeper values keep their integers and have no escapes.
        _ if depth == MAX_CLAIM_DEPTH => Value::of(node),
        Kind::Int => Value::Double(node.as_f64().unwrap_or_default()),
        Kind::List => List::build(children.map(|child| child.1).collect())
            .unwrap_or_else(|error| invalid(error.to_string())),
        Kind::Object => {
            let mut entries = Entries::default();
            entries.unescapes = true;
            for (key, value) in children {
                entries.set(key.into(), value);
            }
            entries.into()
        }
        _ => Value::of(node),
    }
}

fn invalid<'a>(message: String) -> Value<'a> {
    Value::Invalid(message.into())
}

fn object<'a>(node: Node<'a>, layout: Layout<'a>) -> Value<'a> {
    if node.kind() != Kind::Object {
        return invalid(
            "invalid data, expected a map for the provided schema with type=object".into(),
        );
    }
    Value::Map(Map::of_document(node, layout))
}

fn formatted<'a>(text: &'a str, format: &str) -> Value<'a> {
    let timestamp =
        |suffix: &str| Timestamp::parse(&format!("{text}{suffix}")).map(Value::Timestamp);
    let value = match format {
        "duration" => formats::parse_duration(text).map(Value::Duration),
        "date" => timestamp("T00:00:00Z"),
        "date-time" if text.is_empty() => timestamp("1970-01-01T00:00:00Z"),
        "date-time" => timestamp("").or_else(|| timestamp("Z")),
        "byte" => {
            let standard = text.replace('-', "+").replace('_', "/");
            base64::decode(&standard)
                .ok()
                .map(|bytes| Value::Bytes(bytes.into()))
        }
        _ => return text.into(),
    };
    value.unwrap_or_else(|| match format {
        "duration" => invalid(format!("Invalid duration {text}")),
        _ => invalid(format!("Invalid {format} formatted string {text}")),
    })
}
