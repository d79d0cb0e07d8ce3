//! The form of bootstrap tokens and of their Secrets. The API server authenticates by it, and `client` signs, lists
//! and expires tokens by it.

use std::time::Duration;

use crate::values::time::{self, Moment, Precision};

/// The type of the Secrets.
pub const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
/// Where the Secrets are.
pub const SECRET_NAMESPACE: &str = "kube-system";
/// A Secret's name is this and the token's ID.
pub const SECRET_PREFIX: &str = "bootstrap-token-";
/// The length of a token's ID.
pub const ID_LENGTH: usize = 6;
/// The length of a token's secret.
pub const SECRET_LENGTH: usize = 16;
/// The characters of both.
pub const ALPHABET: &[u8; 36] = b"abcdefghijklmnopqrstuvwxyz0123456789";

/// How long a token is still valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remaining {
    /// It does not expire.
    Always,
    /// For so long.
    For(Duration),
    /// It has expired, or its expiration is unreadable.
    Nothing,
}

/// The ID and the secret of `ID.SECRET`.
pub fn split(token: &str) -> Option<(&str, &str)> {
    let (id, secret) = token.split_once('.')?;
    (is_id(id) && is_word(secret, SECRET_LENGTH)).then_some((id, secret))
}

/// Whether this is a valid ID.
pub fn is_id(text: &str) -> bool {
    is_word(text, ID_LENGTH)
}

/// Reads the `expiration` of a Secret: RFC 3339, or empty for never. Whole seconds count.
pub fn remaining(expiration: &str, now: Moment) -> Remaining {
    if expiration.is_empty() {
        return Remaining::Always;
    }
    let end = time::parse(expiration, Precision::Seconds).ok();
    match end.map(|end| u64::try_from(end.seconds.saturating_sub(now.seconds))) {
        Some(Ok(seconds @ 1..)) => {
            let elapsed = Duration::from_nanos(now.nanos.into());
            Remaining::For(Duration::from_secs(seconds).saturating_sub(elapsed))
        }
        _ => Remaining::Nothing,
    }
}

fn is_word(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| ALPHABET.contains(&byte))
}
