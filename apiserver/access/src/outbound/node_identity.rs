//! Verification of the serving certificates of Trireme's node agents.
//!
//! A node chooses the addresses in its certificate, so they prove nothing. The certificate must
//! chain to a node serving authority and have the node's user name as its common name.

use std::time::SystemTime;

use api::doc::Doc;
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::ParsedCertificate;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, UnixTime};

/// `true` on a Node whose agent serves a certificate of the node serving authority.
const ANNOTATION: &str = "trireme.io/verified-serving-certificate";
/// The ConfigMap in `kube-system` in which the controllers publish the authorities.
pub const AUTHORITIES: &str = "trireme-node-serving-ca";

/// The identity that a node's serving certificate must prove.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeIdentity {
    common_name: String,
    /// PEM; empty if none are published, in which case no certificate is valid.
    authorities: String,
}

impl NodeIdentity {
    /// The identity of a Node, if it announces a verifiable certificate. `authorities` returns the
    /// node serving authorities, as PEM.
    pub fn announced(node: &Doc, authorities: impl FnOnce() -> String) -> Option<Self> {
        let node = node.root();
        if node.text(&["metadata", "annotations", ANNOTATION]) != "true" {
            return None;
        }
        Some(Self {
            common_name: api::user_name::of_node(node.text(&["metadata", "name"])),
            authorities: authorities(),
        })
    }

    /// Verifies a chain whose first certificate is the node's.
    pub fn verify(&self, chain: &[CertificateDer<'_>], now: SystemTime) -> Result<(), String> {
        let mut roots = RootCertStore::empty();
        let authorities = CertificateDer::pem_slice_iter(self.authorities.as_bytes());
        roots.add_parsable_certificates(authorities.flatten());
        if roots.is_empty() {
            return Err(format!(
                "this master cannot read its keys, or ConfigMap kube-system/{AUTHORITIES} holds no certificate authority"
            ));
        }
        let (leaf, intermediates) = chain.split_first().ok_or("the node sent no certificate")?;
        api::tls::check_subjects(leaf, intermediates).map_err(|error| error.to_string())?;
        let now = now.duration_since(SystemTime::UNIX_EPOCH);
        let now = UnixTime::since_unix_epoch(now.unwrap_or_default());
        let algorithms = x509::crypto_provider()
            .signature_verification_algorithms
            .all;
        ParsedCertificate::try_from(leaf)
            .and_then(|leaf| {
                verify_server_cert_signed_by_trust_anchor(
                    &leaf,
                    &roots,
                    intermediates,
                    now,
                    algorithms,
                )
            })
            .map_err(|error| error.to_string())?;
        let subject = x509::Subject::of_certificate(leaf).map_err(|error| error.to_string())?;
        let found = subject.common_name();
        let expected = &self.common_name;
        if found != expected {
            return Err(format!("certificate is for {found:?}, not {expected:?}"));
        }
        Ok(())
    }
}

/// Fails if a node that proves no identity has given another node's address: a right to its proxy would then reach that
/// node. The certificate needs no verification, since the other node has chosen it.
pub fn reject_other_node(node: &str, chain: &[CertificateDer<'_>]) -> Result<(), String> {
    let leaf = chain.first();
    let subject = leaf.and_then(|leaf| x509::Subject::of_certificate(leaf).ok());
    match api::user_name::node(subject.unwrap_or_default().common_name()) {
        Some(other) if other != node => {
            Err(format!("certificate is for node {other:?}, not {node:?}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_not_trusted_while_no_authority_is_published() {
        let node = |value: &str| {
            let metadata = format!(r#"{{"name":"n","annotations":{{"{ANNOTATION}":"{value}"}}}}"#);
            Doc::literal(&format!(r#"{{"metadata":{metadata}}}"#))
        };
        assert_eq!(NodeIdentity::announced(&node(""), String::new), None);
        let identity = NodeIdentity::announced(&node("true"), String::new).unwrap();
        let error = identity.verify(&[], SystemTime::UNIX_EPOCH).unwrap_err();
        assert!(error.ends_with("holds no certificate authority"), "{error}");
    }
}
