//! Signatures by a certificate's key, for certificates of any version: ring's algorithms and ECDSA on P-521.

use std::sync::LazyLock;

use p521::ecdsa::signature::Verifier as _;
use p521::ecdsa::{Signature, VerifyingKey};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::sign::public_key_to_spki;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use rustls_pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::public_key::PublicKey;

use super::chain::{parse, rejected};

type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

/// ring verifies no smaller RSA keys.
const RSA_MIN_BITS: usize = 2048;
const P521: Algorithms = &[&EcdsaP521];

/// The algorithms that signatures may have.
pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let ring = x509::crypto_provider().signature_verification_algorithms;
    let scheme = [(SignatureScheme::ECDSA_NISTP521_SHA512, P521)];
    WebPkiSupportedAlgorithms {
        all: [ring.all, P521].concat().leak(),
        mapping: [ring.mapping, &scheme].concat().leak(),
    }
});

pub(super) fn verify_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = parse(certificate)?;
    check_key_size(&certificate)?;
    let mut schemes = ALGORITHMS.mapping.iter();
    match schemes.find(|(scheme, _)| *scheme == signed.scheme) {
        Some((_, algorithms))
            if has_signed(&certificate, algorithms, message, signed.signature()) =>
        {
            Ok(HandshakeSignatureValid::assertion())
        }
        _ => Err(CertificateError::BadSignature.into()),
    }
}

pub(super) fn verify_tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = parse(certificate)?;
    check_key_size(&certificate)?;
    let key = certificate.public_key().raw.into();
    verify_tls13_signature_with_raw_key(message, &key, signed, &ALGORITHMS)
}

/// Whether the signature is that of the certificate's key, by one of the algorithms.
pub(super) fn has_signed(
    signer: &X509Certificate<'_>,
    algorithms: Algorithms,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let info = signer.public_key();
    let key = &*info.subject_public_key.data;
    algorithms.iter().any(|algorithm| {
        *public_key_to_spki(&algorithm.public_key_alg_id(), key) == *info.raw
            && algorithm.verify_signature(key, message, signature).is_ok()
    })
}

/// Names the reason for what would otherwise look like a bad signature.
pub(super) fn check_key_size(certificate: &X509Certificate<'_>) -> Result<(), Error> {
    let Ok(PublicKey::RSA(key)) = certificate.public_key().parsed() else {
        return Ok(());
    };
    match key.modulus.iter().skip_while(|byte| **byte == 0).count() * 8 {
        bits @ ..RSA_MIN_BITS => Err(rejected(
            certificate,
            &format!("has an RSA key of {bits} bits; at least {RSA_MIN_BITS} are required"),
        )),
        _ => Ok(()),
    }
}

#[derive(Debug)]
struct EcdsaP521;

impl SignatureVerificationAlgorithm for EcdsaP521 {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(key).map_err(|_| InvalidSignature)?;
        let signature = Signature::from_der(signature).map_err(|_| InvalidSignature)?;
        key.verify(message, &signature)
            .map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_SHA512
    }
}
