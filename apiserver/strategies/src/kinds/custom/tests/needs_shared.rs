//! Public definitions and their examples, from `$TEST_DATA/corpus`.
#![allow(clippy::disallowed_methods, reason = "reads the corpus from the disk")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use api::codec::{json, yaml};
use api::conform::conform_stored;
use api::doc::{Doc, Node};
use api::edit::{keep, remove_path};
use api::minor::Minor;

use super::{CustomKind, Written, compiled, write_definition};

fn corpus(folder: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("TEST_DATA").expect("cargo sets TEST_DATA"))
        .join("corpus")
        .join(folder)
}

/// The files below a folder, sorted.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let below = |path: PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    Vec::from_iter(BTreeSet::from_iter(entries.flat_map(below)))
}

fn documents(file: &Path) -> Vec<Doc> {
    yaml::parse_all(&std::fs::read(file).unwrap()).unwrap()
}

/// The definitions below a folder, each of which must be accepted.
fn definitions(folder: &Path) -> Vec<Doc> {
    let all = files(folder).into_iter().flat_map(|file| documents(&file));
    let all = all.filter(|doc| doc.root().text(&["kind"]) == "CustomResourceDefinition");
    all.map(accepted).collect()
}

fn accepted(definition: Doc) -> Doc {
    let name = definition.root().text(&["metadata", "name"]).to_string();
    write_definition(definition, None).unwrap_or_else(|errors| panic!("{name}: {errors:#?}"))
}

fn list<'d>(node: Node<'d>, path: &[&str]) -> impl Iterator<Item = Node<'d>> + use<'d> {
    node.path(path).into_iter().flat_map(Node::children)
}

#[test]
fn gateway_api_examples_are_valid_and_the_invalid_ones_are_not() {
    let (mut valid, mut invalid) = (0, 0);
    for channel in ["standard", "experimental"] {
        let mut kinds = BTreeMap::new();
        for definition in definitions(&corpus("gateway-api/config/crd").join(channel)) {
            for version in list(definition.root(), &["spec", "versions"]) {
                let kind = compiled(&definition, version.text(&["name"]));
                kinds.insert(
                    (kind.api_version.clone(), kind.schema.name.to_string()),
                    kind,
                );
            }
        }
        let create = |file: &Path| -> Vec<Written> {
            let written = documents(file).into_iter().filter_map(|doc| {
                let [version, kind] =
                    ["apiVersion", "kind"].map(|key| doc.root().text(&[key]).to_string());
                Some(kinds.get(&(version, kind))?.write(doc, None))
            });
            written.collect()
        };
        for file in files(&corpus("gateway-api/examples").join(channel)) {
            for written in create(&file) {
                assert_eq!(written.err(), None, "{}", file.display());
                valid += 1;
            }
        }
        for file in files(&corpus("gateway-api/hack/invalid-examples").join(channel)) {
            assert!(
                create(&file).iter().any(Result::is_err),
                "{}",
                file.display()
            );
            invalid += 1;
        }
    }
    println!("{valid} valid objects, {invalid} invalid files");
    assert!(valid > 100 && invalid > 30);
}

fn accept_crossplane(step: usize) {
    let all = files(&corpus("crossplane-gcp"));
    assert_eq!(all.len(), 817);
    for file in all.iter().step_by(step) {
        accepted(json::parse(std::fs::read(file).unwrap()).unwrap());
    }
}

#[test]
fn every_twentieth_crossplane_definition_is_accepted() {
    accept_crossplane(20);
}

#[test]
#[ignore = "26 MB of definitions: make soak"]
fn soak_all_crossplane_definitions_are_accepted() {
    accept_crossplane(1);
}

/// These expect `must be of type integer` for a fraction. Since Kubernetes validates the format
/// `int32`, the error names the format.
const OPENSHIFT_EXCEPTIONS: [&str; 3] = [
    "imageregistry/v1: Should reject configuration with decimal value in chunkSizeMiB for storage s3",
    "insights/v1: lastGatherSeconds must be integer",
    "insights/v1alpha2: lastGatherSeconds must be integer",
];

/// A suite names its definition, of which there is a variant for each feature set. The corpus does
/// not say which sets have a suite's feature gates, so a case passes if it does with any variant.
#[test]
fn openshift_cases_have_the_expected_object_or_error() {
    let root = corpus("openshift-api");
    let (mut count, mut failed) = (0, BTreeMap::new());
    let mut variants: BTreeMap<PathBuf, Vec<(Doc, CustomKind)>> = BTreeMap::new();
    for file in files(&root) {
        let Some(tests) = file.ancestors().nth(2).filter(|one| one.ends_with("tests")) else {
            continue;
        };
        let version = tests.parent().unwrap();
        let variants = variants.entry(version.to_path_buf()).or_insert_with(|| {
            let all = definitions(&version.join("zz_generated.crd-manifests")).into_iter();
            all.map(|definition| (definition.clone(), first_version(&definition)))
                .collect()
        });
        let suite = documents(&file).remove(0);
        let is_meant = |definition: &Doc| {
            definition.root().text(&["metadata", "name"]) == suite.root().text(&["crdName"])
        };
        for case in list(suite.root(), &["tests"]).flat_map(Node::children) {
            count += 1;
            let meant = variants.iter().filter(|variant| is_meant(&variant.0));
            let reasons: Option<BTreeSet<String>> = meant
                .map(|(definition, kind)| run(case, definition, kind).err())
                .collect();
            if let Some(reasons) = reasons {
                let version = version.strip_prefix(&root).unwrap().display();
                failed.insert(
                    format!("{version}: {}", case.text(&["name"]).trim()),
                    reasons,
                );
            }
        }
    }
    println!("{} of {count} cases pass", count - failed.len());
    for exception in OPENSHIFT_EXCEPTIONS {
        assert!(failed.remove(exception).is_some(), "passes: {exception}");
    }
    assert!(count > 1300 && failed.is_empty(), "{failed:#?}");
}

fn first_version(definition: &Doc) -> CustomKind {
    let version = list(definition.root(), &["spec", "versions"])
        .next()
        .unwrap();
    compiled(definition, version.text(&["name"]))
}

/// Runs a case as OpenShift's own harness does; the error says how it failed.
fn run(case: Node<'_>, definition: &Doc, kind: &CustomKind) -> Result<(), String> {
    let object = |key: &str| yaml::parse(case.text(&[key]).as_bytes()).unwrap().0;
    let mut sent = object("initial");
    if case.get("updated").is_none() {
        let created = expect(
            kind.write(sent.clone(), None),
            case.text(&["expectedError"]),
        )?;
        return compare(case, created, sent);
    }
    let patched = case.get("initialCRDPatches").map(|patch| {
        let mut definition = definition.clone();
        let applied = api::patch::json::apply(&mut definition, patch);
        applied
            .map(|()| first_version(&definition))
            .map_err(|error| error.to_string())
    });
    let patched = patched.transpose()?;
    let initial = patched.as_ref().unwrap_or(kind);
    let created = initial.write(sent.clone(), None);
    let stored = created.and_then(|created| write_status(initial, created, &sent));
    let mut stored = stored.map_err(|errors| format!("initial: {errors:?}"))?;
    conform_stored(&mut stored, &kind.schema).unwrap();
    api::defaults::apply(&mut stored, &kind.schema, "", Minor::NEWEST);
    sent = object("updated");
    keep(&mut sent, &stored, &["metadata", "name"]);
    let updated = kind.write(sent.clone(), Some((&stored, "")));
    let Some(updated) = expect(updated, case.text(&["expectedError"]))? else {
        return Ok(());
    };
    let reported = write_status(kind, updated, &sent);
    compare(
        case,
        expect(reported, case.text(&["expectedStatusError"]))?,
        sent,
    )
}

fn write_status(kind: &CustomKind, stored: Doc, sent: &Doc) -> Written {
    match sent.root().get("status") {
        Some(_) => kind.write(sent.clone(), Some((&stored, "status"))),
        None => Ok(stored),
    }
}

/// The object if no error is wanted, none if the wanted one came.
fn expect(written: Written, wanted: &str) -> Result<Option<Doc>, String> {
    match written.map_err(|errors| api::field::aggregate(&errors)) {
        Ok(doc) if wanted.is_empty() => Ok(Some(doc)),
        Ok(_) => Err(format!("accepted; wanted {wanted}")),
        Err(text) if !wanted.is_empty() && has_error(&text, wanted) => Ok(None),
        Err(text) => Err(format!("{text}; wanted {wanted}")),
    }
}

/// The corpus has the texts of an older release, where a violated rule shows the type instead of
/// the value, and maps are in Go's syntax. All but the value must be equal.
fn has_error(mut text: &str, wanted: &str) -> bool {
    let wanted = wanted
        .split_once("invalid: ")
        .filter(|(object, _)| !object.contains(':'))
        .map_or(wanted, |(_, errors)| errors);
    let mut wanted = wanted.replace("map[string]interface {}", "");
    for name in [
        "object", "array", "string", "integer", "number", "boolean", "null", "",
    ] {
        wanted = wanted.replace(&format!("\"{name}\":"), "\0");
    }
    wanted
        .split('\0')
        .all(|part| match text.split_once(part.trim()) {
            Some((_, rest)) => {
                text = rest;
                true
            }
            None => false,
        })
}

fn compare(case: Node<'_>, stored: Option<Doc>, sent: Doc) -> Result<(), String> {
    let Some(mut stored) = stored else {
        return Ok(());
    };
    let mut expected = match case.text(&["expected"]).trim() {
        "" => sent,
        _ => yaml::parse(case.text(&["expected"]).as_bytes()).unwrap().0,
    };
    remove_path(&mut stored, &["metadata"]);
    remove_path(&mut expected, &["metadata"]);
    match stored == expected {
        true => Ok(()),
        false => Err(format!("stored {stored}; wanted {expected}")),
    }
}
