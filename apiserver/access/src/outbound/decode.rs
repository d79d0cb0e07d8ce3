//! Decodes the bodies of responses.

use std::io::{self, Read};

use api::codec::json::{self, SyntaxError};
use api::codec::yaml;
use api::doc::{Doc, Kind};
use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use http::HeaderMap;
use http::header::CONTENT_ENCODING;

/// Decompresses a body in gzip, to at most `bytes_max`. We never ask for gzip, but Go always does, so a server may
/// send it unasked.
pub(super) fn decompress(headers: &HeaderMap, body: Bytes, bytes_max: usize) -> io::Result<Bytes> {
    let encoding = headers.get(CONTENT_ENCODING);
    let is_gzip = encoding.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"gzip"));
    if !is_gzip || body.is_empty() {
        return Ok(body);
    }
    let mut plain = Vec::new();
    let mut decoder = MultiGzDecoder::new(&*body).take(bytes_max as u64 + 1);
    match decoder.read_to_end(&mut plain)? > bytes_max {
        true => Err(io::Error::other("length limit exceeded")),
        false => Ok(plain.into()),
    }
}

/// Parses a webhook's response. Whatever its content type, client-go reads it as YAML unless it opens with a brace;
/// that includes JSON after a byte order mark.
pub(super) fn review(body: Bytes) -> Result<Doc, SyntaxError> {
    if !body.trim_ascii_start().starts_with(b"{")
        && let Ok((doc, _)) = yaml::parse(&body)
        && doc.root().kind() == Kind::Object
    {
        return Ok(doc);
    }
    json::parse(body.into())
}
