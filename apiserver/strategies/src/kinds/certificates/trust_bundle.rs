//! ClusterTrustBundles. Admission checks who may write those of a signer.

use std::collections::BTreeMap;

use x509::Certificate;
use x509::pem::{self, Block};

use crate::kinds::Facts;
use crate::validation::pod::projected::signer_name;
use crate::validation::{At, Errors, names, same};

const BUNDLE_BYTES_MAX: usize = 1024 * 1024;

/// The strategy of ClusterTrustBundles.
pub const TRUST_BUNDLE: Facts = Facts {
    // The rule for names depends on the signer.
    name: |_, _| Vec::new(),
    unconditional: false,
    create: |_, new, errors| validate(errors, new, None),
    update: |_, new, old, errors| validate(errors, new, Some(old.get("spec"))),
    ..Facts::PLAIN
};

fn validate(errors: &mut Errors, new: At<'_>, old_spec: Option<At<'_>>) {
    let signer = new.path(&["spec", "signerName"]);
    for (field, is_prefix) in [("generateName", true), ("name", false)] {
        let name = new.path(&["metadata", field]);
        if !name.is_empty() {
            errors.names(name, |name| {
                names::trust_bundle(signer.str(), name, is_prefix)
            });
        }
    }
    if !signer.is_empty() {
        signer_name(errors, signer);
    }
    let bundle = new.path(&["spec", "trustBundle"]);
    if bundle.str().len() > BUNDLE_BYTES_MAX {
        errors.too_long(bundle, BUNDLE_BYTES_MAX);
    } else if old_spec.is_none_or(|old| !same(bundle, old.get("trustBundle"))) {
        for detail in bundle_errors(&pem::blocks(bundle.str().as_bytes())) {
            errors.invalid_value(bundle, "<value omitted>", detail);
        }
    }
    if let Some(old) = old_spec {
        errors.immutable(signer, old.get("signerName"));
    }
}

fn bundle_errors(blocks: &[Block]) -> Vec<String> {
    if blocks.is_empty() {
        return vec!["at least one trust anchor must be provided".into()];
    }
    let mut malformed = Vec::new();
    let mut indices = BTreeMap::<_, Vec<_>>::new();
    for (index, block) in blocks.iter().enumerate() {
        malformed.extend(anchor_error(block).map(|why| format!("entry {index} {why}")));
        indices
            .entry(&block.bytes)
            .or_default()
            .push(index.to_string());
    }
    if !malformed.is_empty() {
        return malformed;
    }
    let repeated = indices.into_values().filter(|indices| indices.len() > 1);
    repeated
        .map(|indices| format!("duplicate trust anchor (indices [{}])", indices.join(" ")))
        .collect()
}

fn anchor_error(block: &Block) -> Option<String> {
    if block.kind != pem::CERTIFICATE {
        return Some(format!("has bad block type: {}", block.kind));
    }
    if block.has_headers {
        return Some("has PEM block headers".into());
    }
    match Certificate::from_der(&block.bytes) {
        Ok(anchor) => (!anchor.is_ca).then(|| "does not have the CA bit set".into()),
        Err(_) => Some("does not parse as X.509".into()),
    }
}
