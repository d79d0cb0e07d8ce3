//! Importing existing certificate authorities, from Trireme's `pki` directory or from kubeadm's.

use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::time::SystemTime;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::der_parser::asn1_rs::Any;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;

use super::{MasterError, SERVICE_ACCOUNT_KEY, Shared, failed};
use crate::keys::credentials;
use crate::pki::{Pair, PkiError, Validity};

/// kubeadm's authorities, and our names for them. It has one for the clients and the peers of etcd. Peers get a new
/// one, so that no client of the store is accepted as a member.
const KUBEADM: [(&str, &str); 3] = [
    ("ca", "api-ca"),
    ("etcd/ca", "ca"),
    ("front-proxy-ca", "front-proxy-ca"),
];

impl Shared {
    /// Adds the authorities and the service account key of a directory. It has Trireme's layout if it holds
    /// `api-ca.crt`, and kubeadm's otherwise. Only the API's authority is required.
    ///
    /// # Errors
    /// If that is missing, or an authority is expired or does not match its key.
    pub fn import_authorities(&mut self, dir: &Path) -> Result<(), MasterError> {
        fs::read_dir(dir).map_err(failed("read", dir))?;
        let (authorities, service_account_key) = if dir.join("api-ca.crt").exists() {
            let ours = credentials::authorities().map(|(name, _)| (name, name));
            (Vec::from_iter(ours), SERVICE_ACCOUNT_KEY)
        } else {
            (KUBEADM.to_vec(), "sa.key")
        };
        let read = |path: &Path| {
            seams::read_text(path)
                .map(String::into_bytes)
                .map_err(failed("read", path))
        };
        for (theirs, ours) in authorities {
            let pair = Pair::at(dir, theirs);
            // With an external etcd, kubeadm has that authority's certificate alone.
            let is_absent = !pair.key.exists() && (!pair.cert.exists() || theirs == "etcd/ca");
            if ours != "api-ca" && is_absent {
                continue;
            }
            let certificate = read(&pair.cert)?;
            let key = checked_key(&pair, &certificate, &read(&pair.key)?)?;
            self.files.insert(format!("pki/{ours}.crt"), certificate);
            self.files.insert(format!("pki/{ours}.key"), key);
        }
        let path = dir.join(service_account_key);
        if path.exists() {
            let key = read(&path)?;
            PrivateKeyDer::from_pem_slice(&key).map_err(|_| invalid(&path, NO_KEY))?;
            self.files.insert(format!("pki/{SERVICE_ACCOUNT_KEY}"), key);
        }
        Ok(())
    }
}

const NO_KEY: &str = "it holds no unencrypted private key in PEM";

/// The key of a usable authority in PKCS #8, the only form that we sign with.
fn checked_key(pair: &Pair, certificate: &[u8], key: &[u8]) -> Result<Vec<u8>, MasterError> {
    with_certificate(&pair.cert, certificate, |certificate| {
        if !certificate.is_ca() {
            return Err(invalid(&pair.cert, "it is not a CA certificate"));
        }
        if Validity::of(&pair.cert)?.until < SystemTime::now() {
            return Err(invalid(&pair.cert, "it has expired"));
        }
        let public = certificate.public_key();
        let key = pkcs8(key, public.raw).ok_or_else(|| invalid(&pair.key, NO_KEY))?;
        match rcgen::KeyPair::from_pem(&key) {
            Ok(parsed) if parsed.public_key_raw() == &*public.subject_public_key.data => {
                Ok(key.into_bytes())
            }
            _ => {
                let why = format!(
                    "it is not the key of {}, or not RSA (2048 to 4096 bits), P-256, P-384 or Ed25519",
                    pair.cert.display()
                );
                Err(invalid(&pair.key, &why))
            }
        }
    })
}

/// Wraps a PKCS #1 or SEC 1 key with the AlgorithmIdentifier that opens its SubjectPublicKeyInfo (RFC 5208).
fn pkcs8(pem: &[u8], public_key_info: &[u8]) -> Option<String> {
    let der = match PrivateKeyDer::from_pem_slice(pem).ok()? {
        PrivateKeyDer::Pkcs8(key) => key.secret_pkcs8_der().to_vec(),
        key => {
            let (_, info) = Any::from_der(public_key_info).ok()?;
            let (_, algorithm) = Any::from_der(info.data).ok()?;
            x509::key::to_pkcs8(key.secret_der(), &x509::der::sequence([algorithm.data]))
        }
    };
    Some(x509::pem::encode("PRIVATE KEY", &der))
}

/// The DNS names and IP addresses in a certificate file.
pub(crate) fn alternative_names(path: &Path) -> Result<Vec<String>, MasterError> {
    let pem = seams::read_text(path).map_err(failed("read", path))?;
    with_certificate(path, pem.as_bytes(), |certificate| {
        let extension = certificate.subject_alternative_name();
        let extension = extension.map_err(|error| invalid(path, &error.to_string()))?;
        let names = extension.iter().flat_map(|all| &all.value.general_names);
        let text = |name: &GeneralName<'_>| match *name {
            GeneralName::DNSName(name) => Some(name.to_string()),
            GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(bytes)
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
                .map(|address| address.to_string())
                .ok(),
            _ => None,
        };
        Ok(names.filter_map(text).collect())
    })
}

fn with_certificate<T>(
    path: &Path,
    pem: &[u8],
    read: impl FnOnce(&X509Certificate<'_>) -> Result<T, MasterError>,
) -> Result<T, MasterError> {
    let none = || invalid(path, "it holds no certificate in PEM");
    let der = CertificateDer::from_pem_slice(pem).map_err(|_| none())?;
    let (_, certificate) = X509Certificate::from_der(&der).map_err(|_| none())?;
    read(&certificate)
}

fn invalid(path: &Path, message: &str) -> MasterError {
    MasterError::Pki(PkiError::Content {
        path: path.to_path_buf(),
        message: message.into(),
    })
}
