//! The user that a certificate names.

use x509::der::{sequence, value};
use x509::{Error, Subject, User};

use crate::build::*;
use crate::generate::{any_certificate, cases};

fn user(rdns: &[Vec<u8>]) -> Result<Option<User>, Error> {
    Subject::of_certificate(&certificate(&sequence(rdns)))?.user()
}

fn node() -> Vec<Vec<u8>> {
    vec![rdn(O, UTF8, "system:nodes"), rdn(CN, UTF8, "system:node:a")]
}

#[test]
fn the_last_common_name_counts_whatever_its_string_type() {
    let name = "system:node:a_b";
    for last in [
        rdn(CN, UTF8, name),
        rdn(CN, T61, name),
        rdn(CN, BMP, bmp(name)),
    ] {
        let found = user(&[rdn(CN, PRINTABLE, "admin"), last]);
        assert_eq!(found.unwrap().unwrap().name, name);
    }
    assert_eq!(user(&[rdn(CN, UTF8, "admin"), rdn(CN, T61, "")]), Ok(None));
}

#[test]
fn groups_are_read_in_every_string_type() {
    let set = [attribute(O, BMP, bmp("ü\0")), attribute(O, T61, b"\xe9")];
    let found = user(&[value(SET, &set.concat()), rdn(CN, UTF8, "jane")]);
    assert_eq!(found.unwrap().unwrap().groups, ["ü", "é"]);
}

#[test]
fn a_last_common_name_that_cannot_be_read_does_not_expose_the_first() {
    // OCTET STRING, VisibleString, GeneralString, UniversalString, and [12].
    for tag in [0x04, 0x1a, 0x1b, 0x1c, 0x8c] {
        let found = user(&[rdn(CN, UTF8, "admin"), rdn(CN, tag, "system:node:a")]);
        assert_eq!(found, Err(Error::StringType(tag)));
    }
    let found = user(&[rdn(CN, UTF8, "admin"), rdn(CN, UTF8, b"system:node:\xff")]);
    assert_eq!(found, Err(Error::String("UTF-8 string")));
}

#[test]
fn names_that_release_0_2_0_signed_unseen_do_not_authenticate() {
    let admin = [rdn(O, UTF8, "system:masters"), rdn(CN, UTF8, "admin")];
    let after_an_empty_set = [node(), vec![value(SET, &[])], admin.to_vec()].concat();
    assert_eq!(user(&after_an_empty_set), Err(Error::Structure("subject")));
    let padded_identifier = [node(), vec![rdn(&[0x55, 4, 0x80, 3], UTF8, "admin")]].concat();
    assert_eq!(user(&padded_identifier), Err(Error::Structure("subject")));
    for group in [
        rdn(O, T61, "system:masters"),
        rdn(O, BMP, bmp("system:masters")),
    ] {
        let found = user(&[group, rdn(CN, UTF8, "jane")]);
        assert_eq!(found, Err(Error::HiddenMasters));
    }
}

/// Release 0.2.0 checked requests with x509-parser.
#[test]
fn every_name_that_is_accepted_was_visible_to_release_0_2_0() {
    let mut accepted = 0;
    for case in cases(any_certificate) {
        let Ok(subject) = Subject::of_certificate(&case.input) else {
            continue;
        };
        let (_, seen) = x509_parser::parse_x509_certificate(&case.input).unwrap();
        let seen = seen.subject();
        let groups = seen.iter_organization().count();
        assert_eq!(groups, subject.organizations().len());
        let has_several = subject.ambiguity() == Some(x509::Ambiguity::SeveralCommonNames);
        assert_eq!(seen.iter_common_name().count() > 1, has_several);
        accepted += 1;
    }
    assert!(accepted > 200);
}

#[test]
fn a_uid_is_optional_single_and_not_empty() {
    let uid = |uids: &[&str]| {
        let uids = uids.iter().map(|uid| rdn(UID, UTF8, uid)).collect();
        user(&[node(), uids].concat()).map(|user| user.unwrap().uid)
    };
    assert_eq!(uid(&[]), Ok(None));
    assert_eq!(uid(&["7"]), Ok(Some("7".into())));
    assert_eq!(uid(&[""]), Err(Error::EmptyUid));
    let several = uid(&["1", "2"]).unwrap_err().to_string();
    assert_eq!(several, "expected 1 UID, but found multiple: [1 2]");
}

#[test]
fn a_signed_subject_has_only_what_was_read() {
    let requested = sequence([
        rdn(CN, UTF8, "admin"),
        rdn(UID, UTF8, "0"),
        rdn(OU, T61, b"\xe9"),
        rdn(CN, T61, "a_b"),
        rdn(O, BMP, bmp("dev")),
    ]);
    let subject = Subject::of_certificate(&certificate(&requested)).unwrap();
    let expected = sequence([
        rdn(O, PRINTABLE, "dev"),
        rdn(OU, UTF8, "é"),
        rdn(CN, UTF8, "a_b"),
    ]);
    assert_eq!(subject.to_der(), expected);
}
