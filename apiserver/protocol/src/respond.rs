//! Objects and errors as responses, in the encoding that the client accepts.
//!
//! - [`list`]: lists, which are streamed if they are long; [`gzip`]: compression of streams

pub mod gzip;
pub mod list;

use api::codec::{Encoding, json, protobuf, yaml};
use api::doc::Doc;
use api::schema::{self, Type};
use api::status::Status;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER, VARY,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, Response, StatusCode};
use std::io::Write;

use crate::body::Body;

/// A response.
pub type Reply = Response<Body>;

/// Bodies from here on are compressed for clients that accept it, as upstream does: below, the
/// time costs more than the bytes.
pub const GZIP_MIN: usize = 128 * 1024;
/// The fastest level at which zlib-rs builds Huffman codes. Level 1 uses the fixed ones, and gains nothing on base64.
const GZIP_LEVEL: Compression = Compression::new(2);

/// How a response is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Form {
    /// The encoding.
    pub encoding: Encoding,
    /// JSON is indented.
    pub is_pretty: bool,
    /// The client takes gzip.
    pub is_gzip: bool,
}

impl Default for Form {
    fn default() -> Self {
        Self {
            encoding: Encoding::Json,
            is_pretty: false,
            is_gzip: false,
        }
    }
}

/// Whether a client takes gzip.
pub fn takes_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT_ENCODING).iter();
    let mut codings = values
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','));
    codings.any(|coding| coding.split(';').next().unwrap_or_default().trim() == "gzip")
}

/// The media type of an encoding.
pub fn media_type(encoding: Encoding) -> &'static str {
    match encoding {
        Encoding::Json => "application/json",
        Encoding::Yaml => "application/yaml",
        Encoding::Protobuf => "application/vnd.kubernetes.protobuf",
    }
}

/// A document of a type as bytes, as they stand in lists and streams.
pub fn encode(doc: &Doc, schema: &Type, encoding: Encoding) -> Vec<u8> {
    let mut out = Vec::with_capacity(1024);
    match encoding {
        Encoding::Json => json::write(doc.root(), &mut out),
        Encoding::Yaml => out = yaml::write(doc.root()).into_bytes(),
        Encoding::Protobuf => protobuf::encode_enveloped(doc, schema, &mut out),
    }
    out
}

/// Makes JSON a whole body: with the end of its line, and indented for people.
pub fn finish_json(json: &mut Vec<u8>, is_pretty: bool) {
    if is_pretty {
        let compact = std::mem::take(json);
        json::indent(&compact, 2, json);
    }
    json.push(b'\n');
}

/// A document of a type as a whole body.
pub fn body(doc: &Doc, schema: &Type, form: Form) -> Vec<u8> {
    let mut out = encode(doc, schema, form.encoding);
    if form.encoding == Encoding::Json {
        finish_json(&mut out, form.is_pretty);
    }
    out
}

/// A response of an object.
pub fn object(code: u16, doc: &Doc, schema: &Type, form: Form) -> Reply {
    bytes(code, body(doc, schema, form), form)
}

/// A response of bytes in the encoding of a form, compressed where that pays.
pub fn bytes(code: u16, body: impl Into<Bytes>, form: Form) -> Reply {
    let reply = raw(code, media_type(form.encoding), body.into());
    compressed(reply, form.is_gzip)
}

/// A response, compressed where that pays and the client takes it.
pub fn compressed(reply: Reply, is_gzip: bool) -> Reply {
    let (mut head, body) = reply.into_parts();
    let body = match body {
        Body::Whole(Some(bytes)) if is_gzip && bytes.len() >= GZIP_MIN => {
            mark_gzip(&mut head.headers);
            Body::from(gzip(&bytes))
        }
        body => body,
    };
    Response::from_parts(head, body)
}

/// Sets the headers of a compressed response.
fn mark_gzip(headers: &mut HeaderMap) {
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
}

/// A response of bytes.
pub fn raw(code: u16, content_type: &'static str, body: impl Into<Body>) -> Reply {
    let mut reply = Response::new(body.into());
    *reply.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let content_type = HeaderValue::from_static(content_type);
    reply.headers_mut().insert(CONTENT_TYPE, content_type);
    reply
}

fn gzip(body: &[u8]) -> Bytes {
    let buffer = Vec::with_capacity(body.len() / 4);
    let mut encoder = GzEncoder::new(buffer, GZIP_LEVEL);
    // Writing to memory does not fail.
    let _ = encoder.write_all(body);
    encoder.finish().unwrap_or_default().into()
}

/// The type of errors.
pub fn status_schema() -> Option<&'static Type> {
    schema::kind("", "v1", "Status")
}

/// A Status as a response, whether it tells of an error or a success.
pub fn status_doc(code: u16, doc: &Doc, form: Form) -> Reply {
    match status_schema() {
        Some(schema) => object(code, doc, schema, form),
        None => raw(code, "application/json", doc.to_string()),
    }
}

/// An error as a response.
pub fn status(status: &Status, form: Form) -> Reply {
    let mut reply = status_doc(status.code, &status.to_doc(), form);
    let seconds = status.details.retry_after_seconds;
    if seconds > 0 {
        reply.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    reply
}

fn success() -> Doc {
    let mut doc = Doc::of_kind("v1", "Status");
    let top = doc.top();
    doc.object(top, "metadata");
    doc.set(top, "status", "Success");
    doc
}

/// The response when something was done to an object, such as a binding or an eviction.
pub fn done(form: Form) -> Reply {
    let mut doc = success();
    doc.set(doc.top(), "code", 201_i64);
    status_doc(201, &doc, form)
}

/// What is answered when an object is gone.
pub fn deleted(group: &str, resource: &str, name: &str, uid: &str) -> Doc {
    let mut doc = success();
    let details = doc.object(doc.top(), "details");
    for (key, value) in [
        ("name", name),
        ("group", group),
        ("kind", resource),
        ("uid", uid),
    ] {
        if !value.is_empty() {
            doc.set(details, key, value);
        }
    }
    doc
}

/// Adds warnings as upstream's clients read them.
pub fn warn(reply: &mut Reply, warnings: &[String]) {
    const WARNING: HeaderName = http::header::WARNING;
    // As upstream: beyond so many letters each is cut to so many, and the last ones are left out.
    const ALL_MAX: usize = 4096;
    const EACH_MAX: usize = 256;
    let letters: usize = warnings.iter().map(|text| text.chars().count()).sum();
    let is_cut = letters > ALL_MAX;
    let mut written = 0;
    for text in warnings {
        if written >= ALL_MAX {
            break;
        }
        let end = text.char_indices().nth(EACH_MAX).filter(|_| is_cut);
        let text = end.map_or(&**text, |(end, _)| &text[..end]);
        written += text.chars().count();
        let quoted = text.replace('\\', "\\\\").replace('"', "\\\"");
        let clean: String = quoted.chars().filter(|c| !c.is_control()).collect();
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - \"{clean}\"").as_bytes()) {
            reply.headers_mut().append(WARNING, value);
        }
    }
}

/// Text for people, which browsers take for nothing else.
pub fn text_reply(code: u16, text: impl Into<Body>) -> Reply {
    let mut reply = raw(code, "text/plain; charset=utf-8", text);
    let nosniff = HeaderValue::from_static("nosniff");
    reply.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, nosniff);
    reply
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_keeps_letters_outside_ascii() {
        let mut reply = text_reply(200, "");
        warn(&mut reply, &["unknown field \"größe\"".into()]);
        let expected = r#"299 - "unknown field \"größe\"""#;
        assert_eq!(reply.headers()["warning"].as_bytes(), expected.as_bytes());
    }
}
