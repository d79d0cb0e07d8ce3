//! Public keys, each as the DER of a SubjectPublicKeyInfo: their algorithms and their signatures.

use p521::ecdsa::signature::Verifier as _;
use p521::ecdsa::{Signature, VerifyingKey};
use x509_parser::asn1_rs::{BitString, FromDer as _};
use x509_parser::oid_registry::OID_SIG_ECDSA_WITH_SHA512;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::{AlgorithmIdentifier, SubjectPublicKeyInfo};

/// The algorithm of a key that Go verifies signatures with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyAlgorithm {
    /// RSA, with the size of the modulus in bits, rounded up to whole bytes.
    Rsa(usize),
    /// ECDSA, on the NIST curve of this many bits.
    Ecdsa(usize),
    /// Ed25519.
    Ed25519,
}

impl KeyAlgorithm {
    /// `None` if the key is malformed or of another algorithm.
    pub fn of(public_key: &[u8]) -> Option<Self> {
        let (_, info) = SubjectPublicKeyInfo::from_der(public_key).ok()?;
        let algorithm = &info.algorithm;
        match info.parsed().ok()? {
            PublicKey::RSA(key) => {
                let digits = key.modulus.iter().skip_while(|byte| **byte == 0);
                Some(Self::Rsa(digits.count() * 8))
            }
            PublicKey::EC(_) => match &*algorithm.parameters()?.as_oid().ok()?.to_id_string() {
                "1.3.132.0.33" => Some(Self::Ecdsa(224)),
                "1.2.840.10045.3.1.7" => Some(Self::Ecdsa(256)),
                "1.3.132.0.34" => Some(Self::Ecdsa(384)),
                "1.3.132.0.35" => Some(Self::Ecdsa(521)),
                _ => None,
            },
            _ => (algorithm.oid().to_id_string() == "1.3.101.112").then_some(Self::Ed25519),
        }
    }
}

/// `Some` if the key signed the message. All but the message are DER.
pub(crate) fn verify(key: &[u8], algorithm: &[u8], signature: &[u8], message: &[u8]) -> Option<()> {
    let (_, info) = SubjectPublicKeyInfo::from_der(key).ok()?;
    let (_, algorithm) = AlgorithmIdentifier::from_der(algorithm).ok()?;
    let (_, signature) = BitString::from_der(signature).ok()?;
    // ring lacks P-521.
    if algorithm.algorithm == OID_SIG_ECDSA_WITH_SHA512
        && KeyAlgorithm::of(key) == Some(KeyAlgorithm::Ecdsa(521))
    {
        let key = VerifyingKey::from_sec1_bytes(&info.subject_public_key.data).ok()?;
        let signature = Signature::from_der(&signature.data).ok()?;
        return key.verify(message, &signature).ok();
    }
    x509_parser::verify::verify_signature(&info, &algorithm, &signature, message).ok()
}
