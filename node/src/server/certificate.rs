//! Serving keys, certificates and certificate requests, without IO.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestSpec,
};
use node_base::config::Config;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};
use ring::digest::{SHA256, digest};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use seams::lock;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

/// Marks requests for the approver and signer of node serving certificates.
const REQUEST_ANNOTATION: &str = "trireme.io/node-serving";
const SIGNER: &str = "kubernetes.io/kubelet-serving";

#[derive(Debug, thiserror::Error)]
pub(crate) enum CertificateError {
    #[error(transparent)]
    Generate(#[from] rcgen::Error),
    #[error(transparent)]
    Pem(#[from] pem::Error),
    #[error(transparent)]
    Key(#[from] rustls::Error),
    #[error("the certificate {0}")]
    Unusable(&'static str),
}

type Result<T> = std::result::Result<T, CertificateError>;

/// The certificate for new connections.
#[derive(Debug)]
pub(super) struct Resolver(Mutex<Arc<CertifiedKey>>);

impl Resolver {
    pub(super) fn new(key: Arc<CertifiedKey>) -> Self {
        Self(Mutex::new(key))
    }

    pub(super) fn replace(&self, key: Arc<CertifiedKey>) {
        *lock(&self.0) = key;
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(lock(&self.0).clone())
    }
}

/// A certificate that the cluster has issued to this node.
pub(super) struct Issued {
    pub(super) key: Arc<CertifiedKey>,
    /// In Unix seconds.
    not_before: i64,
    pub(super) not_after: i64,
    /// Whether it names all current addresses of the node.
    pub(super) has_addresses: bool,
}

impl Issued {
    /// `pem` holds the chain and its key. Rejects a certificate that has expired or names another
    /// node.
    pub(super) fn parse(pem: &[u8], config: &Config, now: Timestamp) -> Result<Self> {
        let chain: std::result::Result<_, _> = CertificateDer::pem_slice_iter(pem).collect();
        let key = PrivateKeyDer::from_pem_slice(pem)?;
        let key = Arc::new(CertifiedKey::from_der(
            chain?,
            key,
            &x509::crypto_provider(),
        )?);
        let (_, leaf) = x509_parser::parse_x509_certificate(key.end_entity_cert()?)
            .map_err(|_| CertificateError::Unusable("is malformed"))?;
        let subject = x509::Subject::of_certificate(key.end_entity_cert()?);
        if !subject.is_ok_and(|subject| subject.common_name() == common_name(config)) {
            return Err(CertificateError::Unusable("names another node"));
        }
        let issued = Self {
            key: key.clone(),
            not_before: leaf.validity().not_before.timestamp(),
            not_after: leaf.validity().not_after.timestamp(),
            has_addresses: config.node_ips.iter().all(|ip| has_address(&leaf, *ip)),
        };
        match issued.is_valid(now) {
            true => Ok(issued),
            false => Err(CertificateError::Unusable("has expired")),
        }
    }

    pub(super) fn is_valid(&self, now: Timestamp) -> bool {
        now.as_second() <= self.not_after
    }

    /// Whether it is not yet valid.
    pub(super) fn is_early(&self, now: Timestamp) -> bool {
        now.as_second() < self.not_before
    }

    /// Whether `percent` of its lifetime have passed.
    pub(super) fn is_due(&self, now: Timestamp, percent: i64) -> bool {
        now.as_second() >= self.not_before + (self.not_after - self.not_before) * percent / 100
    }
}

fn has_address(certificate: &X509Certificate<'_>, address: IpAddr) -> bool {
    let octets = match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let extension = certificate.subject_alternative_name().ok().flatten();
    let name = GeneralName::IPAddress(&octets);
    extension.is_some_and(|extension| extension.value.general_names.contains(&name))
}

fn common_name(config: &Config) -> String {
    format!("system:node:{}", config.name)
}

fn params(config: &Config) -> Result<CertificateParams> {
    let mut params = CertificateParams::new([config.name.clone()])?;
    let addresses = config.node_ips.iter().copied().map(SanType::IpAddress);
    params.subject_alt_names.extend(addresses);
    let mut subject = DistinguishedName::new();
    subject.push(DnType::OrganizationName, "system:nodes");
    subject.push(DnType::CommonName, common_name(config));
    params.distinguished_name = subject;
    Ok(params)
}

/// A certificate that nobody can verify, for the time until the cluster issues one.
pub(super) fn self_signed(config: &Config) -> Result<Arc<CertifiedKey>> {
    let key = KeyPair::generate()?;
    let chain = vec![params(config)?.self_signed(&key)?.der().clone()];
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    Ok(Arc::new(CertifiedKey::from_der(
        chain,
        key,
        &x509::crypto_provider(),
    )?))
}

/// The request for a key. Its name depends only on the key, the node, its addresses and the
/// generation of the cluster's keys, so a retry finds the earlier request instead of adding one.
pub(super) fn request(
    config: &Config,
    key: &KeyPair,
    generation: &str,
) -> Result<CertificateSigningRequest> {
    let identity = (key.public_key_pem(), &config.name, &config.node_ips);
    let hash = digest(&SHA256, format!("{identity:?}{generation}").as_bytes());
    let pem = params(config)?.serialize_request(key)?.pem()?;
    let mut request = CertificateSigningRequest {
        spec: CertificateSigningRequestSpec {
            request: ByteString(pem.into_bytes()),
            signer_name: SIGNER.into(),
            usages: Some(vec!["digital signature".into(), "server auth".into()]),
            ..Default::default()
        },
        ..Default::default()
    };
    let name = format!("node-serving-{}", hex::encode(&hash.as_ref()[..10]));
    request.metadata.name = Some(name);
    request.metadata.annotations = Some([(REQUEST_ANNOTATION.into(), "true".into())].into());
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(name: &str, address: &str) -> Config {
        let mut config = Config::new(name);
        config.node_ips = vec![address.parse().unwrap()];
        config
    }

    fn day(day: u8) -> Timestamp {
        format!("2026-01-{day:02}T00:00:00Z").parse().unwrap()
    }

    /// Valid from day 1 to day 11.
    fn certificate(key: &KeyPair) -> String {
        let mut params = params(&config("a", "10.0.0.1")).unwrap();
        params.not_before = rcgen::date_time_ymd(2026, 1, 1);
        params.not_after = rcgen::date_time_ymd(2026, 1, 11);
        params.self_signed(key).unwrap().pem()
    }

    #[test]
    fn a_certificate_is_due_late_in_its_life_or_without_an_address() {
        let key = KeyPair::generate().unwrap();
        let pem = certificate(&key) + &key.serialize_pem();
        let parse = |ip| Issued::parse(pem.as_bytes(), &config("a", ip), day(2)).unwrap();
        let issued = parse("10.0.0.1");
        assert!(!issued.is_due(day(8), 80) && issued.is_due(day(9), 80));
        assert!(issued.has_addresses && !parse("10.0.0.2").has_addresses);
    }

    #[test]
    fn a_certificate_must_be_current_and_match_node_and_key() {
        let [key, other] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let is_usable = |stored: &KeyPair, name, now| {
            let pem = certificate(&key) + &stored.serialize_pem();
            Issued::parse(pem.as_bytes(), &config(name, "10.0.0.1"), now).is_ok()
        };
        assert!(is_usable(&key, "a", day(11)));
        assert!(!is_usable(&key, "a", day(12)));
        assert!(!is_usable(&key, "b", day(2)));
        assert!(!is_usable(&other, "a", day(2)));
    }
}
