//! Protobuf: messages of built-in types in both directions, directed by the schema table, and the
//! envelope that they travel and are stored in.
//!
//! Byte for byte what upstream's generated code writes: fields ascending by tag, values without
//! pointers even when they are zero, maps sorted by key.

mod read;
mod wire;
mod write;

use std::fmt;

pub use read::decode;
pub use write::encode;

use crate::codec::json::SyntaxError;
use crate::doc::Doc;
use crate::schema::Type;

/// What every enveloped message starts with.
pub const MAGIC: &[u8; 4] = b"k8s\0";

/// Why bytes are no message of a type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProtobufError {
    /// Nothing at all.
    Empty,
    /// The envelope's prefix is missing.
    NoPrefix,
    /// A length or number reaches beyond the end.
    Truncated,
    /// A number of more than 64 bits.
    Overflow,
    /// A field's wire type is not that of its type.
    WireType {
        /// What the wire says.
        wire: u8,
        /// The field, such as `Pod.spec`.
        field: String,
    },
    /// Nested too deeply.
    TooDeep,
    /// JSON within a message that is none.
    Json(SyntaxError),
    /// A kind within a message that is not known.
    UnknownKind(String),
}

impl std::error::Error for ProtobufError {}

impl fmt::Display for ProtobufError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => out.write_str("empty data"),
            Self::NoPrefix => {
                let message = "provided data does not appear to be a protobuf message";
                write!(out, "{message}, expected prefix [107 56 115 0]")
            }
            Self::Truncated => out.write_str("unexpected EOF"),
            Self::Overflow => out.write_str("proto: integer overflow"),
            Self::WireType { wire, field } => {
                write!(out, "proto: wrong wireType = {wire} for field {field}")
            }
            Self::TooDeep => out.write_str("exceeded max depth"),
            Self::Json(error) => error.fmt(out),
            Self::UnknownKind(kind) => write!(out, "no kind {kind:?} is registered"),
        }
    }
}

/// A message in its envelope (`runtime.Unknown`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// `group/version`.
    pub api_version: &'a str,
    /// Kind.
    pub kind: &'a str,
    /// The message; or JSON, where the content type says so.
    pub raw: &'a [u8],
    /// Empty for protobuf.
    pub content_type: &'a str,
}

impl<'a> Envelope<'a> {
    /// Opens an envelope.
    ///
    /// # Errors
    ///
    /// If the bytes do not start with [`MAGIC`] or what follows is no envelope.
    pub fn open(bytes: &'a [u8]) -> Result<Self, ProtobufError> {
        if bytes.is_empty() {
            return Err(ProtobufError::Empty);
        }
        let body = bytes.strip_prefix(MAGIC).ok_or(ProtobufError::NoPrefix)?;
        read::envelope(body)
    }
}

/// Appends a conforming document in its envelope; kind and version are the document's own.
pub fn encode_enveloped(doc: &Doc, schema: &Type, out: &mut Vec<u8>) {
    out.extend_from_slice(MAGIC);
    let mut out = wire::Writer { out };
    write_type(doc, &mut out);
    let raw = out.open(2);
    write::message(doc.root(), schema, &mut out);
    out.close(raw);
    write_end(&mut out);
}

/// The bytes before and after the items of a list in its envelope. `head` is the list without items, and `lengths` are
/// those of the items' messages: the envelope states the total before the first of them.
pub fn list_frame(head: &Doc, schema: &Type, lengths: &[usize]) -> (Vec<u8>, Vec<u8>) {
    let varint_len = |value: usize| (value.max(1).ilog2() as usize) / 7 + 1;
    let items_len: usize = lengths.iter().map(|len| 1 + varint_len(*len) + len).sum();
    let mut metadata = Vec::new();
    encode(head, schema, &mut metadata);

    let (mut before, mut after) = (MAGIC.to_vec(), Vec::new());
    let mut out = wire::Writer { out: &mut before };
    write_type(head, &mut out);
    out.header(2, metadata.len() + items_len);
    // Fields ascend by tag, and PartialObjectMetadataList of v1beta1 has its items first.
    if items_tag(schema) == 1 {
        after.extend(metadata);
    } else {
        before.extend(metadata);
    }
    write_end(&mut wire::Writer { out: &mut after });
    (before, after)
}

/// Appends an item to a list of this type. `message` has no envelope.
pub fn list_item(schema: &Type, message: &[u8], out: &mut Vec<u8>) {
    wire::Writer { out }.bytes(items_tag(schema), message);
}

fn items_tag(list: &Type) -> u8 {
    list.field("items").map_or(2, |field| field.tag)
}

fn write_type(doc: &Doc, out: &mut wire::Writer<'_>) {
    let meta = out.open(1);
    out.string(1, doc.root().text(&["apiVersion"]));
    out.string(2, doc.root().text(&["kind"]));
    out.close(meta);
}

/// The envelope's content encoding and content type.
fn write_end(out: &mut wire::Writer<'_>) {
    out.string(3, "");
    out.string(4, "");
}

/// An event of a watch as it is sent: its length in four bytes, big-endian, and the event.
/// `object` is in its envelope.
pub fn watch_event(kind: &str, object: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(object.len() + kind.len() + 24);
    bytes.extend_from_slice(&[0; 4]);
    let mut out = wire::Writer { out: &mut bytes };
    out.string(1, kind);
    let raw = out.open(2);
    out.bytes(1, object);
    out.close(raw);
    let len = u32::try_from(bytes.len() - 4).unwrap_or(u32::MAX);
    bytes[..4].copy_from_slice(&len.to_be_bytes());
    bytes
}
