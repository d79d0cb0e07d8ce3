//! The private key of a pod certificate, and the stub PKCS #10 request that proves its possession.

use p521::ecdsa::signature::Signer as _;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PublicKeyData, SigningKey};
use ring::rand::{SecureRandom, SystemRandom};
use rsa::pkcs8::EncodePrivateKey;
use rustls_pki_types::{AlgorithmIdentifier, alg_id};
use x509::der::{self, OCTET_STRING};
use x509::key::to_pkcs8;
use x509::pem;

pub(super) struct Key {
    /// PKCS #8.
    pub(super) pem: String,
    /// DER, with an empty subject and no attributes.
    pub(super) stub_request: Vec<u8>,
}

impl Key {
    /// Blocks. `None` for an unknown type, or if the system has no randomness.
    pub(super) fn generate(key_type: &str) -> Option<Self> {
        let ecdsa = |curve| KeyPair::generate_for(curve).ok();
        let (pair, algorithm) = match key_type {
            "RSA3072" => (rsa_pair(3072)?, alg_id::RSA_PKCS1_SHA256),
            "RSA4096" => (rsa_pair(4096)?, alg_id::RSA_PKCS1_SHA256),
            "ECDSAP256" => (ecdsa(&PKCS_ECDSA_P256_SHA256)?, alg_id::ECDSA_SHA256),
            "ECDSAP384" => (ecdsa(&PKCS_ECDSA_P384_SHA384)?, alg_id::ECDSA_SHA384),
            "ECDSAP521" => return Self::generate_p521(),
            "ED25519" => (ed25519_pair()?, alg_id::ED25519),
            _ => return None,
        };
        let info = request_info(pair.subject_public_key_info());
        let signature = pair.sign(&info).ok()?;
        Some(Self::new(
            pair.serialized_der(),
            info,
            algorithm,
            &signature,
        ))
    }

    /// ring lacks this curve.
    fn generate_p521() -> Option<Self> {
        let mut scalar = random::<66>()?;
        // 521 bits. The chance that they are not below the group's order is about 2^-260.
        scalar[0] &= 1;
        let key = p521::ecdsa::SigningKey::from_slice(&scalar).ok()?;
        let point = der::bits(key.verifying_key().to_sec1_point(false).as_bytes());
        let curve = der::sequence([alg_id::ECDSA_P521]);
        let sec1 = der::sequence([
            der::unsigned(&[1]),
            der::value(OCTET_STRING, &scalar),
            der::explicit(1, &point),
        ]);
        let info = request_info(der::sequence([&curve, &point]));
        let signature: p521::ecdsa::Signature = key.try_sign(&info).ok()?;
        let (r, s) = signature.split_bytes();
        let signature = der::sequence([der::unsigned(&r), der::unsigned(&s)]);
        Some(Self::new(
            &to_pkcs8(&sec1, &curve),
            info,
            alg_id::ECDSA_SHA512,
            &signature,
        ))
    }

    fn new(pkcs8: &[u8], info: Vec<u8>, algorithm: AlgorithmIdentifier, signature: &[u8]) -> Self {
        Self {
            pem: pem::encode("PRIVATE KEY", pkcs8),
            stub_request: der::sequence([info, der::sequence([algorithm]), der::bits(signature)]),
        }
    }
}

/// The signed part of the request.
fn request_info(public_key: Vec<u8>) -> Vec<u8> {
    let subject = der::sequence::<&[u8]>([]);
    let attributes = der::explicit(0, &[]);
    der::sequence([der::unsigned(&[0]), subject, public_key, attributes])
}

fn rsa_pair(bits: usize) -> Option<KeyPair> {
    let key = rsa::PrivateKey::new(&mut rand::rngs::SysRng, bits).ok()?;
    KeyPair::try_from(key.to_pkcs8_der().ok()?.as_bytes()).ok()
}

/// ring would generate version 2 of PKCS #8, which OpenSSL 3.0 cannot read.
fn ed25519_pair() -> Option<KeyPair> {
    let seed = der::value(OCTET_STRING, &random::<32>()?);
    KeyPair::try_from(to_pkcs8(&seed, &der::sequence([alg_id::ED25519]))).ok()
}

fn random<const N: usize>() -> Option<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    fn check_with_openssl(key_type: &str, description: &str) {
        let key = Key::generate(key_type).unwrap();
        assert!(
            x509::Request::from_der(&key.stub_request)
                .unwrap()
                .is_signed
        );
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("key"), key.pem).unwrap();
        fs::write(dir.path().join("request"), key.stub_request).unwrap();
        let openssl = |args: &str| {
            let output = Command::new("openssl")
                .args(args.split(' '))
                .current_dir(&dir)
                .output()
                .unwrap();
            assert!(output.status.success(), "{key_type}: {output:?}");
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
        };
        assert!(openssl("pkey -in key -check -noout -text").contains(description));
        let request = openssl("req -in request -inform DER -noout -verify -pubkey");
        assert!(request.contains("verify OK"), "{key_type}: {request}");
        assert!(request.contains(&openssl("pkey -in key -pubout")));
    }

    #[test]
    fn each_key_is_new_and_signs_its_request() {
        for key_type in ["ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"] {
            let key = Key::generate(key_type).unwrap();
            assert!(
                x509::Request::from_der(&key.stub_request)
                    .unwrap()
                    .is_signed
            );
            assert_ne!(key.pem, Key::generate(key_type).unwrap().pem);
        }
        assert!(Key::generate("RSA1024").is_none());
    }

    #[test]
    #[ignore = "generates large RSA keys, and needs openssl"]
    fn soak_openssl_reads_the_keys_and_verifies_their_requests() {
        check_with_openssl("ECDSAP256", "P-256");
        check_with_openssl("ECDSAP384", "P-384");
        check_with_openssl("ECDSAP521", "P-521");
        check_with_openssl("ED25519", "ED25519");
        check_with_openssl("RSA3072", "3072 bit");
        check_with_openssl("RSA4096", "4096 bit");
    }
}
