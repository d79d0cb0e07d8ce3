//! What the ConfigMap shall hold.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use api::kubeconfig::{Kubeconfig, Source};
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
        Some(pem == root_ca.as_bytes() || is_subset(&pem, root_ca.as_bytes()))
    };
    root_ca.is_empty() || has_only_known() == Some(true)
}

/// Whether everything in `named` that begins like a PEM block is a certificate of `known`. The readers of joining
/// machines differ in what they make of a malformed block, so none may be skipped.
fn is_subset(named: &[u8], known: &[u8]) -> bool {
    let known = Vec::from_iter(x509::pem::certificates(known));
    let found = x509::pem::certificates(named).filter(|one| known.contains(one));
    let starts = String::from_utf8_lossy(named).matches("-----BEGIN").count();
    starts > 0 && found.count() == starts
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_that_only_some_readers_see_is_not_skipped() {
        let [old, new, foreign] =
            [b"old", b"new", b"bad"].map(|der| x509::pem::encode(x509::pem::CERTIFICATE, der));
        let known = format!("# Rotating.\n{old}{new}");
        let is_known = |named: &str| is_subset(named.as_bytes(), known.as_bytes());
        assert!(is_known(&new));
        assert!(is_known(&(new.clone() + &old).replace('\n', "\r\n")));
        assert!(!is_known(""));
        // Go resumes within the line of a stray end, and rustls also ends lines at a carriage return.
        for before in ["", "-----END ", "\r", " "] {
            assert!(!is_known(&format!("{old}{before}{foreign}")), "{before:?}");
        }
    }
}
