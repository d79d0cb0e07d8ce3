//! Passes keys from one master to another through the store, which a removed master may be able to read.
//!
//! Both sides use an X25519 key that exists only in memory and only for one transfer, so no key on any disk opens an
//! envelope later. Both sign their part with their peer key, which never leaves its master. The caller must take the
//! signer's certificate from the member's peer address: a removed master can issue certificates, but not serve there.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::agreement::{self, EphemeralPrivateKey, X25519};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::SystemRandom;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::keyring::{Keys, Material};
use super::signature;
use crate::SealingKey;

/// Separates these signatures and derived keys from all others.
const CONTEXT: &str = "trireme key transfer 1";

/// Why a transfer failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum TransferError {
    /// This master's peer key cannot sign.
    #[error("the peer key cannot be used to sign")]
    PeerKey,
    /// The other side is not who it claims to be.
    #[error("it is not signed by the key that the master presents at its peer address")]
    Signature,
    /// The message is damaged, or for another request.
    #[error("it cannot be decrypted")]
    Sealed,
}

/// A master's request for keys. Its fields are base64.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Request {
    public_key: String,
    signature: String,
}

/// Keys that only the sender of one request can read. Its fields are base64.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Envelope {
    recipient: String,
    public_key: String,
    sealed: String,
    signature: String,
}

/// An open request, with the private key that opens one response.
pub struct Recipient {
    private: EphemeralPrivateKey,
    request: Request,
}

impl Recipient {
    /// Starts a request. `peer_key` is PEM.
    ///
    /// # Errors
    /// If the key cannot sign.
    pub fn new(peer_key: &[u8]) -> Result<Recipient, TransferError> {
        let (private, public_key) = ephemeral()?;
        let request = Request {
            signature: sign(peer_key, &["request", &public_key])?,
            public_key,
        };
        Ok(Recipient { private, request })
    }

    /// The request to publish.
    pub fn request(&self) -> &Request {
        &self.request
    }

    /// Opens a response. `sender` is the sender's peer certificate in DER.
    ///
    /// # Errors
    /// If it is not from that sender or not for this request.
    pub fn open(self, envelope: &Envelope, sender: &[u8]) -> Result<Keys, TransferError> {
        envelope.verify(sender)?;
        let ends = [&*self.request.public_key, &envelope.public_key];
        let sealed = decode(&envelope.sealed)?;
        let cipher = cipher(self.private, &envelope.public_key, ends)?;
        let plain = cipher.open_once(&sealed).ok_or(TransferError::Sealed)?;
        let keys: Vec<Material> =
            serde_json::from_slice(&plain).map_err(|_| TransferError::Sealed)?;
        Ok(keys.into_iter().map(|key| (key.id(), key)).collect())
    }
}

impl Envelope {
    /// Responds to a request. `requester` is the requester's peer certificate in DER; `peer_key` is the own, in PEM.
    ///
    /// # Errors
    /// If the request is not from that requester, or the key cannot sign.
    pub fn seal(
        keys: &[&Material],
        request: &Request,
        requester: &[u8],
        peer_key: &[u8],
    ) -> Result<Envelope, TransferError> {
        let recipient = request.public_key.clone();
        verify(requester, &["request", &recipient], &request.signature)?;
        let (private, public_key) = ephemeral()?;
        let plain = serde_json::to_vec(keys).map_err(|_| TransferError::Sealed)?;
        let sealed = cipher(private, &recipient, [&recipient, &public_key])?.seal_once(&plain);
        let sealed = STANDARD.encode(sealed.map_err(|_| TransferError::Sealed)?);
        Ok(Envelope {
            signature: sign(peer_key, &["envelope", &recipient, &public_key, &sealed])?,
            recipient,
            public_key,
            sealed,
        })
    }

    /// Whether it responds to this request.
    pub fn answers(&self, request: &Request) -> bool {
        self.recipient == request.public_key
    }

    fn verify(&self, sender: &[u8]) -> Result<(), TransferError> {
        let parts = ["envelope", &self.recipient, &self.public_key, &self.sealed];
        verify(sender, &parts, &self.signature)
    }
}

pub(crate) fn ephemeral() -> Result<(EphemeralPrivateKey, String), TransferError> {
    let private = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new());
    let private = private.map_err(|_| TransferError::Sealed)?;
    let public = private
        .compute_public_key()
        .map_err(|_| TransferError::Sealed)?;
    Ok((private, STANDARD.encode(public)))
}

/// `ends` are the public keys of recipient and sender.
pub(crate) fn cipher(
    private: EphemeralPrivateKey,
    other: &str,
    ends: [&str; 2],
) -> Result<SealingKey, TransferError> {
    let other = agreement::UnparsedPublicKey::new(&X25519, decode(other)?);
    let derive = |shared: &[u8]| Salt::new(HKDF_SHA256, CONTEXT.as_bytes()).extract(shared);
    let secret = agreement::agree_ephemeral(private, &other, derive);
    let (secret, info) = (
        secret.map_err(|_| TransferError::Sealed)?,
        ends.map(str::as_bytes),
    );
    let mut key = [0; 32];
    let expanded = secret.expand(&info, HKDF_SHA256);
    let filled = expanded.and_then(|bytes| bytes.fill(&mut key));
    filled.map_err(|_| TransferError::Sealed)?;
    Ok(SealingKey::new(&key))
}

fn decode(text: &str) -> Result<Vec<u8>, TransferError> {
    STANDARD.decode(text).map_err(|_| TransferError::Sealed)
}

fn message(parts: &[&str]) -> String {
    format!("{CONTEXT}\n{}", parts.join("\n"))
}

fn sign(peer_key: &[u8], parts: &[&str]) -> Result<String, TransferError> {
    signature::sign(peer_key, &message(parts)).ok_or(TransferError::PeerKey)
}

fn verify(certificate: &[u8], parts: &[&str], signed: &str) -> Result<(), TransferError> {
    let is_valid = signature::is_valid(certificate, &message(parts), signed);
    is_valid.then_some(()).ok_or(TransferError::Signature)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::encryption;

    /// A peer key and its certificate.
    fn peer() -> (Vec<u8>, Vec<u8>) {
        let made = rcgen::generate_simple_self_signed(["master".to_string()]).unwrap();
        (
            made.signing_key.serialize_pem().into(),
            made.cert.der().to_vec(),
        )
    }

    #[test]
    #[allow(deprecated, reason = "ring has no other way to fix an ephemeral key")]
    fn fixed_bytes_open() {
        let fixed = ring::test::rand::FixedByteRandom { byte: 1 };
        let private = EphemeralPrivateKey::generate(&X25519, &fixed).unwrap();
        let recipient = "pOCSkrZRwni5dyxWn1+puxPZBrRqtoyd+dwrRAn4ogk=";
        let sender = "zo060cy2M+x7cMF4FKXHbs0CloUFDTRHRboFhw5YfVk=";
        let sealed = decode("SUXQc/y0VDKQQRVgaFqFIR9oZR7WvEHa2MZqVFI=").unwrap();
        let key = cipher(private, sender, [recipient, sender]).unwrap();
        assert_eq!(key.open_once(&sealed).unwrap(), br#"[{"key":"k"}]"#);
    }

    #[test]
    fn only_the_requester_opens_an_envelope_and_only_from_its_sender() {
        let (sender, receiver, removed) = (peer(), peer(), peer());
        let key = encryption::generate();
        let seal = |recipient: &Recipient, peer_key: &[u8]| {
            Envelope::seal(&[&key], recipient.request(), &receiver.1, peer_key)
        };
        let recipient = Recipient::new(&receiver.0).unwrap();
        let envelope = seal(&recipient, &sender.0).unwrap();
        assert!(envelope.answers(recipient.request()));
        let later = Recipient::new(&receiver.0).unwrap();
        assert_eq!(later.open(&envelope, &sender.1), Err(TransferError::Sealed));
        let opened = recipient.open(&envelope, &sender.1);
        assert_eq!(opened, Ok(Keys::from([(key.id(), key.clone())])));

        let other = Recipient::new(&removed.0).unwrap();
        assert_eq!(seal(&other, &sender.0), Err(TransferError::Signature));
        let recipient = Recipient::new(&receiver.0).unwrap();
        let forged = seal(&recipient, &removed.0).unwrap();
        assert_eq!(
            recipient.open(&forged, &sender.1),
            Err(TransferError::Signature)
        );
    }
}
