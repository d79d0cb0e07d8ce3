//! The node serving authority, and the controller that publishes its certificate.
//!
//! Node agents choose the addresses in their serving certificates, and nobody reviews them. Signed by
//! the cluster's authority, such a certificate would let a node pose as an API server. The separate
//! authority is derived from the cluster's signing key, so all masters have the same one without
//! exchanging or storing a key. API servers read its certificate from a ConfigMap.

use std::time::Duration;

use async_trait::async_trait;
use client::{Informer, Queue, Selection, Subscription};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::PostParams;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, KeyUsagePurpose};
use ring::hmac;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;

use crate::context::Context;
use crate::controller::{Again, Controller, Error};

const NAMESPACE: &str = "kube-system";
/// The name of the ConfigMap and of the authority. It is also an input of the derivation.
const NAME: &str = "trireme-node-serving-ca";
const KEY: &str = "ca.crt";
/// The PKCS#8 encoding of an Ed25519 key, up to its 32 bytes of seed (RFC 8410).
const ED25519_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// How soon a replaced signing key is noticed.
const RESYNC: Duration = Duration::from_secs(60);

/// The authority, as PEM.
pub(super) struct Derived {
    pub(super) certificate: String,
    pub(super) key: String,
}

/// The certificate, in PEM, of the node serving authority that belongs to a signing key.
///
/// # Errors
/// If the key cannot be read.
pub fn node_serving_authority(signing_key: &[u8]) -> Result<String, String> {
    let derived = derive(signing_key).map_err(|error| error.to_string())?;
    Ok(derived.certificate)
}

/// Derives the authority from the cluster's signing key. Ed25519 signatures are deterministic and the
/// validity is fixed, so the certificate is always the same.
pub(super) fn derive(signing_key: &[u8]) -> Result<Derived, Error> {
    let failed = |error: &dyn std::fmt::Display| {
        Error::other(format!("cannot derive the node serving authority: {error}"))
    };
    let secret = PrivateKeyDer::from_pem_slice(signing_key).map_err(|error| failed(&error))?;
    let secret = hmac::Key::new(hmac::HMAC_SHA256, secret.secret_der());
    let seed = hmac::sign(&secret, NAME.as_bytes());
    let key = KeyPair::try_from([ED25519_PREFIX, seed.as_ref()].concat());
    let key = key.map_err(|error| failed(&error))?;
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, NAME);
    params.not_before = rcgen::date_time_ymd(2000, 1, 1);
    params.not_after = rcgen::date_time_ymd(4000, 1, 1);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let certificate = params.self_signed(&key).map_err(|error| failed(&error))?;
    Ok(Derived {
        certificate: certificate.pem(),
        key: key.serialize_pem(),
    })
}

/// Keeps the certificate in the ConfigMap. Certificates of earlier signing keys stay, because nodes
/// serve what those issued until they renew. It has a single key.
pub(crate) struct Publisher {
    context: Context,
    maps: Informer<ConfigMap>,
    _subscription: Subscription,
}

#[async_trait]
impl Controller for Publisher {
    type Key = ();

    fn start(context: &Context, queue: &Queue<()>) -> Self {
        let maps = context.informers.selected::<ConfigMap>(Selection {
            namespace: Some(NAMESPACE.into()),
            fields: Some(format!("metadata.name={NAME}")),
            ..Selection::default()
        });
        queue.add(());
        Self {
            context: context.clone(),
            _subscription: maps.wake(queue, |_, _| Some(())),
            maps,
        }
    }

    async fn sync(&self, (): &()) -> Result<Again, Error> {
        let Some(signer) = &self.context.settings.signer else {
            return Ok(Again::Done);
        };
        let (_, signing_key) = super::read_signer(&self.context, signer).await?;
        let certificate = derive(&signing_key)?.certificate;
        let existing = self.maps.get(NAMESPACE, NAME);
        let mut map = existing.as_deref().cloned().unwrap_or_default();
        map.metadata.name = Some(NAME.into());
        let bundle = map
            .data
            .get_or_insert_default()
            .entry(KEY.into())
            .or_default();
        if !bundle.contains(certificate.trim_end()) {
            bundle.insert_str(0, &certificate);
            let api = Api::<ConfigMap>::namespaced(self.context.client.clone(), NAMESPACE);
            match existing {
                Some(_) => api.replace(NAME, &PostParams::default(), &map).await?,
                None => api.create(&PostParams::default(), &map).await?,
            };
        }
        Ok(Again::After(RESYNC))
    }

    fn resync_keys(&self) -> Vec<()> {
        vec![()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A change of the derivation would make masters of two releases disagree.
    #[test]
    fn the_authority_depends_on_the_signing_key_alone() {
        let signing_key = |seed| {
            let key = KeyPair::try_from([ED25519_PREFIX, &[seed; 32]].concat());
            key.unwrap().serialize_pem()
        };
        let derived = |seed| derive(signing_key(seed).as_bytes()).unwrap();
        assert_eq!(derived(1).certificate, derived(1).certificate);
        assert_ne!(derived(1).key, derived(2).key);
        let expected = "MC4CAQAwBQYDK2VwBCIEIFpV8pD1JGGHXtHP95i6WcCsVgVUk1xBcZg2Eorrh+VL";
        assert_eq!(derived(1).key.lines().nth(1), Some(expected));
        assert!(derive(b"no key").is_err());
    }
}
