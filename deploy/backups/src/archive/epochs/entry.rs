//! The object of one entry in a log of epochs. This is format 1:
//!
//! ```text
//! {"format": 1, "entry": "JSON of the entry", "tags": {"SECRET-ID": "HMAC-SHA256 of the object's path and the entry"}}
//! ```
//!
//! The writer adds a tag for each secret that it has had, for the members that have missed a rotation. A reader marks
//! what only its earlier secrets authenticate, since a removed master knows those.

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

/// Authenticates and decodes an object. The first secret is the present one. `None` if the object has only tags of others;
/// the error says how it is damaged.
pub(super) fn decode(
    path: &str,
    bytes: &[u8],
    secrets: &[Secret],
) -> Result<Option<Entry>, String> {
    let stored: Stored = serde_json::from_slice(bytes).map_err(|_| "it is not an entry")?;
    if stored.format != FORMAT {
        return Err(format!("it has format {}", stored.format));
    }
    let mut tagged = secrets
        .iter()
        .filter_map(|secret| Some((secret, stored.tags.get(&secret.id())?)));
    let Some((secret, tag)) = tagged.next() else {
        return Ok(None);
    };
    let tag = hex::decode(tag).unwrap_or_default();
    let message = message(path, &stored.entry);
    hmac::verify(&key(secret), message.as_bytes(), &tag)
        .map_err(|_| "its contents were changed")?;
    let entry: Entry = serde_json::from_str(&stored.entry).map_err(|error| error.to_string())?;
    Ok(Some(Entry {
        is_retired: Some(secret) != secrets.first(),
        ..entry
    }))
}

fn message(path: &str, entry: &str) -> String {
    format!("{path}\n{entry}")
}

fn key(secret: &Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &secret.derive("epochs"))
}
