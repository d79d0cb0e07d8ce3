//! Tokens: claims with an HMAC under a replicated key, so a login needs no log entry and holds on every member.
//!
//! A member accepts a token for [`TTL`] after the login, and after its last use there. etcd's simple tokens slide
//! likewise, and some clients never log in again. Revocation is left to the permission check.
//!
//! The replicated key is on the disk of every former member, and no log entry replaces it while authentication stays
//! on. So a token can also carry a countersignature, under a key from outside the store that its owner rotates.

use std::collections::HashMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use prost::Message;
use ring::hmac;
use tokio::time::Instant;

/// etcd's default.
pub(super) const TTL: Duration = Duration::from_secs(300);
/// Tokens whose last use a member remembers. Further ones expire [`TTL`] after their login.
const SESSIONS_MAX: usize = 1 << 16;
/// The least time between two scans for idle tokens.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
const TAG_BYTES: usize = 32;

/// The signed part of a token.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Claims {
    #[prost(string, tag = "1")]
    pub(crate) user: String,
    /// The auth revision at which the password was checked.
    #[prost(uint64, tag = "2")]
    pub(crate) revision: u64,
    /// Wall clock: members share no other.
    #[prost(int64, tag = "3")]
    pub(crate) issued_at_ms: i64,
    /// An HMAC of the other claims; empty without [`CountersigningKeys`]. Release 0.3.0 ignores it.
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) countersignature: Bytes,
}

impl Claims {
    /// The token: the tag and then the claims, in base64.
    pub(crate) fn sign(&self, key: &[u8]) -> String {
        let claims = self.encode_to_vec();
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &claims);
        URL_SAFE_NO_PAD.encode([tag.as_ref(), &claims].concat())
    }
}

/// The keys of countersignatures: the first signs, and all verify. Not `Debug`.
#[derive(Default)]
pub(crate) struct CountersigningKeys(Vec<Vec<u8>>);

impl CountersigningKeys {
    /// Derives one key from each secret, which may have other uses.
    pub(crate) fn derive<'a>(secrets: impl IntoIterator<Item = &'a [u8]>) -> CountersigningKeys {
        let derive = |secret: &[u8]| {
            let secret = hmac::Key::new(hmac::HMAC_SHA256, secret);
            hmac::sign(&secret, b"store token countersignature")
        };
        let keys = secrets.into_iter().map(derive);
        CountersigningKeys(keys.map(|key| key.as_ref().to_vec()).collect())
    }

    /// Adds the countersignature, if there is a key.
    pub(crate) fn sign(&self, mut claims: Claims) -> Claims {
        if let Some(key) = self.0.first() {
            let key = hmac::Key::new(hmac::HMAC_SHA256, key);
            let tag = hmac::sign(&key, &countersigned_part(&claims));
            claims.countersignature = Bytes::copy_from_slice(tag.as_ref());
        }
        claims
    }

    /// Whether one of the keys has countersigned the claims. Without keys, none is needed.
    pub(crate) fn accept(&self, claims: &Claims) -> bool {
        let signed = countersigned_part(claims);
        let has_signed = |key: &Vec<u8>| {
            let key = hmac::Key::new(hmac::HMAC_SHA256, key);
            hmac::verify(&key, &signed, &claims.countersignature).is_ok()
        };
        self.0.is_empty() || self.0.iter().any(has_signed)
    }

    /// Whether a key of `earlier` is gone.
    pub(crate) fn retire_any_of(&self, earlier: &CountersigningKeys) -> bool {
        earlier.0.iter().any(|key| !self.0.contains(key))
    }
}

fn countersigned_part(claims: &Claims) -> Vec<u8> {
    let others = Claims {
        countersignature: Bytes::new(),
        ..claims.clone()
    };
    others.encode_to_vec()
}

/// A well-formed token whose signature has not been checked.
pub(crate) struct Unverified {
    bytes: Vec<u8>,
    claims: Claims,
}

impl Unverified {
    pub(crate) fn parse(token: &[u8]) -> Option<Unverified> {
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let claims = Claims::decode(bytes.get(TAG_BYTES..)?).ok()?;
        Some(Unverified { bytes, claims })
    }

    /// The auth revision that it claims.
    pub(crate) fn revision(&self) -> u64 {
        self.claims.revision
    }

    /// The claims, if they are signed with `key` and the login is recent.
    pub(crate) fn verify(&self, key: &[u8], now_ms: i64) -> Option<Claims> {
        let (tag, claims) = self.bytes.split_at(TAG_BYTES);
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, key), claims, tag).ok()?;
        let age = Duration::from_millis(now_ms.abs_diff(self.claims.issued_at_ms));
        (!key.is_empty() && age < TTL).then(|| self.claims.clone())
    }
}

/// Verified tokens with their last use. A hit also saves the HMAC.
#[derive(Default)]
pub(crate) struct Sessions {
    /// The keyed hash keeps the time of a lookup from revealing a token's prefix.
    by_token: HashMap<Vec<u8>, (Claims, Instant)>,
    swept: Option<Instant>,
}

impl Sessions {
    /// Records a use of a token, unless it is unknown or has been idle for too long.
    pub(crate) fn touch(&mut self, token: &[u8], now: Instant) -> Option<Claims> {
        let (claims, used) = self.by_token.get_mut(token)?;
        (now - *used < TTL).then(|| {
            *used = now;
            claims.clone()
        })
    }

    /// Forgets the tokens that these keys do not accept.
    pub(crate) fn retain_accepted(&mut self, keys: &CountersigningKeys) {
        self.by_token.retain(|_, (claims, _)| keys.accept(claims));
    }

    pub(crate) fn insert(&mut self, token: &[u8], claims: Claims, now: Instant) {
        if self.swept.is_none_or(|swept| now - swept >= SWEEP_INTERVAL) {
            self.by_token.retain(|_, (_, used)| now - *used < TTL);
            self.swept = Some(now);
        }
        if self.by_token.len() < SESSIONS_MAX {
            self.by_token.insert(token.to_vec(), (claims, now));
        }
    }
}
