//! The validation of ClusterTrustBundles and PodCertificateRequests, where `testdata/maximal/` cannot express it.

use api::minor::Minor;
use api::values::base64;
use rcgen::SanType;
use serde_json::{Value, json};
use x509::pem;

use super::testing::{authority, bundle, encoded, issued, key, outcome, request};
use super::{POD_REQUEST, TRUST_BUNDLE, request_complaint};
use crate::kinds::testing::{conformed, with_cx};
use crate::strategy::Strategy;

/// The time of [`with_cx`].
const NOW: &str = "2024-01-02T03:04:05Z";

/// Asserts that there is one error, which contains `want`, or none if that is empty.
#[track_caller]
fn check(new: &Value, old: Option<(&Value, &str)>, want: &str) {
    let strategy = match new["kind"] == "ClusterTrustBundle" {
        true => TRUST_BUNDLE,
        false => POD_REQUEST,
    };
    let doc = |value: &Value| conformed(&value.to_string());
    let errors = match old {
        None => with_cx("", |cx| strategy.validate_create(cx, &doc(new))),
        Some((old, part)) => with_cx(part, |cx| {
            strategy.validate_update(cx, &doc(new), &doc(old))
        }),
    };
    let texts: Vec<_> = errors.iter().map(ToString::to_string).collect();
    let count = usize::from(!want.is_empty());
    assert!(
        texts.len() == count && texts.concat().contains(want),
        "{want}: {texts:?}"
    );
}

fn with(object: &Value, path: &str, value: impl Into<Value>) -> Value {
    let mut object = object.clone();
    *path.split('.').fold(&mut object, |at, key| &mut at[key]) = value.into();
    object
}

/// An empty request, made by `openssl req -new -subj / -outform DER`.
fn stub(key_type: &str) -> Vec<u8> {
    let mut lines = include_str!("testdata/stubs.txt").lines();
    let line = lines.find_map(|line| line.strip_prefix(key_type));
    base64::decode(line.unwrap().trim()).unwrap()
}

#[test]
fn a_bundle_has_only_distinct_authorities() {
    let ca = authority();
    let leaf = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    let mut padded = pem::certificates(ca.as_bytes()).next().unwrap();
    padded.push(0);
    let good = bundle();
    for (text, want) in [
        (format!("{ca}comment\n{}", authority()), ""),
        ("text".into(), "at least one trust anchor must be provided"),
        (ca.repeat(2), "duplicate trust anchor (indices [0 1])"),
        (ca.repeat(2) + &leaf, "entry 2 does not have the CA bit set"),
        (key().serialize_pem(), "has bad block type: PRIVATE KEY"),
        (ca.replacen('\n', "\na: b\n\n", 1), "has PEM block headers"),
        (pem::encode("CERTIFICATE", &padded), "does not parse"),
    ] {
        let new = with(&good, "spec.trustBundle", text);
        check(&new, None, want);
        check(&new, Some((&good, "")), want);
        check(&new, Some((&new, "")), "");
    }
    let huge = with(&good, "spec.trustBundle", ca + &" ".repeat(1 << 20));
    check(&huge, None, "Too long");
}

#[test]
fn a_bundle_is_named_after_its_immutable_signer() {
    let good = bundle();
    check(&with(&good, "metadata.generateName", "a.io:s:x-"), None, "");
    check(
        &with(&good, "metadata.name", "a.io:s:t:x"),
        None,
        "RFC 1123",
    );
    let other = with(&good, "spec.signerName", "a.io/t");
    check(&other, None, "must be named with prefix a.io:t:");
    check(&good, Some((&other, "")), "field is immutable");
    let unlinked = with(&good, "spec.signerName", "");
    check(&unlinked, None, r#"must not have ":" in its name"#);
    check(&with(&unlinked, "metadata.name", "x"), None, "");
}

#[test]
fn a_request_proves_possession_of_a_supported_key() {
    let good = request(&key());
    let with_stub = |der: &[u8]| with(&good, "spec.stubPKCS10Request", encoded(der));
    for key_type in ["rsa3072", "rsa4096", "p384", "p521", "ed25519"] {
        let mut der = stub(key_type);
        check(&with_stub(&der), None, "");
        *der.last_mut().unwrap() ^= 1;
        check(&with_stub(&der), None, "invalid signature");
    }
    for (der, want) in [
        (stub("rsa2048"), r#""2048-bit modulus": RSA keys must"#),
        (stub("p224"), r#""curve P-224": elliptic public keys must"#),
        (stub("ed448"), "unknown public key type"),
        (vec![0; 10240], "must be a valid PKCS#10 CSR"),
        (vec![0; 10241], "Too long"),
    ] {
        check(&with_stub(&der), None, want);
    }
    let other = with_stub(&stub("p384"));
    check(&other, Some((&good, "")), "field is immutable");
}

#[test]
fn signing_requests_may_use_p521_from_1_37() {
    let request = encoded(pem::encode("CERTIFICATE REQUEST", &stub("p521")).as_bytes());
    assert!(request_complaint(&request, Minor::V1_36).is_some());
    assert_eq!(request_complaint(&request, Minor::V1_37), None);
}

#[test]
fn an_issued_certificate_matches_the_request_and_the_clock() {
    let own = key();
    let pending = request(&own);
    let good = issued(&own, NOW, 3600, &[]);
    let leaf = good["certificateChain"].as_str().unwrap();
    let chain = |parts: &[&str]| with(&good, "certificateChain", parts.concat());
    let time = |field, at| with(&good, field, format!("2024-01-02T{at}Z"));
    let from = |at| issued(&own, &format!("2024-01-02T{at}Z"), 3600, &[]);
    let named = |name| issued(&own, NOW, 3600, &[name]);
    let dns = |name: &str| named(SanType::DnsName(name.try_into().unwrap()));
    let email = |name: &str| named(SanType::Rfc822Name(name.try_into().unwrap()));
    let junk = pem::encode("CERTIFICATE", b"junk");
    for (status, want) in [
        (chain(&[leaf, &authority()]), ""),
        (chain(&[]), "at least one certificate"),
        (chain(&[&junk]), "leaf certificate does not parse"),
        (chain(&[leaf, &junk]), "intermediate certificate does not"),
        (chain(&[leaf, &own.serialize_pem()]), "consist entirely"),
        (chain(&[leaf; 300]), "Too long"),
        (issued(&key(), NOW, 3600, &[]), "the requested public key"),
        (issued(&own, NOW, 3599, &[]), "must be >= 1 hour"),
        (issued(&own, NOW, 86400, &[]), ""),
        (issued(&own, NOW, 86401, &[]), "Seconds (86400)"),
        (from("02:59:06"), ""),
        (from("02:59:05"), "within 5 minutes"),
        (from("03:09:05"), "within 5 minutes"),
        (with(&good, "notAfter", ()), "status.notAfter: Required"),
        (time("notBefore", "03:04:06"), "the NotBefore time encoded"),
        (time("notAfter", "04:04:06"), "the NotAfter time encoded"),
        (time("beginRefreshAt", "03:14:04"), "10 minutes after"),
        (time("beginRefreshAt", "03:54:05"), ""),
        (time("beginRefreshAt", "03:54:06"), "10 minutes before"),
        (dns("a.b"), ""),
        (dns(""), "empty DNSName"),
        (dns("a..b"), "contain '..'"),
        (dns("a."), "end with '.'"),
        (email("a@b"), ""),
        (email("a"), "invalid EmailAddress"),
        (with(&good, "conditions", json!([])), "unless transitioning"),
        (with(&outcome("Failed"), "notAfter", NOW), "must be empty"),
    ] {
        let new = with(&pending, "status", status);
        check(&new, Some((&pending, "status")), want);
    }
}

#[test]
fn an_outcome_is_final() {
    let own = key();
    let pending = request(&own);
    let statuses = [
        issued(&own, NOW, 3600, &[]),
        outcome("Denied"),
        outcome("Failed"),
    ];
    let decided = statuses.map(|status| with(&pending, "status", status));
    for old in &decided {
        check(old, Some((&pending, "status")), "");
        for new in decided.iter().chain([&pending]) {
            let want = if new == old { "" } else { "immutable after" };
            check(new, Some((old, "status")), want);
        }
    }
}
