//! The object of one entry in a log of epochs. This is format 1:
//!
//! ```text
//! {"format": 1, "entry": "JSON of the entry", "tags": {"SECRET-ID": "HMAC-SHA256 of the object's path and the entry"}}
//! ```
//!
//! The writer adds a tag for each secret that it has had, for the members that have missed a rotation. A reader accepts
//! only its present secret, since a removed master knows the earlier ones.

use std::collections::BTreeMap;

use deploy::backup::Secret;
use raft_store::epoch::Entry;
use ring::hmac;
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    entry: String,
    tags: BTreeMap<String, String>,
}

/// Encodes the entry for the object at `path`, which is relative to the target.
pub(super) fn encode(path: &str, entry: &Entry, secrets: &[Secret]) -> serde_json::Result<Vec<u8>> {
    let entry = serde_json::to_string(entry)?;
    let message = message(path, &entry);
    let tags = secrets.iter().map(|secret| {
        let tag = hmac::sign(&key(secret), message.as_bytes());
        (secret.id(), hex::encode(tag))
    });
    serde_json::to_vec(&Stored {
        format: FORMAT,
        entry,
        tags: tags.collect(),
    })
}

/// Authenticates and decodes an object. `None` if it was written for other secrets; the error says how it is damaged.
pub(super) fn decode(path: &str, bytes: &[u8], secret: &Secret) -> Result<Option<Entry>, String> {
    let stored: Stored = serde_json::from_slice(bytes).map_err(|_| "it is not an entry")?;
    if stored.format != FORMAT {
        return Err(format!("it has format {}", stored.format));
    }
    let Some(tag) = stored.tags.get(&secret.id()) else {
        return Ok(None);
    };
    let tag = hex::decode(tag).unwrap_or_default();
    let message = message(path, &stored.entry);
    hmac::verify(&key(secret), message.as_bytes(), &tag)
        .map_err(|_| "its contents were changed")?;
    serde_json::from_str(&stored.entry)
        .map(Some)
        .map_err(|error| error.to_string())
}

fn message(path: &str, entry: &str) -> String {
    format!("{path}\n{entry}")
}

fn key(secret: &Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &secret.derive("epochs"))
}
