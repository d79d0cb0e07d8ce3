//! Upstream's own fixtures, every field of every GA kind set, must come out of each codec byte for
//! byte.

#![allow(clippy::unwrap_used, reason = "all of it is test")]

use std::path::Path;

use api::availability;
use api::codec::protobuf::{self, Envelope};
use api::codec::{Encoding, Incoming, json, yaml};
use api::conform::{Unknown, conform};
use api::minor::Minor;

use crate::support::{self, Fixture};

#[test]
fn fixtures_of_1_36_round_trip_needs_shared() {
    check_all(&support::shared("golden"), Minor::V1_36);
}

#[test]
fn fixtures_of_1_37_round_trip_needs_api_fixtures() {
    let folder = std::env::var_os("API_FIXTURES").expect("API_FIXTURES is set");
    check_all(Path::new(&folder), Minor::V1_37);
}

fn check_all(folder: &Path, minor: Minor) {
    for fixture in support::fixtures(folder) {
        check_json(&fixture, minor);
        check_protobuf(&fixture);
        check_yaml_decoding(&fixture);
        check_yaml_encoding(&fixture);
    }
}

fn check_json(fixture: &Fixture, minor: Minor) {
    let bytes = fixture.read("json");
    let mut doc = json::parse(bytes.clone()).unwrap();
    let strict = conform(&mut doc, fixture.schema(), Unknown::Drop)
        .unwrap_or_else(|error| panic!("{}: {error}", fixture.name));
    assert!(strict.is_empty(), "{}: {strict:?}", fixture.name);
    let unknown = availability::first_unknown(&doc, fixture.schema(), minor);
    assert_eq!(unknown, None, "{}", fixture.name);
    let want = json::parse(bytes).unwrap().to_string();
    similar(&fixture.name, &doc.to_string(), &want);
}

fn check_protobuf(fixture: &Fixture) {
    let bytes = fixture.read("pb");
    let schema = fixture.schema();
    let envelope = Envelope::open(&bytes).unwrap();
    let mut doc = protobuf::decode(envelope.raw, schema)
        .unwrap_or_else(|error| panic!("{}: {error}", fixture.name));
    if schema.has_type_meta() {
        doc.set_path(&["kind"], envelope.kind);
        doc.set_path(&["apiVersion"], envelope.api_version);
    }
    conform(&mut doc, schema, Unknown::Drop)
        .unwrap_or_else(|error| panic!("{}: {error}", fixture.name));
    let want = json::parse(fixture.read("json")).unwrap().to_string();
    similar(&fixture.name, &doc.to_string(), &want);
    let mut again = Vec::new();
    protobuf::encode_enveloped(&doc, schema, &mut again);
    assert!(again == bytes, "{} differs in protobuf", fixture.name);
}

fn check_yaml_decoding(fixture: &Fixture) {
    let incoming = Incoming::read(fixture.read("yaml"), Encoding::Yaml).unwrap();
    let (doc, strict) = incoming.decode(fixture.schema(), Unknown::Drop).unwrap();
    assert!(strict.is_empty(), "{}: {strict:?}", fixture.name);
    let want = json::parse(fixture.read("json")).unwrap().to_string();
    similar(&fixture.name, &doc.to_string(), &want);
}

fn check_yaml_encoding(fixture: &Fixture) {
    let doc = json::parse(fixture.read("json")).unwrap();
    let want = String::from_utf8(fixture.read("yaml")).unwrap();
    similar(&fixture.name, &yaml::write(doc.root()), &want);
}

/// Fails at the first difference and shows what stands around it.
fn similar(name: &str, got: &str, want: &str) {
    if got != want {
        let at = got
            .bytes()
            .zip(want.bytes())
            .take_while(|(a, b)| a == b)
            .count();
        let around = |text: &str| {
            String::from_utf8_lossy(
                &text.as_bytes()[at.saturating_sub(80)..(at + 80).min(text.len())],
            )
            .into_owned()
        };
        panic!(
            "{name} at {at}:\n got  {}\n want {}",
            around(got),
            around(want)
        );
    }
}
