//! PodCertificateRequests: an immutable spec, and a status that a signer writes once. Admission checks the identities in
//! the spec, and the signer's permission.

use api::values::base64;
use x509::{KeyAlgorithm, Request};

use super::pod_certificate;
use crate::kinds::conditions;
use crate::kinds::facts::{Facts, Status, subdomain};
use crate::strategy::Cx;
use crate::validation::pod::projected::{
    CERTIFICATE_SECONDS_MIN, certificate_seconds_max, signer_name,
};
use crate::validation::{At, Errors, labels, same};

const UID_BYTES_MAX: usize = 128;
const STUB_BYTES_MAX: usize = 10 * 1024;

/// The strategy of PodCertificateRequests.
pub const POD_REQUEST: Facts = Facts {
    unconditional: false,
    status: Status::Own("{}"),
    status_keeps_metadata: true,
    create: |_, new, errors| validate_spec(errors, new.get("spec")),
    update: |_, new, old, errors| errors.immutable(new.get("spec"), old.get("spec")),
    sub_update: validate_status,
    ..Facts::PLAIN
};

fn validate_spec(errors: &mut Errors, spec: At<'_>) {
    let signer = spec.get("signerName");
    signer_name(errors, signer);
    labels::user_annotations(errors, spec.get("unverifiedUserAnnotations"));
    for (name, uid) in [
        ("podName", "podUID"),
        ("serviceAccountName", "serviceAccountUID"),
        ("nodeName", "nodeUID"),
    ] {
        errors.names(spec.get(name), subdomain);
        let uid = spec.get(uid);
        if uid.is_empty() {
            errors.invalid(uid, "must not be empty");
        } else if uid.str().len() > UID_BYTES_MAX {
            errors.too_long(uid, UID_BYTES_MAX);
        }
    }
    let seconds = spec.get("maxExpirationSeconds");
    let limit = certificate_seconds_max(signer.str());
    if !(CERTIFICATE_SECONDS_MIN..=limit).contains(&seconds.int()) {
        let detail = format!("must be in the range [{CERTIFICATE_SECONDS_MIN}, {limit}]");
        errors.invalid(seconds, detail);
    }
    let stub = spec.get("stubPKCS10Request");
    if stub.is_empty() {
        // Upstream's text, although v1 lacks the alternative.
        let detail =
            "exactly one of (stubPKCS10Request) or (pkixPublicKey, proofOfPossession) must be set";
        errors.invalid_omitted(spec, detail);
    } else if let Some(request) = parse_stub(errors, stub) {
        validate_key(errors, stub, &request);
    }
}

fn parse_stub(errors: &mut Errors, stub: At<'_>) -> Option<Request> {
    let der = base64::decode(stub.str()).unwrap_or_default();
    if der.len() > STUB_BYTES_MAX {
        errors.too_long(stub, STUB_BYTES_MAX);
        return None;
    }
    let request = Request::from_der(&der).ok();
    if request.is_none() {
        errors.invalid_omitted(stub, "must be a valid PKCS#10 CSR");
    }
    request
}

fn validate_key(errors: &mut Errors, stub: At<'_>, request: &Request) {
    use KeyAlgorithm::{Ecdsa, Ed25519, Rsa};
    match KeyAlgorithm::of(&request.public_key) {
        Some(Ed25519 | Ecdsa(256 | 384 | 521) | Rsa(3072 | 4096)) => {
            if !request.is_signed {
                errors.invalid_omitted(stub, "invalid signature");
            }
        }
        Some(Ecdsa(bits)) => {
            let detail = "elliptic public keys must use curve P256, P384, or P521";
            errors.invalid_value(stub, &*format!("curve P-{bits}"), detail);
        }
        Some(Rsa(bits)) => {
            let detail = "RSA keys must have modulus size 3072 or 4096";
            errors.invalid_value(stub, &*format!("{bits}-bit modulus"), detail);
        }
        None => {
            let detail = "unknown public key type; supported types are Ed25519, ECDSA, and RSA";
            errors.invalid_omitted(stub, detail);
        }
    }
}

fn validate_status(cx: &Cx<'_>, new: At<'_>, old: At<'_>, errors: &mut Errors) {
    let status = new.get("status");
    let list = status.get("conditions");
    // Upstream's paths have a dot before the index.
    errors.renamed("[", ".[", |errors| validate_outcome(errors, list));
    conditions::validate(errors, list);
    if !errors.is_empty() || same(status, old.get("status")) {
        return;
    }
    if !old.path(&["status", "conditions"]).is_empty() {
        let detail = "immutable after PodCertificateRequest is issued, denied, or failed";
        errors.invalid_omitted(status, detail);
    } else if list.find("type", "Issued").is_some() {
        if let Some(request) = parse_stub(errors, new.path(&["spec", "stubPKCS10Request"])) {
            pod_certificate::validate(errors, new, &request.public_key, cx.now);
        }
    } else if status
        .items()
        .any(|field| field.key() != "conditions" && !field.is_empty())
    {
        let detail = match list.is_empty() {
            true => {
                r#"status is immutable unless transitioning to "Issued", "Denied", or "Failed""#
            }
            false => {
                "non-condition status fields must be empty when denying or failing the PodCertificateRequest"
            }
        };
        errors.invalid_omitted(status, detail);
    }
}

/// A request has at most one condition, which is final.
fn validate_outcome(errors: &mut Errors, list: At<'_>) {
    const OUTCOMES: [&str; 3] = ["Issued", "Denied", "Failed"];
    let mut has_outcome = false;
    for condition in list.items() {
        let kind = condition.get("type");
        if !OUTCOMES.contains(&kind.str()) {
            errors.not_supported(kind, &OUTCOMES);
            continue;
        }
        if has_outcome {
            let detail =
                r#"There may be at most one condition with type "Issued", "Denied", or "Failed""#;
            errors.invalid(kind, detail);
        }
        has_outcome = true;
        errors.one_of(condition.get("status"), &["True"]);
    }
}
