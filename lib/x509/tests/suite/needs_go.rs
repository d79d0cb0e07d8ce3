//! Seeded input, read by this crate and by Go (`go/main.go`). Whatever this crate accepts, Go must read the same way;
//! and whatever Go accepts of undamaged input, this crate must accept.

use std::io::{Seek as _, Write as _};
use std::process::Command;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use x509::der::{implicit, sequence, value};
use x509::{Request, Subject, pem};

use crate::build::*;

const SEEDS: u64 = 20_000;

struct Case {
    input: Vec<u8>,
    is_damaged: bool,
}

fn cases(generate: fn(&mut StdRng, bool) -> Vec<u8>) -> Vec<Case> {
    let case = |seed: u64| {
        let is_damaged = seed.is_multiple_of(2);
        let input = generate(&mut StdRng::seed_from_u64(seed), is_damaged);
        Case { input, is_damaged }
    };
    (0..SEEDS).map(case).collect()
}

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

fn damage(rng: &mut StdRng, bytes: &mut Vec<u8>) {
    if bytes.is_empty() {
        return;
    }
    let at = rng.random_range(0..bytes.len());
    match rng.random_range(0..6) {
        0 => bytes[at] ^= 1 << rng.random_range(0..8),
        1 => bytes[at] = rng.random(),
        2 => bytes.truncate(at),
        3 => bytes.extend([5, 0]),
        // A length in the long form, which only BER allows.
        4 => bytes.insert(1, 0x81),
        _ => drop(bytes.splice(0..0, [SET, 0])),
    }
}

fn subject(rng: &mut StdRng, is_damaged: bool) -> Vec<u8> {
    let texts = [
        "admin",
        "system:node:a_b",
        "",
        "1 2",
        "a*&",
        "é",
        "a\0",
        "\u{fffe}",
        "𝄞",
    ];
    let mut sets = Vec::new();
    for _ in 0..rng.random_range(0..5) {
        let mut set = Vec::new();
        for _ in 0..rng.random_range(1..3) {
            let kind = [CN, CN, O, O, OU, UID].choose(rng).unwrap();
            let tags = [UTF8, UTF8, UTF8, T61, T61, BMP, PRINTABLE, 0x12, 0x16];
            let tag = *tags.choose(rng).unwrap();
            let text = texts.choose(rng).unwrap();
            set.extend(match tag == BMP && rng.random_bool(0.8) {
                true => attribute(kind, tag, bmp(text)),
                false => attribute(kind, tag, text),
            });
        }
        sets.push(value(SET, &set));
    }
    if is_damaged && !sets.is_empty() {
        let at = rng.random_range(0..sets.len());
        damage(rng, &mut sets[at]);
    }
    sequence(sets)
}

/// Inserts the kinds of text on which PEM readers differ.
fn damage_pem(rng: &mut StdRng, mut text: String) -> String {
    let pieces = [
        "\n",
        "\r",
        " ",
        "\t",
        "\x0b",
        "=",
        ":",
        "k: v\n",
        "-",
        "A",
        "\u{a0}",
        "\n-----BEGIN X-----\n",
        "\n-----END X-----\n",
        "x-----BEGIN ",
        "\n-----BEGIN a: b\n",
    ];
    for _ in 0..rng.random_range(1..4) {
        let breaks: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
        let at = match rng.random_range(0..4) {
            0 => text.floor_char_boundary(rng.random_range(0..text.len())),
            1 => *breaks.choose(rng).unwrap(),
            2 => breaks.choose(rng).unwrap() + 1,
            _ => 0,
        };
        text.insert_str(at, pieces.choose(rng).unwrap());
    }
    text
}

fn any_certificate(rng: &mut StdRng, is_damaged: bool) -> Vec<u8> {
    certificate(&subject(rng, is_damaged))
}

fn any_request(rng: &mut StdRng, is_damaged: bool) -> Vec<u8> {
    let damaged_part = is_damaged.then(|| rng.random_range(0..3));
    let candidates = [
        implicit(2, b"a.b"),
        implicit(2, "é".as_bytes()),
        implicit(1, b"a@b"),
        implicit(7, &[10, 0, 0, 1]),
        implicit(7, &[1]),
        implicit(8, &[1]),
    ];
    let mut attributes = Vec::new();
    while rng.random_bool(0.4) {
        let chosen: Vec<Vec<u8>> = candidates.sample(rng, 2).cloned().collect();
        attributes.extend(names(&chosen));
    }
    if damaged_part == Some(0) {
        damage(rng, &mut attributes);
    }
    let text = request(&subject(rng, damaged_part == Some(1)), &attributes);
    match damaged_part {
        Some(2) => (damage_pem(rng, text) + &request(&subject(rng, false), &[])).into_bytes(),
        _ => text.into_bytes(),
    }
}

fn any_bundle(rng: &mut StdRng, is_damaged: bool) -> Vec<u8> {
    let mut block = |_| pem::encode("X", &vec![7; rng.random_range(0..100)]);
    let text: String = (0..3).map(&mut block).collect();
    match is_damaged {
        true => damage_pem(rng, text).into_bytes(),
        false => text.into_bytes(),
    }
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
