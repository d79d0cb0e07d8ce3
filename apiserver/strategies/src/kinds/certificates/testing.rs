//! Valid ClusterTrustBundles and PodCertificateRequests for tests.
#![allow(clippy::unwrap_used, missing_docs, reason = "for tests")]

use std::time::Duration;

use api::values::base64;
use api::values::time::{self, Moment, Precision};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, SanType};
use serde_json::{Value, json};

pub const SIGNER: &str = "a.io/s";

/// A new CA certificate in PEM.
pub fn authority() -> String {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.self_signed(&key()).unwrap().pem()
}

pub fn key() -> KeyPair {
    KeyPair::generate().unwrap()
}

pub fn encoded(bytes: &[u8]) -> String {
    let mut text = String::new();
    base64::encode(bytes, &mut text);
    text
}

pub fn bundle() -> Value {
    json!({"apiVersion": "certificates.k8s.io/v1", "kind": "ClusterTrustBundle",
        "metadata": {"name": "a.io:s:x"}, "spec": {"signerName": SIGNER, "trustBundle": authority()}})
}

pub fn request(key: &KeyPair) -> Value {
    let stub = CertificateParams::default().serialize_request(key).unwrap();
    json!({"apiVersion": "certificates.k8s.io/v1", "kind": "PodCertificateRequest", "metadata": {"name": "x"},
        "spec": {"signerName": SIGNER, "podName": "p", "podUID": "1", "nodeName": "n", "nodeUID": "2",
            "serviceAccountName": "default", "serviceAccountUID": "3",
            "maxExpirationSeconds": 86400, "stubPKCS10Request": encoded(stub.der())}})
}

/// A status with only a condition.
pub fn outcome(kind: &str) -> Value {
    json!({"conditions": [{"type": kind, "status": "True", "reason": "R", "message": "m",
        "lastTransitionTime": "2024-01-01T00:00:00Z"}]})
}

/// A status with a certificate that is valid from `start`.
pub fn issued(key: &KeyPair, start: &str, seconds: u64, names: &[SanType]) -> Value {
    let start = time::parse(start, Precision::Seconds).unwrap().seconds;
    let mut params = CertificateParams::default();
    params.subject_alt_names = names.to_vec();
    params.not_before = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(start as u64);
    params.not_after = params.not_before + Duration::from_secs(seconds);
    let mut status = outcome("Issued");
    status["certificateChain"] = params.self_signed(key).unwrap().pem().into();
    for (field, offset) in [
        ("notBefore", 0),
        ("beginRefreshAt", 600),
        ("notAfter", seconds),
    ] {
        let seconds = start + offset as i64;
        status[field] = Moment { seconds, nanos: 0 }.text(Precision::Seconds).into();
    }
    status
}
