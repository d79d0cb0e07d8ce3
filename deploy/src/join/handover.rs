//! How a running master hands its current bundle to a machine that has a join secret.
//!
//! The machine signs an ephemeral X25519 key with the secret's key, and the master seals the bundle for that key. So
//! neither the bootstrap token, which is in a Secret, nor a replayed request yields the cluster's keys.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::agreement::EphemeralPrivateKey;
use ring::signature::{ED25519, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::bundle::{Bundle, BundleError};
use super::secret::JoinSecret;
use crate::keys::transfer::{TransferError, cipher, ephemeral};

/// Separates these signatures from any others.
const CONTEXT: &str = "trireme join request 1";

/// Why a bundle was not handed over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum HandoverError {
    /// The sender has the token, but not the secret.
    #[error("the request is not signed with the join secret")]
    Signature,
    /// The message is damaged, or for another request.
    #[error("the key exchange failed")]
    Exchange(#[from] TransferError),
    /// The contents cannot be used.
    #[error(transparent)]
    Bundle(#[from] BundleError),
}

/// A machine's request for the bundle.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Request {
    public_key: String,
    signature: String,
}

/// A request whose signature is valid.
pub struct Verified(Request);

/// A bundle that only the sender of one request can read.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Response {
    public_key: String,
    sealed: String,
}

/// An open request, with the private key that opens one response.
pub struct Recipient {
    private: EphemeralPrivateKey,
    /// The request to send.
    pub request: Request,
}

impl Recipient {
    /// Starts a request.
    ///
    /// # Errors
    /// If the system has no randomness.
    pub fn new(secret: &JoinSecret) -> Result<Recipient, HandoverError> {
        let (private, public_key) = ephemeral()?;
        let signature = secret.sign(&signed(&public_key));
        let request = Request {
            public_key,
            signature,
        };
        Ok(Recipient { private, request })
    }

    /// Opens the response.
    ///
    /// # Errors
    /// If it is not for this request, or from a later release.
    pub fn open(self, response: &Response) -> Result<Bundle, HandoverError> {
        let ends = [&*self.request.public_key, &response.public_key];
        let key = cipher(self.private, &response.public_key, ends)?;
        let sealed = STANDARD.decode(&response.sealed).ok();
        let plain = sealed.and_then(|sealed| key.open_once(&sealed));
        Ok(Bundle::decode(&plain.ok_or(TransferError::Sealed)?)?)
    }
}

impl Request {
    /// Checks the signature against a registration's `master_key`.
    ///
    /// # Errors
    /// If it does not match.
    pub fn verify(self, master_key: &str) -> Result<Verified, HandoverError> {
        let decode = |text: &str| hex::decode(text).map_err(|_| HandoverError::Signature);
        UnparsedPublicKey::new(&ED25519, decode(master_key)?)
            .verify(&signed(&self.public_key), &decode(&self.signature)?)
            .map_err(|_| HandoverError::Signature)?;
        Ok(Verified(self))
    }
}

impl Verified {
    /// Seals the bundle for the sender.
    ///
    /// # Errors
    /// If its key is invalid.
    pub fn respond(&self, bundle: &Bundle) -> Result<Response, HandoverError> {
        let (private, public_key) = ephemeral()?;
        let recipient = self.0.public_key.as_str();
        let key = cipher(private, recipient, [recipient, &public_key])?;
        let sealed = key.seal_once(&bundle.encode()?);
        let sealed = STANDARD.encode(sealed.map_err(|_| TransferError::Sealed)?);
        Ok(Response { public_key, sealed })
    }
}

fn signed(public_key: &str) -> Vec<u8> {
    format!("{CONTEXT}\n{public_key}").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_signer_of_a_request_gets_the_bundle() {
        let [ours, other] = ["c81f2a7be04d9365f1a8", "07d3e9b5a1c6482f5e90"]
            .map(|text| text.parse::<JoinSecret>().unwrap());
        let key = ours.registration(true).master_key.unwrap();
        let [first, second, stranger] =
            [&ours, &ours, &other].map(|one| Recipient::new(one).unwrap());
        let swapped = Request {
            public_key: stranger.request.public_key.clone(),
            ..first.request.clone()
        };
        for forged in [stranger.request, swapped] {
            assert_eq!(forged.verify(&key).err(), Some(HandoverError::Signature));
        }
        let bundle = Bundle {
            names: vec!["m1".into()],
            ..Bundle::default()
        };
        let verified = first.request.clone().verify(&key).unwrap();
        let response = verified.respond(&bundle).unwrap();
        assert_eq!(second.open(&response), Err(TransferError::Sealed.into()));
        assert_eq!(first.open(&response), Ok(bundle));
    }
}
