//! The name of the key that owns a node.

use sha2::{Digest, Sha256};

/// On a Node: its owner, a blank, and when that was recorded, in Unix seconds. In a user's extra values, and so in a
/// CertificateSigningRequest: the owner alone.
pub const OWNER: &str = "trireme.io/node-owner";
/// The start of a [`fingerprint`].
pub const PREFIX: &str = "urn:trireme:node-key:";

/// Names the DER of a SubjectPublicKeyInfo.
pub fn fingerprint(public_key: &[u8]) -> String {
    format!("{PREFIX}{}", hex::encode(Sha256::digest(public_key)))
}
