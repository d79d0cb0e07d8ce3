//! Formats that schemas name and nothing checks: they are accepted, with a warning.

use std::collections::HashSet;

use api::structural::formats::is_known;
use api::values::go;

use super::schema;
use crate::validation::At;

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
        .flat_map(|version| schema::all(schema::of_version(version)))
        .filter(|at| !at.get("format").is_empty())
        .filter(|at| !is_known(at.get("type").str(), at.get("format").str()))
        .map(|at| at.get("format").str())
        .collect()
}
