//! Keys that sign service account tokens.

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384};
use rsa::pkcs8::EncodePrivateKey;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey;

use super::PkiError;

/// The algorithm and size of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenAlgorithm {
    /// RS256, with a modulus of so many bits.
    Rsa(usize),
    /// ECDSA on P-256.
    Es256,
    /// ECDSA on P-384.
    Es384,
}

impl TokenAlgorithm {
    /// As in kubeadm. Some identity federations verify nothing else.
    pub(super) const DEFAULT: Self = Self::Rsa(2048);

    /// The algorithm of the first private key in a PEM file, which is the one that signs.
    pub(crate) fn of(pem: &[u8]) -> Option<Self> {
        let key = PrivateKeyDer::from_pem_slice(pem).ok()?;
        let key = rustls::crypto::ring::sign::any_supported_type(&key).ok()?;
        let public = key.public_key()?;
        let (_, info) = SubjectPublicKeyInfo::from_der(&public).ok()?;
        match info.parsed().ok()? {
            PublicKey::RSA(key) => Some(Self::Rsa(key.key_size())),
            PublicKey::EC(point) if point.key_size() == 256 => Some(Self::Es256),
            PublicKey::EC(point) if point.key_size() == 384 => Some(Self::Es384),
            _ => None,
        }
    }

    /// A new private key followed by its public key, as PEM. A stock kube-apiserver needs the latter.
    pub(crate) fn generate(self) -> Result<String, PkiError> {
        let key = match self {
            Self::Rsa(bits) => KeyPair::try_from(generate_rsa(bits).map_err(PkiError::Rsa)?),
            Self::Es256 => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256),
            Self::Es384 => KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384),
        };
        let key = key.map_err(|source| PkiError::Issue {
            subject: "service accounts".into(),
            source,
        })?;
        Ok(key.serialize_pem() + &key.public_key_pem())
    }
}

/// A key in PKCS #8.
fn generate_rsa(bits: usize) -> rsa::Result<Vec<u8>> {
    let key = rsa::PrivateKey::new(&mut rand::rngs::SysRng, bits)?;
    Ok(key.to_pkcs8_der()?.as_bytes().to_vec())
}

#[cfg(test)]
mod tests {
    use super::TokenAlgorithm::{self, Es256, Es384, Rsa};

    #[test]
    fn the_first_key_of_a_file_names_the_algorithm() {
        let older = Es256.generate().unwrap();
        for algorithm in [Rsa(2048), Es256, Es384] {
            let file = algorithm.generate().unwrap() + &older;
            assert_eq!(TokenAlgorithm::of(file.as_bytes()), Some(algorithm));
        }
        assert_eq!(TokenAlgorithm::of(b"text"), None);
    }
}
