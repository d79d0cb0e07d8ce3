//! The definitions of custom kinds, built on demand from their CustomResourceDefinition.
//!
//! Version 3 has the whole structural schema. Version 2 leaves out what it cannot express or what
//! would make kubectl reject valid objects: alternatives, defaults, and the structure of values
//! that are nullable or preserve unknown fields.

#[cfg(test)]
mod tests;

use std::collections::HashSet;

use api::doc::{Kind, Node};
use api::structural::{MAX_DEPTH, is_resource_field};
use bytes::Bytes;

use super::schema::{Definitions, Dialect, group_version_kind};
use super::writer::Writer;
use crate::catalog::{Served, Text};

/// An established CustomResourceDefinition.
#[derive(Debug, Clone)]
pub struct Custom {
    /// `spec.group`.
    pub group: Text,
    /// `spec.names.plural`.
    pub plural: Text,
    /// With the generation, it identifies the spec.
    pub uid: String,
    /// `metadata.generation`.
    pub generation: i64,
    /// The whole object.
    pub json: Bytes,
}

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];

/// Keywords that both versions copy as they are, besides extensions.
const COPIED: [&str; 19] = [
    "description",
    "enum",
    "example",
    "exclusiveMaximum",
    "exclusiveMinimum",
    "externalDocs",
    "format",
    "maxItems",
    "maxLength",
    "maxProperties",
    "maximum",
    "minItems",
    "minLength",
    "minProperties",
    "minimum",
    "multipleOf",
    "pattern",
    "title",
    "uniqueItems",
];

const INT_OR_STRING: &str = r#"[{"type":"integer"},{"type":"string"}]"#;

// The conformance suite looks for the first words of these two.
const API_VERSION: &str = "APIVersion defines the group and version of this object's schema.";
const OBJECT_META: &str = "Standard object's metadata: name, namespace, labels and the like.";
const KIND: &str = "Kind is the type of this object, in CamelCase. It cannot be changed.";
const LIST_META: &str = "Standard list metadata: resource version and continue token.";

impl Custom {
    /// Adds the kind and list kind of a resource in one version. If the definition is unreadable,
    /// the kind is an object with any fields: one resource must not break the whole document.
    pub(super) fn define(
        &self,
        (version, served): (&str, &Served),
        dialect: Dialect,
        definitions: &mut Definitions,
    ) {
        let definition = api::codec::json::parse(self.json.to_vec()).unwrap_or_default();
        let spec = definition.root().get("spec");
        let mut versions = list(spec, "versions");
        let found = versions.find(|one| one.text(&["name"]) == version);
        let schema = found.and_then(|found| found.path(&["schema", "openAPIV3Schema"]));
        let preserves = |schema: &Node<'_>| {
            is_open(*schema) || spec.is_some_and(|spec| flag(spec, "preserveUnknownFields"))
        };
        let schema = schema.filter(|schema| dialect == Dialect::V3 || !preserves(schema));
        let object_meta = definitions.named("meta/v1.ObjectMeta").unwrap_or_default();
        let list_meta = definitions.named("meta/v1.ListMeta").unwrap_or_default();
        let pen = Pen {
            dialect,
            object_meta: &object_meta,
        };
        let extensions = |kind: &str, out: &mut Writer| {
            out.list("x-kubernetes-group-version-kind", |out| {
                out.item(|out| group_version_kind((&self.group, version, kind), out));
            });
            selectable_fields(list(found, "selectableFields"), out);
        };
        let kind = Writer::document(|out| {
            match schema {
                Some(schema) => pen.schema(schema, 1, out),
                None => out.text("type", "object"),
            }
            extensions(&served.kind, out);
        });
        let name = definitions.add_custom((&self.group, version, &served.kind), kind);
        let list_kind = Writer::document(|out| {
            pen.list(served, (&name, &list_meta), out);
            extensions(&served.list_kind, out);
        });
        definitions.add_custom((&self.group, version, &served.list_kind), list_kind);
    }
}

fn selectable_fields<'d>(fields: impl Iterator<Item = Node<'d>>, out: &mut Writer) {
    let mut fields = fields.peekable();
    if fields.peek().is_none() {
        return;
    }
    out.list("x-kubernetes-selectable-fields", |out| {
        for field in fields {
            let path = field.text(&["jsonPath"]);
            out.item(|out| out.text("fieldPath", path.strip_prefix('.').unwrap_or(path)));
        }
    });
}

struct Pen<'p> {
    dialect: Dialect,
    object_meta: &'p str,
}

impl Pen<'_> {
    fn list(&self, served: &Served, (item, list_meta): (&str, &str), out: &mut Writer) {
        let Served {
            name,
            kind,
            list_kind,
            ..
        } = served;
        out.text("description", &format!("{list_kind} is a list of {kind}"));
        out.object("properties", |out| {
            self.resource_fields((list_meta, LIST_META), out);
            out.object("items", |out| {
                out.text("description", &format!("List of {name}."));
                out.object("items", |out| self.dialect.reference(out, item));
                out.text("type", "array");
            });
        });
        out.texts("required", ["items"]);
        out.text("type", "object");
    }

    fn resource_fields(&self, (metadata, description): (&str, &str), out: &mut Writer) {
        for (field, description) in [("apiVersion", API_VERSION), ("kind", KIND)] {
            out.object(field, |out| {
                out.text("description", description);
                out.text("type", "string");
            });
        }
        out.object("metadata", |out| {
            let reference = |out: &mut Writer| self.dialect.reference(out, metadata);
            match self.dialect {
                Dialect::V2 => reference(out),
                Dialect::V3 => out.list("allOf", |out| out.item(reference)),
            }
            out.text("description", description);
        });
    }

    /// Writes the members of a schema; the root has depth 1.
    fn schema(&self, node: Node<'_>, depth: usize, out: &mut Writer) {
        if depth > MAX_DEPTH {
            return;
        }
        let is_v2 = self.dialect == Dialect::V2;
        for member in node.children() {
            let key = member.key();
            let is_copied = COPIED.contains(&key) || key.starts_with("x-kubernetes-");
            if is_copied || !is_v2 && matches!(key, "default" | "nullable") {
                out.raw(key, &member.to_string());
            }
        }
        let is_opaque = is_v2 && (flag(node, "nullable") || is_open(node));
        let items = node.get("items").filter(is_object).filter(|_| !is_opaque);
        match node.text(&["type"]) {
            _ if is_v2 && flag(node, "nullable") => {}
            "array" if items.is_none() => {}
            "object" if is_opaque => {}
            name if TYPES.contains(&name) => out.text("type", name),
            _ => {}
        }
        if let Some(items) = items {
            out.object("items", |out| self.schema(items, depth + 1, out));
        }
        match node.get("additionalProperties") {
            Some(schema) if is_object(&schema) => {
                out.object("additionalProperties", |out| {
                    self.schema(schema, depth + 1, out)
                });
            }
            Some(allowed) => out.raw("additionalProperties", &allowed.to_string()),
            None => {}
        }
        self.properties(node, depth, is_opaque, out);
        if !is_v2 {
            self.alternatives(node, depth, out);
        }
    }

    fn properties(&self, node: Node<'_>, depth: usize, is_opaque: bool, out: &mut Writer) {
        let is_embedded = flag(node, "x-kubernetes-embedded-resource") && !is_opaque;
        let is_resource = depth == 1 || is_embedded;
        let declared = list((!is_opaque).then_some(node), "properties");
        let declared = declared.filter(|one| !(is_resource && is_resource_field(one.key())));
        let declared: Vec<Node<'_>> = declared.collect();
        if is_resource || !declared.is_empty() {
            out.object("properties", |out| {
                if is_resource {
                    self.resource_fields((self.object_meta, OBJECT_META), out);
                }
                for property in &declared {
                    out.object(property.key(), |out| self.schema(*property, depth + 1, out));
                }
            });
        }
        let required = list(Some(node), "required").filter_map(Node::as_str);
        let mut required: Vec<&str> = required.collect();
        // kubectl takes `null` for a missing field.
        if self.dialect == Dialect::V2 {
            let nullable = declared.iter().filter(|one| flag(**one, "nullable"));
            let nullable: HashSet<&str> = nullable.map(|one| one.key()).collect();
            let values = node.get("additionalProperties");
            let are_all = values.is_some_and(|values| flag(values, "nullable"));
            required.retain(|name| !are_all && !nullable.contains(name));
        }
        for name in ["kind", "apiVersion"] {
            if is_embedded && !required.contains(&name) {
                required.push(name);
            }
        }
        if !required.is_empty() {
            out.texts("required", required);
        }
    }

    /// `x-kubernetes-int-or-string` is spelled out for clients that do not know it.
    fn alternatives(&self, node: Node<'_>, depth: usize, out: &mut Writer) {
        let is_spelled_out = |schema: Node<'_>| {
            let any_of = schema.get("anyOf");
            any_of.is_some_and(|any_of| any_of.to_string() == INT_OR_STRING)
        };
        let unfolds = flag(node, "x-kubernetes-int-or-string")
            && !is_spelled_out(node)
            && !list(Some(node), "allOf").next().is_some_and(is_spelled_out);
        let has_any_of = list(Some(node), "anyOf").next().is_some();
        if unfolds && !has_any_of {
            out.raw("anyOf", INT_OR_STRING);
        }
        for keyword in ["allOf", "anyOf", "oneOf"] {
            let prepends = keyword == "allOf" && unfolds && has_any_of;
            if !prepends && list(Some(node), keyword).next().is_none() {
                continue;
            }
            out.list(keyword, |out| {
                if prepends {
                    out.item(|out| out.raw("anyOf", INT_OR_STRING));
                }
                for one in list(Some(node), keyword) {
                    out.item(|out| self.schema(one, depth + 1, out));
                }
            });
        }
        if let Some(negated) = node.get("not") {
            out.object("not", |out| self.schema(negated, depth + 1, out));
        }
    }
}

fn is_object(node: &Node<'_>) -> bool {
    node.kind() == Kind::Object
}

fn is_open(schema: Node<'_>) -> bool {
    flag(schema, "x-kubernetes-preserve-unknown-fields")
}

fn flag(node: Node<'_>, key: &str) -> bool {
    node.get(key).and_then(Node::as_bool) == Some(true)
}

fn list<'d>(node: Option<Node<'d>>, key: &str) -> impl Iterator<Item = Node<'d>> + use<'d> {
    let found = node.and_then(|node| node.get(key));
    found.into_iter().flat_map(Node::children)
}
