//! The signed bundle from which nodes take their authorities: the data of the ConfigMap [`AUTHORITIES`](super::AUTHORITIES).
//!
//! Anybody may have written the ConfigMap, also with an earlier bundle. Two rules make a replay harmless without a clock
//! or a counter, which a restore would rewind and a new node would lack:
//!
//! - Only the oldest authority of a bundle signs it. A node that has dropped an authority therefore accepts no bundle
//!   that has it.
//! - A node keeps the issuer of its own certificate, so it never returns to before a rotation that it has confirmed.

use api::tls::Authorities;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::authorities::{self, API_CERTIFICATE, API_KEY};
use super::keyring::Held;
use super::ring::Ring;
use super::{KeyError, signature};
use crate::pki::rotation::is_issued_by;

/// Separates these signatures from all others.
const CONTEXT: &str = "trireme trust bundle 1";

/// What nodes are to trust.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrustBundle {
    /// All trusted authorities, as PEM.
    #[serde(rename = "ca.crt")]
    pub authorities: String,
    /// The active one, as PEM.
    #[serde(rename = "signer.crt")]
    pub active: String,
    /// Its name.
    pub generation: String,
}

/// A bundle as it is published. It is a stored format; nodes of 0.2.0 ignore the signature.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SignedBundle {
    #[serde(flatten)]
    bundle: TrustBundle,
    signature: String,
}

/// Why a node keeps the authorities that it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BundleError {
    /// It has no signature.
    #[error("it is not signed: it was changed, or the masters need an upgrade")]
    Unsigned,
    /// It was changed, or is from before a retirement.
    #[error("it is not signed by an authority that this node trusts")]
    Signature,
    /// It is from before a rotation.
    #[error("it lacks the authority of this node's certificate")]
    Stale,
}

impl TrustBundle {
    /// The bundle of a ring.
    ///
    /// # Errors
    /// If no authority is active, or a generation is not held.
    pub fn of(ring: &Ring, held: &Held) -> Result<TrustBundle, KeyError> {
        let none = || KeyError::Invalid("the ring has no active authority".into());
        let generation = ring.active.as_ref().ok_or_else(none)?;
        let active = held.get(generation)?.part(API_CERTIFICATE);
        Ok(TrustBundle {
            authorities: authorities::bundle(ring, held, API_CERTIFICATE)?,
            active: active.unwrap_or_default().into(),
            generation: generation.to_string(),
        })
    }

    fn message(&self) -> String {
        let fields = [&self.generation, &self.active, &self.authorities];
        let fields = fields.map(|field| format!("\n{}:{field}", field.len()));
        format!("{CONTEXT}{}", fields.concat())
    }
}

impl SignedBundle {
    /// The bundle of a ring, signed by its oldest authority.
    ///
    /// # Errors
    /// As [`TrustBundle::of`], or if that authority's key cannot sign.
    pub fn of(ring: &Ring, held: &Held) -> Result<SignedBundle, KeyError> {
        let bundle = TrustBundle::of(ring, held)?;
        let key = oldest(ring, held, API_KEY).unwrap_or_default();
        let signature = signature::sign(key.as_bytes(), &bundle.message());
        let unusable = || KeyError::Invalid("the oldest authority's key cannot sign".into());
        Ok(SignedBundle {
            bundle,
            signature: signature.ok_or_else(unusable)?,
        })
    }

    /// Whether it is a result of [`SignedBundle::of`], whose signatures differ from call to call.
    pub fn is_of(&self, ring: &Ring, held: &Held) -> bool {
        let signer = oldest(ring, held, API_CERTIFICATE).unwrap_or_default();
        TrustBundle::of(ring, held).is_ok_and(|wanted| wanted == self.bundle)
            && self.is_signed_by(signer.as_bytes())
    }

    /// Verifies it for a node with these authorities and this client certificate, both PEM.
    ///
    /// # Errors
    /// If the node must keep its authorities.
    pub fn verify(self, trusted: &[u8], certificate: &[u8]) -> Result<TrustBundle, BundleError> {
        if self.signature.is_empty() {
            return Err(BundleError::Unsigned);
        }
        if !self.is_signed_by(trusted) {
            return Err(BundleError::Signature);
        }
        let next = self.bundle.authorities.as_bytes();
        if is_issued_by(certificate, trusted) && !is_issued_by(certificate, next) {
            return Err(BundleError::Stale);
        }
        Ok(self.bundle)
    }

    fn is_signed_by(&self, authorities: &[u8]) -> bool {
        let message = self.bundle.message();
        Authorities::from_pem(authorities).is_ok_and(|authorities| {
            let mut all = authorities.certificates().iter();
            all.any(|one| signature::is_valid(one, &message, &self.signature))
        })
    }
}

fn oldest<'h>(ring: &Ring, held: &'h Held, part: &str) -> Option<&'h str> {
    held.keys.get(ring.keys.first()?)?.part(part)
}

#[cfg(test)]
mod tests;
