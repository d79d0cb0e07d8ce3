//! Certificate verification that accepts what Go's standard library accepts. webpki does the work, except for the
//! certificates that it rejects on principle: X.509 version 1, leaves with `CA:TRUE`, and leaves that are themselves
//! in the CA bundle. Callers read the files and the machine's authorities.

mod chain;
mod signature;

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    ServerConfig, SignatureScheme, WantsVerifier,
};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};

use chain::Usage;
use signature::ALGORITHMS;

/// Java rejects handshake messages above 32 KiB. An empty list allows any authority.
const SUBJECTS_BYTES_MAX: usize = 30 << 10;

/// Begins a server's configuration. `suites` are those of TLS 1.2, by IANA name; empty allows all. As in Go, those of
/// TLS 1.3 are always allowed.
///
/// # Errors
///
/// If rustls rejects the combination.
pub fn server_builder(
    requires_tls13: bool,
    suites: &[String],
) -> Result<ConfigBuilder<ServerConfig, WantsVerifier>, Error> {
    let mut provider = Arc::unwrap_or_clone(x509::crypto_provider());
    provider.cipher_suites.retain(|suite| {
        let is_listed = |name: &String| suite.suite().as_str() == Some(name.as_str());
        suite.tls13().is_some() || suites.is_empty() || suites.iter().any(is_listed)
    });
    let versions: &[_] = if requires_tls13 {
        &[&TLS13]
    } else {
        &[&TLS13, &TLS12]
    };
    ServerConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(versions)
}

/// A CA bundle.
#[derive(Debug)]
pub struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
}

impl Authorities {
    /// The certificates of a PEM file.
    ///
    /// # Errors
    ///
    /// If there is none, or one is malformed.
    pub fn from_pem(pem: &[u8]) -> Result<Self, String> {
        let certificates = certificates(pem).map_err(|why| format!("CA bundle: {why}"))?;
        let count = certificates.len();
        let authorities = Self::new(certificates);
        match authorities.roots.len() == count {
            true => Ok(authorities),
            false => Err("CA bundle: a certificate is malformed".into()),
        }
    }

    /// These certificates, apart from malformed ones.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self {
            certificates,
            roots: Arc::new(roots),
        }
    }

    /// The certificates.
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    /// Verifies a client's certificate.
    ///
    /// # Errors
    ///
    /// The reason why it is not trusted.
    pub fn verify_client(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        check_subjects(leaf, intermediates)?;
        let verifier =
            WebPkiClientVerifier::builder_with_provider(self.roots.clone(), provider()).build();
        let verifier = verifier.map_err(|error| Error::General(error.to_string()))?;
        let verified = verifier
            .verify_client_cert(leaf, intermediates, now)
            .map(drop);
        verified.or_else(|error| {
            chain::verify(
                leaf,
                intermediates,
                &self.certificates,
                Usage::Client,
                now,
                error,
            )
        })
    }

    fn verify_server(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        check_subjects(leaf, intermediates)?;
        // Version 1 fails here, as in Go: it has no subject alternative names.
        let parsed = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            ALGORITHMS.all,
        )
        .or_else(|error| {
            chain::verify(
                leaf,
                intermediates,
                &self.certificates,
                Usage::Server,
                now,
                error,
            )
        })?;
        verify_server_name(&parsed, name)
    }
}

/// Rejects a chain in which any subject is malformed, as Go does; webpki takes subjects for opaque bytes. Release 0.2.0 could
/// be made to sign a subject with a wrong length, after which the requester chose the rest of the certificate, even `CA:TRUE`.
///
/// # Errors
///
/// The first fault.
pub fn check_subjects(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
) -> Result<(), Error> {
    let check = |certificate: &[u8]| match x509::Subject::of_certificate(certificate) {
        Ok(_) => Ok(()),
        Err(error) => Err(Error::General(error.to_string())),
    };
    check(leaf)?;
    intermediates.iter().try_for_each(|one| check(one))
}

/// Verifies peers against a CA bundle. Without one it checks only that the peer holds its certificate's key.
/// Clients may always connect without a certificate.
#[derive(Debug)]
pub struct Verifier {
    authorities: Option<Arc<Authorities>>,
    subjects: Vec<DistinguishedName>,
}

impl Verifier {
    /// A verifier that trusts these authorities.
    pub fn new(authorities: Arc<Authorities>) -> Self {
        Self {
            subjects: authorities.roots.subjects(),
            authorities: Some(authorities),
        }
    }

    /// A verifier that accepts any certificate.
    pub fn any_certificate() -> Self {
        Self {
            authorities: None,
            subjects: Vec::new(),
        }
    }

    /// The same for a server that names authorities, so that clients can choose among their certificates.
    pub fn suggesting(bundles: &[Arc<Authorities>]) -> Self {
        let mut subjects: Vec<_> = bundles
            .iter()
            .flat_map(|one| one.roots.subjects())
            .collect();
        let bytes: usize = subjects.iter().map(|name| name.as_ref().len() + 2).sum();
        if bytes > SUBJECTS_BYTES_MAX {
            subjects.clear();
        }
        Self {
            authorities: None,
            subjects,
        }
    }
}

/// A client's TLS configuration, with an optional certificate chain and key in PEM.
///
/// # Errors
///
/// If the certificate or key is malformed or unsupported, or they do not match.
pub fn client_config(
    verifier: Verifier,
    certificate: Option<(&[u8], &[u8])>,
) -> Result<ClientConfig, String> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let Some((chain, key)) = certificate else {
        return Ok(builder.with_no_client_auth());
    };
    let key = certified_key(chain, key).map_err(|why| format!("client certificate: {why}"))?;
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))))
}

/// rustls compares key and certificate with webpki, which cannot parse version 1.
fn certified_key(chain: &[u8], key: &[u8]) -> Result<CertifiedKey, String> {
    let chain = certificates(chain)?;
    let key =
        PrivateKeyDer::from_pem_slice(key).map_err(|error| format!("private key: {error}"))?;
    let key =
        rustls::crypto::ring::sign::any_supported_type(&key).map_err(|error| error.to_string())?;
    let leaf = chain::parse(&chain[0]).map_err(|error| error.to_string())?;
    if key
        .public_key()
        .is_some_and(|public| *public != *leaf.public_key().raw)
    {
        return Err("the private key does not match the certificate".into());
    }
    Ok(CertifiedKey::new(chain, key))
}

/// The certificates of a PEM file; at least one.
fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    // A `caBundle` or a kubeconfig may hold the raw bytes of a file, which need not be text between the blocks.
    let pem = pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(pem);
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let found = Some(found.map_err(|error| error.to_string())?).filter(|found| !found.is_empty());
    found.ok_or_else(|| "no PEM certificate found".to_string())
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        signature_verification_algorithms: *ALGORITHMS,
        ..Arc::unwrap_or_clone(x509::crypto_provider())
    })
}

/// The methods that both verifier traits have.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            signature::verify_tls12(message, certificate, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            signature::verify_tls13(message, certificate, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            ALGORITHMS.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(authorities) = &self.authorities {
            authorities.verify_server(leaf, intermediates, name, now)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Some(authorities) = &self.authorities {
            authorities.verify_client(leaf, intermediates, now)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

#[cfg(test)]
mod tests;
