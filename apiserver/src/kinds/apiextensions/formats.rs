//! Formats that schemas name and nothing checks: they are accepted, with a warning.

use std::collections::HashSet;

use api::values::go;

use super::schema;
use crate::validation::At;

/// Without their dashes, which do not count.
const OF_STRINGS: &str = "bsonobjectid byte cidr creditcard date datetime duration email hexcolor \
                          hostname ipv4 ipv6 isbn isbn10 isbn13 k8slongname k8sshortname mac \
                          password rgbcolor ssn uri uuid uuid3 uuid4 uuid5";

/// Tells once of each unknown format that the old definition did not have.
pub(super) fn warn(new: At<'_>, old: Option<At<'_>>, told: &mut Vec<String>) {
    let mut seen: HashSet<_> = old.into_iter().flat_map(unknown).collect();
    for name in unknown(new) {
        if seen.insert(name) {
            told.push(format!("unrecognized format {}", go::quote(name)));
        }
    }
}

fn unknown(definition: At<'_>) -> Vec<&str> {
    let versions = definition.path(&["spec", "versions"]).items();
    versions
        .flat_map(|version| schema::all(version.path(&["schema", "openAPIV3Schema"])))
        .filter(|at| !is_known(at.get("type").str(), at.get("format").str()))
        .map(|at| at.get("format").str())
        .collect()
}

fn is_known(kind: &str, format: &str) -> bool {
    match (kind, format) {
        (_, "") | ("integer", "int32" | "int64") | ("number", "float" | "double") => true,
        ("" | "string", _) => {
            let plain = format.replace('-', "");
            OF_STRINGS.split(' ').any(|known| known == plain)
        }
        _ => false,
    }
}
