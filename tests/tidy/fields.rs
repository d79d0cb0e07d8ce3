//! The field names that the API server spells out exist in the schema. A misspelt one would read as absent.
//!
//! A name passes if any type has it. A lower-case name is checked only in the [`PLACES`] that take fields.

use std::collections::HashSet;

use regex::Regex;

use crate::tree::Tree;

const SCHEMA: &str = "lib/api/schema/types.txt";
const MODULES: &str = "^apiserver/\\w+/src/(kinds|validation|admission)";

/// Source text whose string literals are field names: reads, writes, paths, lists, and any word in camel case.
const PLACES: [&str; 5] = [
    r#"\.(get|has|field)\(\s*"\w+",?\s*\)"#,
    r#"\.(set|put|object|remove)\(\s*\w+,\s*"\w+""#,
    r"(path|text|items_at|Of|Later)\(\s*(\w+,\s*)?&\[[^\]]*",
    r"(path =|(key|field) in) \[[^\]]*",
    r#""[a-z]+[A-Z][[:alnum:]]*""#,
];

/// Words in those places that name no field of the API.
const OTHER_WORDS: [&str; 5] = [
    // Keys of a Secret.
    "tls.crt tls.key",
    // CEL variables, an audit annotation's key, a finalizer, and serde's rule.
    "namespaceObject oldSelf expressionIndex foregroundDeletion camelCase",
    // Pod security's checks and exemptions.
    "hostNamespaces hostPathVolumes hostPorts hostProbesAndHostLifecycle",
    "windowsHostProcess restrictedVolumes runtimeClass runtimeClasses",
    // Spellings in error messages and warnings.
    "cephFS storageOS downwarAPI webhookClientConfig",
];

/// Complains about unknown field names outside tests.
pub(crate) fn check(tree: &Tree) -> Vec<String> {
    let schema = tree.text(SCHEMA).unwrap().lines();
    let fields = schema.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let others = OTHER_WORDS.iter().flat_map(|words| words.split(' '));
    let known: HashSet<&str> = fields.chain(others).collect();
    let modules = Regex::new(MODULES).unwrap();
    let places = Regex::new(&PLACES.join("|")).unwrap();
    let is_checked = |path: &str| modules.is_match(path) && !path.contains("/test");
    let mut complaints = Vec::new();
    for (path, text) in tree.rust_files().filter(|(path, _)| is_checked(path)) {
        let shipped = text.split("mod tests {").next().unwrap();
        for place in places.find_iter(shipped) {
            let literals = place.as_str().split('"').skip(1).step_by(2);
            for name in literals.filter(|name| !known.contains(name)) {
                complaints.push(format!("{path}: {name:?} is no field in {SCHEMA}"));
            }
        }
    }
    complaints
}

#[test]
fn misspelt_names_are_found_in_each_place() {
    let source = r#"a.get("spec").has("a"); doc.set(top, "b", "value"); a.path(&["spec", "c"]);
        for key in ["d"] {} other("nodeNme", "word"); mod tests { a.get("e") }"#;
    let tree = Tree::of(&[
        (SCHEMA, "  spec 1 Spec"),
        ("apiserver/strategies/src/kinds.rs", source),
    ]);
    let complaints = check(&tree);
    let names = Vec::from_iter(complaints.iter().filter_map(|one| one.split('"').nth(1)));
    assert_eq!(names, ["a", "b", "c", "d", "nodeNme"]);
}
