//! What must hold for any object: codecs agree, and doing it again changes nothing.

use api::codec::{Encoding, Incoming, protobuf, yaml};
use api::conform::{Unknown, conform};
use api::doc::{Doc, New};
use api::patch;
use api::schema::Type;

use crate::support::generate::{Generator, Random};
use crate::support::kinds::{all, conforming, with_fields};

fn decoded(bytes: Vec<u8>, encoding: Encoding, schema: &Type) -> Doc {
    let incoming = Incoming::read(bytes, encoding).unwrap_or_else(|error| panic!("{error}"));
    let (doc, strict) = incoming
        .decode(schema, Unknown::Drop)
        .unwrap_or_else(|e| panic!("{e}"));
    assert!(strict.is_empty(), "{strict:?}");
    doc
}

/// The same object as JSON, YAML (which JSON is) and protobuf is stored as the same bytes.
fn survives(mut doc: Doc, schema: &Type, name: &str) {
    conform(&mut doc, schema, Unknown::Drop).unwrap_or_else(|error| panic!("{name}: {error}"));
    let stored = doc.to_string();
    let from_json = decoded(stored.clone().into_bytes(), Encoding::Json, schema).to_string();
    assert_eq!(from_json, stored, "{name}");
    let from_yaml = decoded(stored.clone().into_bytes(), Encoding::Yaml, schema).to_string();
    assert_eq!(Doc::literal(&from_yaml), Doc::literal(&stored), "{name}");
    let as_yaml = yaml::write(doc.root());
    let from_yaml = decoded(as_yaml.clone().into_bytes(), Encoding::Yaml, schema);
    assert_eq!(from_yaml, Doc::literal(&stored), "{name}: {as_yaml}");
    if !schema.proto.is_empty() {
        let mut message = Vec::new();
        protobuf::encode_enveloped(&doc, schema, &mut message);
        let again = decoded(message.clone(), Encoding::Protobuf, schema);
        assert_eq!(
            comparable(&again.to_string()),
            comparable(&stored),
            "{name}"
        );
        let mut second = Vec::new();
        protobuf::encode_enveloped(&again, schema, &mut second);
        assert!(second == message, "{name}: protobuf differs from itself");
    }
}

/// Protobuf cannot tell an empty list from none.
fn comparable(text: &str) -> String {
    text.replace(":[]", ":null").replace(":{}", ":null")
}

#[test]
fn maximal_objects_survive_every_codec() {
    for (kind, version) in all() {
        let mut generator = Generator::new(7, true);
        survives(
            generator.object(kind.schema, &version, kind.kind),
            kind.schema,
            kind.kind,
        );
    }
}

#[test]
fn random_objects_survive_every_codec() {
    for (kind, version) in all() {
        for seed in 1..8 {
            let mut generator = Generator::new(seed * 0x9e37_79b9, false);
            let name = format!("{} seed {seed}", kind.kind);
            survives(
                generator.object(kind.schema, &version, kind.kind),
                kind.schema,
                &name,
            );
        }
    }
}

#[test]
fn conforming_twice_is_conforming_once() {
    for (kind, version) in all() {
        let mut doc = conforming(kind, &version, Generator::new(99, false));
        let once = doc.to_string();
        conform(&mut doc, kind.schema, Unknown::Drop).unwrap();
        assert_eq!(doc.to_string(), once, "{}", kind.kind);
    }
}

#[test]
fn any_text_survives_yaml() {
    let mut random = Random(0x7e47);
    let pieces = [
        " ",
        "  ",
        "\n",
        "\n\n",
        "\t",
        "a",
        "b c",
        "- ",
        "-",
        "#",
        ": ",
        ":",
        "'",
        "\"",
        "\\",
        "?",
        "{",
        "]",
        "<<",
        "yes",
        "1",
        ".5",
        "0x1",
        "~",
        "null",
        "é",
        "\u{2028}",
        "\u{85}",
        "\u{0}",
        "|",
        ">",
        "%",
        "@",
        "---",
        "word word word word word word word word word word word word word word word word word",
    ];
    for _ in 0..20_000 {
        let text: String = (0..random.below(6))
            .map(|_| pieces[random.below(pieces.len())])
            .collect();
        let mut doc = Doc::new();
        let top = doc.top();
        doc.set(top, &text, &*text);
        let list = doc.list(top, "list");
        doc.push(list, &*text);
        let written = yaml::write(doc.root());
        let (again, _) =
            yaml::parse(written.as_bytes()).unwrap_or_else(|e| panic!("{e}: {text:?}\n{written}"));
        assert_eq!(again, doc, "{text:?}\n{written}");
    }
}

/// A patch that changes nothing changes nothing; the whole object as a merge patch onto nothing is
/// the object.
#[test]
fn patches_that_say_what_is_there_change_nothing() {
    for (kind, version) in all() {
        let doc = conforming(kind, &version, Generator::new(1234, true));
        let mut merged = doc.clone();
        patch::merge::apply(&mut merged, doc.root()).unwrap();
        conform(&mut merged, kind.schema, Unknown::Drop).unwrap();
        assert_eq!(merged, doc, "{}", kind.kind);
        let mut copied = Doc::new();
        let whole = Doc::literal(&format!(r#"[{{"op":"replace","path":"","value":{doc}}}]"#));
        patch::json::apply(&mut copied, whole.root()).unwrap();
        assert_eq!(copied, doc, "{}", kind.kind);
    }
}

fn empty(schema: &Type) -> Doc {
    let mut doc = Doc::new();
    conform(&mut doc, schema, Unknown::Drop).unwrap_or_else(|error| panic!("{error}"));
    doc
}

#[test]
fn applying_twice_is_applying_once_and_applying_nothing_takes_it_back() {
    let mut applied = 0;
    for (kind, version) in all() {
        for seed in 1..6 {
            let mut generator = Generator::new(seed * 31, seed == 1);
            let mut config = generator.object(kind.schema, &version, kind.kind);
            config.set_path(&["metadata", "managedFields"], New::Null);
            // A list's keys have to be all there to say the same before and after.
            conform(&mut config, kind.schema, Unknown::Drop).unwrap();
            with_fields(kind, &version, |fields| {
                // Made-up lists may have the same element twice, which is refused.
                let Ok(once) = fields.apply(&empty(kind.schema), &config, "one", false) else {
                    return;
                };
                applied += 1;
                let twice = fields.apply(&once, &config, "one", false).unwrap();
                assert_eq!(twice, once, "{} seed {seed}", kind.kind);
                let other = fields.apply(&once, &config, "two", false).unwrap();
                let mut nothing = Doc::new();
                nothing.set_path(&["apiVersion"], &*version);
                nothing.set_path(&["kind"], kind.kind);
                let kept = fields.apply(&other, &nothing, "one", false).unwrap();
                let without = |doc: &Doc| {
                    let mut doc = doc.clone();
                    doc.set_path(&["metadata", "managedFields"], New::Null);
                    doc
                };
                assert_eq!(without(&kept), without(&once), "{} seed {seed}", kind.kind);
            });
        }
    }
    assert!(applied > 100, "{applied}");
}

/// A patch of as many keys as fit in a request must not cost the square of them.
#[test]
fn patches_of_many_keys_are_linear() {
    let schema = api::schema::kind("", "v1", "ConfigMap").unwrap();
    let keys = |suffix: &str| {
        let all: Vec<String> = (0..100_000)
            .map(|at| format!(r#""k{at}":{suffix}"#))
            .collect();
        Doc::literal(&format!(r#"{{"data":{{{}}}}}"#, all.join(",")))
    };
    let (old, new, gone) = (keys(r#""1""#), keys(r#""2""#), keys("null"));
    for (patch, left) in [(&new, 100_000), (&gone, 0)] {
        let mut doc = old.clone();
        patch::merge::apply(&mut doc, patch.root()).unwrap();
        assert_eq!(doc.root().path(&["data"]).unwrap().len(), left);
        let mut doc = old.clone();
        patch::strategic::apply(&mut doc, patch.root(), schema).unwrap();
        assert_eq!(doc.root().path(&["data"]).unwrap().len(), left);
    }
    let mut sorted = old.clone();
    let data = sorted.find_path(&["data"]).unwrap();
    sorted.sort_keys(data);
    assert!(sorted == old);
}

/// Nesting as deep as decoders let through must not cost the stack of a thread of ordinary size.
#[test]
fn the_deepest_objects_fit_the_stack() {
    let schema =
        api::schema::kind("apiextensions.k8s.io", "v1", "CustomResourceDefinition").unwrap();
    let levels = 490;
    let nested = format!(
        "{}{}{}",
        r#"{"not":"#.repeat(levels * 2),
        "{}",
        "}".repeat(levels * 2)
    );
    let text = format!(
        r#"{{"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition","spec":{{"versions":[{{"name":"v1","schema":{{"openAPIV3Schema":{nested}}}}}]}}}}"#
    );
    let doc = decoded(text.into_bytes(), Encoding::Json, schema);
    assert!(doc.root().depth() > 900);
    assert!(doc == doc.clone());
    let mut message = Vec::new();
    protobuf::encode_enveloped(&doc, schema, &mut message);
    // Here the limit is lower, for a level costs more of the stack.
    let incoming = Incoming::read(message, Encoding::Protobuf).unwrap();
    let refused = incoming
        .decode(schema, Unknown::Drop)
        .unwrap_err()
        .to_string();
    assert_eq!(refused, "exceeded max depth");
}
