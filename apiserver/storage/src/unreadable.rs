//! Stored values that cannot be decrypted or decoded.
//!
//! Such a value stays in its collection as a placeholder [`Object`](super::Object), so that no reader takes it for
//! absent: every snapshot, page and change that covers the key also holds the error.

use std::fmt;
use std::sync::Mutex;

use api::status::Status;
use bytes::Bytes;
use seams::lock;

/// The prefix of encrypted values: `k8s:enc:PROVIDER:VERSION:NAME:`.
pub const ENCRYPTED: &[u8] = b"k8s:enc:";
/// Bytes of a provider's or key's name that messages show. A damaged prefix may have any length.
const NAME_BYTES_MAX: usize = 128;

/// The error for an object that exists but cannot be read. Clients get it as 500.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unreadable {
    /// The object's key in the store.
    pub key: String,
    /// The cause. It names the encryption key, if any, but not the object.
    pub reason: String,
}

/// The state of an unreadable object.
#[derive(Debug)]
pub struct Placeholder {
    key: String,
    reason: Mutex<String>,
    /// The stored value, if decryption failed: a later attempt may succeed.
    ciphertext: Option<Bytes>,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot read {:?}: {}", self.key, self.reason)
    }
}

impl From<Unreadable> for Status {
    fn from(error: Unreadable) -> Self {
        Self::internal(error)
    }
}

impl From<Unreadable> for Box<Status> {
    fn from(error: Unreadable) -> Self {
        Self::new(error.into())
    }
}

impl Placeholder {
    pub(super) fn new(key: String, value: &[u8], reason: String) -> Self {
        // A copy: the value may be a slice of a whole page of the store.
        let ciphertext = value.starts_with(ENCRYPTED);
        Self {
            key,
            reason: Mutex::new(reason),
            ciphertext: ciphertext.then(|| Bytes::copy_from_slice(value)),
        }
    }

    /// The object's key in the store.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The stored value, if it could not be decrypted.
    pub fn ciphertext(&self) -> Option<&Bytes> {
        self.ciphertext.as_ref()
    }

    /// Records why the latest attempt at decryption failed.
    pub fn decryption_failed(&self, why: &str) {
        let value = self.ciphertext.as_deref().unwrap_or_default();
        *lock(&self.reason) = undecryptable(value, why);
    }

    /// The error for readers.
    pub fn error(&self) -> Unreadable {
        Unreadable {
            key: self.key.clone(),
            reason: lock(&self.reason).clone(),
        }
    }
}

/// The reason for an encrypted value, with the key that its prefix names.
pub(super) fn undecryptable(value: &[u8], why: &str) -> String {
    format!("encrypted with {}: {why}", key_name(value))
}

/// The key or KMS plugin that the prefix of an encrypted value names.
pub fn key_name(value: &[u8]) -> String {
    let mut parts = value.split(|byte| *byte == b':').skip(2).map(|part| {
        let shown = &part[..part.len().min(NAME_BYTES_MAX)];
        String::from_utf8_lossy(shown).into_owned()
    });
    let (provider, name) = (parts.next(), parts.nth(1));
    let (provider, name) = (provider.unwrap_or_default(), name.unwrap_or_default());
    match &*provider {
        "kms" => format!("KMS plugin {name:?}"),
        other => format!("{} key {name:?}", other.escape_debug()),
    }
}
