//! Requests and the PEM around them.

use x509::der::{implicit, sequence};
use x509::{Ambiguity, Error, Request, pem};

use crate::build::*;

fn named(name: &str) -> String {
    request(&sequence([rdn(CN, UTF8, name)]), &[])
}

fn parse(text: &str) -> Result<Request, Error> {
    Request::from_pem(text.as_bytes())
}

#[test]
fn a_request_has_its_subject_names_and_signature() {
    let requested = [
        implicit(2, b"a.b"),
        implicit(7, &[10, 0, 0, 1]),
        implicit(1, b"a@b"),
        implicit(6, b"spiffe://a/b"),
    ];
    let subject = sequence([rdn(O, UTF8, "dev"), rdn(CN, UTF8, "jane")]);
    let text = request(&subject, &names(&requested));
    let found = parse(&text).unwrap();
    assert_eq!(found.subject, x509::Subject::new("jane", &["dev".into()]));
    assert_eq!(found.dns_names, ["a.b"]);
    assert_eq!(found.ip_addresses, [[10, 0, 0, 1]]);
    assert_eq!(found.email_addresses, ["a@b"]);
    assert_eq!(found.uris, ["spiffe://a/b"]);
    assert_eq!((found.is_signed, found.ambiguity), (true, None));

    let mut damaged = pem::blocks(text.as_bytes()).remove(0);
    *damaged.bytes.last_mut().unwrap() ^= 1;
    let damaged = pem::encode(&damaged.kind, &damaged.bytes);
    assert!(!parse(&damaged).unwrap().is_signed);
}

#[test]
fn requests_are_read_as_editors_and_openssl_save_them() {
    let text = named("jane");
    for saved in [
        text.replace('\n', "\r\n"),
        text.replace('\n', " \t\n"),
        text.trim_end().to_string(),
        format!("Certificate Request:\n    Data:\n{text}\n\n"),
    ] {
        assert_eq!(parse(&saved), parse(&text), "{saved:?}");
    }
}

#[test]
fn a_malformed_first_block_is_not_skipped() {
    let first = named("admin");
    for malformed in [
        first.replace("END CERTIFICATE REQUEST", "END X"),
        first.replace("-----END CERTIFICATE REQUEST-----\n", ""),
        first.replacen("REQUEST-----", "REQUEST-----x", 1),
        first.replacen('\n', "\nkey: -----BEGIN x\n", 1),
        first.replacen('\n', "\n!", 1),
        format!(" {first}"),
    ] {
        let found = parse(&(malformed.clone() + &named("jane")));
        assert_eq!(found, Err(Error::MalformedFirstBlock), "{malformed}");
        assert_eq!(parse(&malformed), Err(Error::NoRequest), "{malformed}");
    }
}

#[test]
fn ambiguous_requests_are_marked() {
    let of = |rdns: &[Vec<u8>]| parse(&request(&sequence(rdns), &[])).unwrap().ambiguity;
    let name = rdn(CN, UTF8, "a");
    let twice = of(&[name.clone(), name.clone()]);
    assert_eq!(twice, Some(Ambiguity::SeveralCommonNames));
    let legacy = of(&[rdn(O, T61, "b"), name.clone()]);
    assert_eq!(legacy, Some(Ambiguity::LegacyString));
    let cut = of(&[rdn(CN, UTF8, "a\0b")]);
    assert_eq!(cut, Some(Ambiguity::ControlCharacter));
    assert_eq!(of(&[rdn(OU, T61, "b"), name]), None);
    let two = parse(&(named("a") + &named("b"))).unwrap();
    assert_eq!(two.subject.common_name(), "a");
    assert_eq!(two.ambiguity, Some(Ambiguity::SeveralBlocks));
}

#[test]
fn names_that_cannot_be_read_reject_the_request() {
    let with = |attributes: &[u8]| parse(&request(&[0x30, 0], attributes)).unwrap_err();
    let once = names(&[implicit(2, b"a")]);
    assert_eq!(with(&once.repeat(2)), Error::DuplicateExtension);
    assert_eq!(
        with(&names(&[implicit(7, b"abc")])),
        Error::AddressLength(3)
    );
    let not_ascii = names(&[implicit(2, "é".as_bytes())]);
    assert_eq!(with(&not_ascii), Error::AlternativeName("dNSName"));
    let after_garbage = [&[5, 0], &once[..]].concat();
    assert_eq!(with(&after_garbage), Error::Structure("attributes"));
}

#[test]
fn blocks_are_found_among_other_text() {
    let text = b"x\n-----BEGIN A-----\nAAEC\n-----END A-----\n-----BEGIN B-----\nk: v\n\nAA==\n-----END B-----\n-----BEGIN C-----\n!\n-----END C-----\n";
    let found = pem::blocks(text);
    assert_eq!(found.len(), 2);
    assert_eq!(
        (found[0].kind.as_str(), &found[0].bytes[..]),
        ("A", &[0, 1, 2][..])
    );
    assert!(found[1].has_headers && !found[0].has_headers);
}
