//! Authenticates the JSON objects in a target: records and retention settings.
//!
//! ```text
//! {"tag":"HEX",REST
//! ```
//!
//! The tag is an HMAC of a context and the bytes of `REST`, so it covers fields that the reader does not know. Release
//! 0.3.0 writes no tag, and ignores it.

use deploy::backup::Secret;
use serde::Serialize;

use super::{ArchiveError, Result};

const PURPOSE: &str = "document tag";
const START: &[u8] = br#"{"tag":""#;
const END: &[u8] = br#"","#;
const HEX_BYTES: usize = 64;

/// Encodes a struct with at least one field. `context` is authenticated but not stored.
pub(super) fn encode(value: &impl Serialize, context: &str, secret: &Secret) -> Result<Vec<u8>> {
    let json = serde_json::to_vec_pretty(value).map_err(ArchiveError::failed("encode JSON"))?;
    let rest = &json[1..];
    let tag = hex::encode(secret.tag(PURPOSE, &message(context, rest)));
    Ok([START, tag.as_bytes(), END, rest].concat())
}

pub(super) fn is_present(json: &[u8]) -> bool {
    json.starts_with(START)
}

pub(super) fn is_valid(json: &[u8], context: &str, secret: &Secret) -> bool {
    split(json).is_some_and(|(tag, rest)| secret.has_tagged(PURPOSE, &message(context, rest), &tag))
}

fn split(json: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let (digits, rest) = json.strip_prefix(START)?.split_at_checked(HEX_BYTES)?;
    Some((hex::decode(digits).ok()?, rest.strip_prefix(END)?))
}

fn message(context: &str, rest: &[u8]) -> Vec<u8> {
    [
        &(context.len() as u64).to_le_bytes(),
        context.as_bytes(),
        rest,
    ]
    .concat()
}
