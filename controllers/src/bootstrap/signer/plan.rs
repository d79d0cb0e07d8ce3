//! What the ConfigMap shall hold.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use api::kubeconfig::{Kubeconfig, Source};
use api::tls::Authorities;
use client::bootstrap_token::{KUBECONFIG_KEY, SIGNATURE_PREFIX, TokenSecret};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;

/// Whether the ConfigMap names only authorities of `root_ca`, if that is set. A joining machine trusts all that are
/// signed, so signing others would hand its trust to whoever can write the ConfigMap.
pub(super) fn is_authentic(map: &ConfigMap, root_ca: &str) -> bool {
    let has_only_known = || {
        let content = map.data.as_ref()?.get(KUBECONFIG_KEY)?;
        let file = Kubeconfig::parse(content.as_bytes(), Path::new("")).ok()?;
        let Source::Bytes(pem) = file.first_cluster().ok()?.ca? else {
            return None;
        };
        let named = Authorities::from_pem(&pem).ok()?;
        let known = Authorities::from_pem(root_ca.as_bytes()).ok()?;
        let mut named = named.certificates().iter();
        Some(named.all(|one| known.certificates().contains(one)))
    };
    root_ca.is_empty() || has_only_known() == Some(true)
}

/// The data with a signature of each token that signs now, and of no other; none if it is so
/// already, or there is nothing to sign. Unless it `is_authentic`, it only keeps the valid signatures that it has.
pub(super) fn signed(
    map: &ConfigMap,
    tokens: &[Arc<TokenSecret>],
    is_authentic: bool,
    now: Timestamp,
) -> Option<BTreeMap<String, String>> {
    let data = map.data.as_ref()?;
    let content = data.get(KUBECONFIG_KEY)?;
    let mut signed = data.clone();
    signed.retain(|key, _| !key.starts_with(SIGNATURE_PREFIX));
    for token in tokens.iter().filter_map(|secret| secret.signing(now)) {
        let key = format!("{SIGNATURE_PREFIX}{}", token.id);
        let signature = token.sign(content);
        if is_authentic || data.get(&key) == Some(&signature) {
            signed.insert(key, signature);
        }
    }
    (signed != *data).then_some(signed)
}
