//! Validation of `kind`, `apiVersion` and `metadata` of embedded resources.

use api::bounded::Bounded;
use api::doc::{Doc, Kind, Node};
use api::field::FieldError;
use api::name;
use api::structural::{FieldPath, Schema};

use crate::validation::meta::{self, Scope};

/// Validates the embedded resources in a normalised value that stands at `path`.
pub(in crate::kinds) fn validate(schema: &Schema, node: Node<'_>, path: &str) -> Vec<FieldError> {
    let mut errors = Bounded::default();
    schema.walk(
        node,
        &mut FieldPath::new(path),
        &mut |schema, node, path| {
            if schema.embedded && node.kind() == Kind::Object && !errors.is_full() {
                errors.extend(resource(node, path));
            }
            schema.has_embedded
        },
    );
    errors.into_vec()
}

/// Validates one resource.
pub(in crate::kinds) fn resource(node: Node<'_>, path: &FieldPath) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for key in ["apiVersion", "kind"] {
        let text = node.text(&[key]);
        if node.get(key).is_none() {
            errors.push(FieldError::required(path.field(key), ""));
        } else if let Some(detail) = type_error(key, text) {
            errors.push(FieldError::invalid(path.field(key), text, detail));
        }
    }
    for mut error in node.get("metadata").map(metadata).unwrap_or_default() {
        error.field = path.field(&error.field);
        errors.push(error);
    }
    errors
}

fn type_error(key: &str, text: &str) -> Option<String> {
    if text.is_empty() {
        return Some("must not be empty".to_string());
    }
    if key == "apiVersion" {
        let is_malformed = text.matches('/').count() > 1;
        return is_malformed.then(|| format!("unexpected GroupVersion string: {text}"));
    }
    let complaints = name::dns_1035_label(&text.to_lowercase()).join(",");
    let detail = || format!("may have mixed case, but should otherwise match: {complaints}");
    (!complaints.is_empty()).then(detail)
}

/// Name and namespace are optional, and a name may be any path segment.
fn metadata(node: Node<'_>) -> Vec<FieldError> {
    let mut doc = Doc::new();
    let (top, copy) = (doc.top(), doc.graft(node));
    doc.put(top, "metadata", copy);
    if node.text(&["name"]).is_empty() {
        doc.set(copy, "name", "unnamed");
    }
    let scope = Scope {
        namespaced: !node.text(&["namespace"]).is_empty(),
        standard_finalizers: false,
    };
    meta::validate_create(&doc, scope, |text, is_prefix| match is_prefix {
        true => name::path_segment(&format!("{text}a")),
        false => name::path_segment(text),
    })
}
