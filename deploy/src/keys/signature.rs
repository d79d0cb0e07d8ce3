//! Detached signatures, in base64, by the key of a certificate. The caller begins each message with its purpose.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use rustls::SignatureScheme;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;

const SCHEMES: [(SignatureScheme, &dyn VerificationAlgorithm); 4] = [
    (
        SignatureScheme::ECDSA_NISTP256_SHA256,
        &signature::ECDSA_P256_SHA256_ASN1,
    ),
    (
        SignatureScheme::ECDSA_NISTP384_SHA384,
        &signature::ECDSA_P384_SHA384_ASN1,
    ),
    (SignatureScheme::ED25519, &signature::ED25519),
    (
        SignatureScheme::RSA_PSS_SHA256,
        &signature::RSA_PSS_2048_8192_SHA256,
    ),
];

/// `None` if the key, which is PEM, cannot sign.
pub(super) fn sign(key: &[u8], message: &str) -> Option<String> {
    let key = PrivateKeyDer::from_pem_slice(key).ok()?;
    let key = rustls::crypto::ring::sign::any_supported_type(&key).ok()?;
    let signer = key.choose_scheme(&SCHEMES.map(|(scheme, _)| scheme))?;
    Some(STANDARD.encode(signer.sign(message.as_bytes()).ok()?))
}

/// Whether the key of a certificate, which is DER, made the signature.
pub(super) fn is_valid(certificate: &[u8], message: &str, signature: &str) -> bool {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else {
        return false;
    };
    let Ok(signature) = STANDARD.decode(signature) else {
        return false;
    };
    let key = &certificate.public_key().subject_public_key.data;
    SCHEMES.iter().any(|(_, algorithm)| {
        let key = UnparsedPublicKey::new(*algorithm, key);
        key.verify(message.as_bytes(), &signature).is_ok()
    })
}
