//! The form in which objects leave: whole, only their metadata, or as rows of a Table; in the version
//! of the request, in the encoding that the client accepts.

use api::codec::Encoding;
use api::convert::convert;
use api::doc::{Doc, New};
use api::schema::{self, Type};
use apiserver_protocol::respond::encode;
use apiserver_storage::Object;
use bytes::Bytes;

use crate::registry::Row;

/// What objects are turned into.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// Themselves.
    Whole,
    /// PartialObjectMetadata.
    Metadata(MetaVersion),
    /// Rows of a Table.
    Table(TableOptions),
}

/// A version of `meta.k8s.io`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetaVersion {
    /// `v1`.
    V1,
    /// `v1beta1`.
    V1Beta1,
}

impl MetaVersion {
    /// With the group.
    pub fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "meta.k8s.io/v1",
            Self::V1Beta1 => "meta.k8s.io/v1beta1",
        }
    }

    /// Without the group.
    pub fn name(self) -> &'static str {
        self.api_version().trim_start_matches("meta.k8s.io/")
    }
}

/// The Table that a client asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TableOptions {
    /// Its version.
    pub version: MetaVersion,
    /// `includeObject`.
    pub include: Include,
}

/// What comes with a row of a Table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Include {
    /// Nothing.
    Nothing,
    /// Its metadata.
    Metadata,
    /// The object.
    Object,
}

/// The type of what a single object becomes.
pub fn metadata_schema() -> Option<&'static Type> {
    schema::kind("meta.k8s.io", "v1", "PartialObjectMetadata")
}

/// An object in the version of the request.
pub fn versioned(row: &Row, object: &Object) -> Doc {
    let mut doc = object.doc();
    if let (false, Some(stored)) = (row.is_stored_version(), &row.stored) {
        // What was stored was valid when it was converted to be stored.
        let (from, to) = (&stored.api_version, &row.api_version);
        let _ = convert(&mut doc, row.resource().kind, from, to);
    }
    doc
}

/// Only the metadata of a document.
pub fn partial(doc: &Doc, version: MetaVersion) -> Doc {
    let mut partial = Doc::of_kind(version.api_version(), "PartialObjectMetadata");
    let top = partial.top();
    match doc.root().get("metadata") {
        Some(metadata) => {
            let copy = partial.graft(metadata);
            partial.put(top, "metadata", copy);
        }
        None => {
            partial.set(top, "metadata", New::Object);
        }
    }
    partial
}

/// One object, ready to be sent; without a line's end.
pub fn one(row: &Row, object: &Object, shape: Shape, encoding: Encoding) -> Bytes {
    let is_as_stored = row.is_stored_version() && shape == Shape::Whole;
    match encoding {
        Encoding::Json if is_as_stored => return object.json(),
        Encoding::Protobuf if is_as_stored => return object.protobuf(&row.schema),
        _ => {}
    }
    let doc = versioned(row, object);
    let (doc, schema) = match (shape, metadata_schema()) {
        (Shape::Metadata(version), Some(schema)) => (partial(&doc, version), schema),
        _ => (doc, &*row.schema),
    };
    encode(&doc, schema, encoding).into()
}
