//! TLS of the server: certificates reloaded when they change, clients' certificates left to
//! authentication, which looks at them when a request comes and not when a connection begins.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::tls::{Authorities, Verifier, server_builder};
use arc_swap::ArcSwap;
use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use seams::{Disk, Tasks};
use tokio_rustls::TlsAcceptor;

/// The protocol versions and cipher suites that a server accepts.
#[derive(Debug, Clone, Default)]
pub struct Policy {
    /// Reject TLS 1.2.
    pub requires_tls13: bool,
    /// The cipher suites of TLS 1.2, by IANA name; empty allows all. As in Go, those of TLS 1.3 are always allowed.
    pub cipher_suites: Vec<String>,
}

impl Policy {
    /// An acceptor with a fixed certificate chain and key, in PEM.
    ///
    /// # Errors
    ///
    /// If they cannot be used.
    pub fn acceptor(&self, cert: &[u8], key: &[u8]) -> io::Result<TlsAcceptor> {
        Ok(TlsAcceptor::from(Arc::new(config(cert, key, self)?)))
    }
}

/// The certificate that the server shows.
#[derive(Clone)]
pub struct Tls {
    files: Arc<(PathBuf, PathBuf)>,
    policy: Policy,
    current: Arc<ArcSwap<ServerConfig>>,
}

impl Tls {
    /// Loads certificate chain and key.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or used.
    pub fn load(cert: &Path, key: &Path, disk: &dyn Disk) -> io::Result<Self> {
        Self::load_with(cert, key, Policy::default(), disk)
    }

    /// Like [`Self::load`], with restricted versions and cipher suites.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or used.
    pub fn load_with(cert: &Path, key: &Path, policy: Policy, disk: &dyn Disk) -> io::Result<Self> {
        let config = read(cert, key, &policy, disk)?;
        Ok(Self {
            policy,
            files: Arc::new((cert.to_path_buf(), key.to_path_buf())),
            current: Arc::new(ArcSwap::from_pointee(config)),
        })
    }

    /// Who accepts connections with the current certificate.
    pub fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(self.current.load_full())
    }

    /// The configuration of one handshake, which names the authorities of client certificates. It shares the key and
    /// the session cache.
    pub(crate) fn suggesting(&self, bundles: &[Arc<Authorities>]) -> io::Result<ServerConfig> {
        let shared = self.current.load();
        let mut config = server_builder(self.policy.requires_tls13, &self.policy.cipher_suites)
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::new(Verifier::suggesting(bundles)))
            .with_cert_resolver(shared.cert_resolver.clone());
        config.alpn_protocols.clone_from(&shared.alpn_protocols);
        config.session_storage = shared.session_storage.clone();
        Ok(config)
    }

    /// Reloads the files whenever they change, until the tasks end.
    pub fn watch(&self, disk: Arc<dyn Disk>, tasks: &Tasks) {
        let tls = self.clone();
        let paths = vec![self.files.0.clone(), self.files.1.clone()];
        seams::follow_files(paths, disk, tasks, move |disk| {
            let config = read(&tls.files.0, &tls.files.1, &tls.policy, disk);
            tls.current
                .store(Arc::new(config.map_err(|error| error.to_string())?));
            Ok(())
        });
    }
}

fn read(cert: &Path, key: &Path, policy: &Policy, disk: &dyn Disk) -> io::Result<ServerConfig> {
    let (chain, secret) = (disk.read_text(cert)?, disk.read_text(key)?);
    config(chain.as_bytes(), secret.as_bytes(), policy)
}

fn config(cert: &[u8], key: &[u8], policy: &Policy) -> io::Result<ServerConfig> {
    let invalid = |error: String| io::Error::new(io::ErrorKind::InvalidData, error);
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(cert).collect();
    let chain = chain.map_err(|error| invalid(format!("certificate: {error}")))?;
    let key = PrivateKeyDer::from_pem_slice(key);
    let key = key.map_err(|error| invalid(format!("private key: {error}")))?;
    let mut config = server_builder(policy.requires_tls13, &policy.cipher_suites)
        .map_err(|error| invalid(error.to_string()))?
        .with_client_cert_verifier(Arc::new(Verifier::any_certificate()))
        .with_single_cert(chain, key)
        .map_err(|error| invalid(error.to_string()))?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}
