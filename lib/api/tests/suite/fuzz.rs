//! Fuzz targets for what reads a client's bytes, driven by mutations of seeds: nothing panics, and a
//! Status is a 4xx wherever upstream's is. Errors of decoders and selectors get their code from
//! `apiserver`. Runs repeat themselves, and a failure prints its input.

use std::panic::catch_unwind;

use api::codec::{Encoding, Incoming, json, protobuf, yaml};
use api::conform::{Outline, Unknown, conform};
use api::doc::{Doc, New, Node};
use api::patch::{self, PatchError};
use api::schema::{Kind, Type, kinds};
use api::selector::{FieldSelector, LabelSelector};
use api::status::Status;

use crate::support::generate::{Generator, Random};
use crate::support::kinds::{all, conforming, with_fields};

/// From `target: seeds, rounds;` a short test `target::answers_mutated_input`, and `target::soak`.
macro_rules! targets {
    ($($target:ident: $seeds:expr, $rounds:expr;)*) => {$(
        mod $target {
            use super::*;

            #[test]
            fn answers_mutated_input() {
                drive(super::$target, &$seeds, $rounds);
            }

            #[test]
            #[ignore = "two hundred times the rounds: make soak"]
            fn soak() {
                drive(super::$target, &$seeds, 200 * $rounds);
            }
        }
    )*};
}

targets! {
    json_decoder: objects(Encoding::Json), 4_000;
    yaml_decoder: objects(Encoding::Yaml), 1_000;
    yaml_syntax: [YAML], 20_000;
    protobuf_decoder: objects(Encoding::Protobuf), 4_000;
    label_selector: ["a=b,c!=d,e==", "x.io/e in (f,,g),h notin ()", "h, !i,j>1,k<2"], 10_000;
    field_selector: ["metadata.name=a,status.phase!=Running", r"a==b\,c\=d\\,,é="], 10_000;
    json_patch: [JSON_PATCH], 3_000;
    merge_patch: [MERGE_PATCH, STRATEGIC_PATCH, JSON_PATCH], 3_000;
    strategic_patch: [MERGE_PATCH, STRATEGIC_PATCH, JSON_PATCH], 3_000;
    apply_patch: configurations(), 1_500;
}

const POD: &str = include_str!("../../testdata/pod.json");
const YAML: &str = "a: &x {b: [1, 'two', \"3\\n\"], c: !!str 4}\n<<: *x\nd: |\n  text\n  more\n? e\n: f\n---\ng: >-\n folded\n";
const JSON_PATCH: &str = r#"[{"op":"add","path":"/metadata/labels/a","value":"b"},{"op":"replace","path":"/spec/containers/-1/name","value":null},{"op":"move","from":"/spec/containers/0","path":"/spec/volumes/-"},{"op":"copy","from":"/spec","path":"/status/x"},{"op":"test","path":"/spec/nodeName","value":"worker-17"},{"op":"remove","path":"/status"}]"#;
const MERGE_PATCH: &str = r#"{"metadata":{"labels":{"a":"b","pod-template-hash":null}},"spec":{"priority":1,"overhead":{"cpu":"1.5"},"containers":[{"name":"api","args":["x"],"env":null}]}}"#;
const STRATEGIC_PATCH: &str = r#"{"metadata":{"labels":{"a":null},"finalizers":["x"]},"spec":{"$setElementOrder/containers":[{"name":"b"},{"name":"api"}],"containers":[{"name":"b"},{"name":"api","env":[{"name":"LOG_LEVEL","$patch":"delete"}],"ports":[{"$patch":"replace"},{"containerPort":1}]}],"volumes":[{"name":"config","$retainKeys":["name","emptyDir"],"emptyDir":{}}]},"$deleteFromPrimitiveList/x":[1]}"#;

/// What takes the place of a string, so that a mutation gets past the syntax.
const VALUES: [&str; 12] = [
    "null",
    "true",
    "-9223372036854775808",
    "1e999",
    "{}",
    "[[]]",
    "[null]",
    r#""""#,
    r#""\ud800é""#,
    r#""name""#,
    r#""$patch""#,
    r#"{"$patch":"delete"}"#,
];

/// The mistakes in a strategic merge patch for which upstream has nothing better than 500.
const STRATEGIC_500: [&str; 9] = [
    "does not contain declared merge key",
    "unknown patch type",
    "unable to find api field",
    "data type is not struct",
    "expected a []interface {}",
    "list element types are not identical",
    "cannot merge lists without merge key",
    "merging lists cannot yet be specified",
    "doesn't match $setElementOrder list",
];

/// The same for configurations: those that do not fit their type.
const APPLY_500: [&str; 2] = [
    "failed to create typed patch object",
    "failed to convert new object",
];

fn json_decoder(bytes: &[u8]) {
    decode(bytes, Encoding::Json);
}

/// Counts the mutated objects that a check accepts: those that parse and conform, and those that do not.
fn accepted_by(check: impl Fn(&[u8], &Type) -> bool) -> [usize; 2] {
    let mut random = Random(0x5eed);
    let mut counts = [0; 2];
    for ((kind, _), object) in all().zip(objects(Encoding::Json)) {
        for _ in 0..250 {
            let input = mutated(&object, &mut random);
            if check(&input, kind.schema) {
                let is_valid = json::parse(input).is_ok_and(|mut doc| {
                    conform(&mut doc, kind.schema, Unknown::Drop)
                        .is_ok_and(|found| found.is_empty())
                });
                counts[usize::from(!is_valid)] += 1;
            }
        }
    }
    counts
}

#[test]
fn an_outline_accepts_only_what_parses_and_conforms() {
    let scan = |bytes: &[u8], schema: &Type| Outline::scan(bytes, schema).is_some();
    let [valid, invalid] = accepted_by(scan);
    assert!(
        valid > 500 && invalid == 0,
        "{valid} valid, {invalid} invalid"
    );
    // A planted fault: escapes are not checked.
    let [_, invalid] = accepted_by(|bytes, schema| {
        scan(
            String::from_utf8_lossy(bytes).replace('\\', "").as_bytes(),
            schema,
        )
    });
    assert!(invalid > 0);
}

fn yaml_decoder(bytes: &[u8]) {
    decode(bytes, Encoding::Yaml);
}

fn yaml_syntax(bytes: &[u8]) {
    if let Ok((doc, _)) = yaml::parse(bytes) {
        can_be_stored(&doc);
    }
}

fn protobuf_decoder(bytes: &[u8]) {
    decode(bytes, Encoding::Protobuf);
}

fn label_selector(bytes: &[u8]) {
    if let Ok(selector) = LabelSelector::parse(&String::from_utf8_lossy(bytes)) {
        selector.matches_by(|_| Some("1"));
        assert_eq!(LabelSelector::parse(&selector.to_string()), Ok(selector));
    }
}

fn field_selector(bytes: &[u8]) {
    if let Ok(selector) = FieldSelector::parse(&String::from_utf8_lossy(bytes)) {
        let again = FieldSelector::parse(&selector.to_string()).expect("what is printed parses");
        assert_eq!(again.matches(|_| "a"), selector.matches(|_| "a"));
    }
}

fn json_patch(bytes: &[u8]) {
    patch_pod(bytes, &[], patch::json::apply);
}

fn merge_patch(bytes: &[u8]) {
    patch_pod(bytes, &[], patch::merge::apply);
}

fn strategic_patch(bytes: &[u8]) {
    patch_pod(bytes, &STRATEGIC_500, |doc, change| {
        patch::strategic::apply(doc, change, pod())
    });
}

fn apply_patch(bytes: &[u8]) {
    let Ok((config, _)) = yaml::parse(bytes) else {
        return;
    };
    let version = config.root().text(&["apiVersion"]);
    let Some(kind) = named(version, config.root().text(&["kind"])) else {
        return;
    };
    with_fields(kind, version, |fields| {
        let live = unmanaged(kind, version, 6);
        for force in [false, true] {
            match fields.apply(&live, &config, "one", force) {
                Ok(doc) => can_be_stored(&doc),
                Err(error) => blames_the_client(&Status::apply(error), &APPLY_500),
            }
        }
        let mut new = config.clone();
        if conform(&mut new, kind.schema, Unknown::Drop).is_ok() {
            fields.update(&live, &mut new, "two");
        }
    });
}

/// As the kind that it claims to be, else as a pod.
fn decode(bytes: &[u8], encoding: Encoding) {
    let Ok(incoming) = Incoming::read(bytes.to_vec(), encoding) else {
        return;
    };
    let schema = named(incoming.api_version(), incoming.kind()).map_or(pod(), |kind| kind.schema);
    if let Ok((doc, _)) = incoming.decode(schema, Unknown::Keep) {
        can_be_stored(&doc);
    }
}

fn patch_pod(
    bytes: &[u8],
    excused: &[&str],
    apply: impl Fn(&mut Doc, Node<'_>) -> Result<(), PatchError>,
) {
    let Ok((change, _)) = patch::read(bytes.to_vec()) else {
        return;
    };
    let mut doc = Doc::literal(POD);
    if let Err(error) = apply(&mut doc, change.root()) {
        blames_the_client(&Status::patch(&error), excused);
    } else if conform(&mut doc, pod(), Unknown::Drop).is_ok() {
        can_be_stored(&doc);
    }
}

fn blames_the_client(status: &Status, excused: &[&str]) {
    let (code, message) = (status.code, &status.message);
    let is_excused = code == 500 && excused.iter().any(|text| message.contains(*text));
    assert!(
        (400..500).contains(&code) || is_excused,
        "{code}: {message}"
    );
}

fn can_be_stored(doc: &Doc) {
    if let Err(error) = json::parse(doc.to_string().into_bytes()) {
        panic!("accepted, but cannot be read again: {error}: {doc}");
    }
}

fn pod() -> &'static Type {
    api::schema::kind("", "v1", "Pod").expect("pods are built in")
}

fn named(api_version: &str, name: &str) -> Option<&'static Kind> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    kinds()
        .iter()
        .find(|kind| kind.kind == name && kind.group == group && kind.version == version)
}

/// An object of every kind.
fn objects(encoding: Encoding) -> Vec<Vec<u8>> {
    let encoded = all().map(|(kind, version)| {
        let doc = conforming(kind, &version, Generator::new(3, kind.kind.len() % 2 == 0));
        let mut bytes = Vec::new();
        match encoding {
            Encoding::Json => json::write(doc.root(), &mut bytes),
            Encoding::Yaml => bytes = yaml::write(doc.root()).into_bytes(),
            Encoding::Protobuf => protobuf::encode_enveloped(&doc, kind.schema, &mut bytes),
        }
        bytes
    });
    encoded.collect()
}

/// One for every kind that is stored, and a pod for the sake of its managed fields.
fn configurations() -> Vec<String> {
    let mut seeds = vec![POD.to_string()];
    for (kind, version) in all() {
        with_fields(kind, &version, |_| {
            seeds.push(unmanaged(kind, &version, 5).to_string())
        });
    }
    seeds
}

/// Made-up managed fields would end an apply before it merges anything.
fn unmanaged(kind: &Kind, version: &str, seed: u64) -> Doc {
    let mut doc = Generator::new(seed, false).object(kind.schema, version, kind.kind);
    doc.set_path(&["metadata", "managedFields"], New::Null);
    conform(&mut doc, kind.schema, Unknown::Drop).expect("objects are made up by the schema");
    doc
}

fn drive(target: fn(&[u8]), seeds: &[impl AsRef<[u8]>], rounds: usize) {
    let mut random = Random(0x5eed);
    for round in 0..rounds {
        let input = mutated(seeds[round % seeds.len()].as_ref(), &mut random);
        let outcome = catch_unwind(|| target(&input));
        assert!(outcome.is_ok(), "the input: b\"{}\"", input.escape_ascii());
    }
}

/// Bytes with a few of them changed, removed or doubled, or cut short.
fn mutated(bytes: &[u8], random: &mut Random) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..random.one_of(&[1, 1, 2, 3, 8]) {
        if bytes.is_empty() {
            break;
        }
        let at = random.below(bytes.len());
        match random.below(12) {
            0 => bytes.truncate(at),
            1 | 2 => bytes[at] = random.next().to_le_bytes()[0],
            3 | 4 => drop(bytes.remove(at)),
            5 | 6 => bytes.insert(at, random.one_of(b"\"\\{}[]():,-=!~/&* \n0n\xff")),
            7 | 8 => {
                let end = (at + 1 + random.below(20)).min(bytes.len());
                let piece = bytes[at..end].to_vec();
                let to = random.below(bytes.len());
                bytes.splice(to..to, piece);
            }
            _ => {
                let quote = |from: usize| (from..bytes.len()).find(|place| bytes[*place] == b'"');
                let start = quote(at).unwrap_or(at);
                let end = quote(start + 1).unwrap_or(start);
                bytes.splice(start..=end, random.one_of(&VALUES).bytes());
            }
        }
    }
    bytes
}
