//! Seeded input, read by this crate and by Go (`go/main.go`). Whatever this crate accepts, Go must read the same way;
//! and whatever Go accepts of undamaged input, this crate must accept.

use std::io::{Seek as _, Write as _};
use std::process::Command;

use serde_json::{Value, json};
use x509::{Request, Subject, pem};

use crate::build::certificate;
use crate::generate::{Case, any_bundle, any_certificate, any_request, cases};

fn read_with_go(kind: &str, cases: &[Case]) -> Vec<Value> {
    let mut input = tempfile::tempfile().unwrap();
    for case in cases {
        writeln!(input, "{kind} {}", hex::encode(&case.input)).unwrap();
    }
    input.rewind().unwrap();
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/suite/go/main.go");
    let mut go = Command::new("go");
    let output = go.args(["run", program]).stdin(input).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let lines = String::from_utf8(output.stdout).unwrap();
    let read: Vec<Value> = lines.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(read.len(), cases.len());
    read
}

/// Describes the first case in which the readers disagree.
fn disagreement(kind: &str, cases: &[Case], read: fn(&[u8]) -> Option<Value>) -> Option<String> {
    let mut accepted = [0, 0];
    for (seed, (case, go)) in cases.iter().zip(read_with_go(kind, cases)).enumerate() {
        match read(&case.input) {
            Some(ours) if ours == go => accepted[usize::from(case.is_damaged)] += 1,
            None if go.is_null() || case.is_damaged => {}
            ours => {
                let input = case.input.escape_ascii();
                return Some(format!("seed {seed}: ours {ours:?}, Go {go}: {input}"));
            }
        }
    }
    assert!(accepted.iter().all(|count| *count > 200), "{accepted:?}");
    None
}

fn identity(subject: &Subject) -> Value {
    json!([subject.common_name(), subject.organizations()])
}

#[test]
fn certificates_name_the_same_user() {
    let read = |der: &[u8]| Subject::of_certificate(der).ok().as_ref().map(identity);
    let cases = cases(any_certificate);
    assert_eq!(disagreement("certificate", &cases, read), None);
}

#[test]
fn the_search_finds_a_reader_that_skips_legacy_strings() {
    let read = |der: &[u8]| {
        let organizations = json!(Subject::of_certificate(der).ok()?.organizations());
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let names = certificate.subject().iter_common_name();
        let name = names.filter_map(|name| name.as_str().ok()).last();
        Some(json!([name.unwrap_or_default(), organizations]))
    };
    assert!(disagreement("certificate", &cases(any_certificate), read).is_some());
}

#[test]
fn requests_ask_for_the_same_names() {
    let read = |text: &[u8]| {
        let request = Request::from_pem(text).ok()?;
        let names = [request.dns_names, request.email_addresses].concat();
        let addresses = request.ip_addresses.len();
        let subject = identity(&request.subject);
        Some(json!([subject, names, addresses, request.is_signed]))
    };
    assert_eq!(disagreement("request", &cases(any_request), read), None);
}

#[test]
fn a_signed_subject_names_the_requested_user() {
    let requests = cases(any_request).into_iter();
    let requests = requests.filter_map(|case| Request::from_pem(&case.input).ok());
    let (expected, signed): (Vec<Value>, Vec<Case>) = requests
        .map(|request| {
            let input = certificate(&request.subject.to_der());
            let is_damaged = false;
            (identity(&request.subject), Case { input, is_damaged })
        })
        .unzip();
    assert!(expected.len() > 200);
    for (go, expected) in read_with_go("certificate", &signed).iter().zip(&expected) {
        assert_eq!(go, expected);
    }
}

#[test]
fn bundles_have_the_same_blocks() {
    let read = |text: &[u8]| {
        let blocks = pem::blocks(text).into_iter();
        let describe =
            |block: pem::Block| json!([block.kind, block.has_headers, block.bytes.len()]);
        Some(blocks.map(describe).collect())
    };
    // The one known difference: Go takes an END line with a colon for a header, and then loses all later blocks.
    let is_header = |line: &[u8]| line.starts_with(b"-----END ") && line.contains(&b':');
    let mut cases = cases(any_bundle);
    for case in &mut cases {
        if case.input.split(|byte| *byte == b'\n').any(is_header) {
            case.input.clear();
        }
    }
    assert_eq!(disagreement("pem", &cases, read), None);
}
