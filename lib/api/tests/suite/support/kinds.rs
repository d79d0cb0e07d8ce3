//! The built-in kinds, for tests that go through all of them.

use api::apply::FieldManager;
use api::conform::{Unknown, conform};
use api::doc::Doc;
use api::schema::{Kind, Shape, kinds};

use super::generate::Generator;

/// The kinds whose group and version are one.
pub(crate) fn all() -> impl Iterator<Item = (&'static Kind, String)> {
    kinds().iter().filter(|kind| kind.group != "*").map(|kind| {
        let version = match kind.group {
            "" => kind.version.to_string(),
            group => format!("{group}/{}", kind.version),
        };
        (kind, version)
    })
}

/// A made-up object that conforms to its type.
pub(crate) fn conforming(kind: &Kind, version: &str, mut generator: Generator) -> Doc {
    let mut doc = generator.object(kind.schema, version, kind.kind);
    conform(&mut doc, kind.schema, Unknown::Drop).expect("objects are made up by the schema");
    doc
}

/// The kinds that are stored, with a manager of their fields.
pub(crate) fn with_fields(kind: &Kind, version: &str, work: impl FnOnce(&FieldManager<'_>)) {
    let is_object = kind
        .schema
        .field("metadata")
        .is_some_and(|field| match &field.shape {
            Shape::Struct(schema) => schema.name == "ObjectMeta",
            _ => false,
        });
    if is_object {
        work(&FieldManager {
            schema: kind.schema,
            api_version: version,
            kind: kind.kind,
            subresource: "",
            reset: None,
            now: "2026-01-01T00:00:00Z",
            versions: None,
        });
    }
}
