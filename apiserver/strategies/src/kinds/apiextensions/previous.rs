//! Ratcheting of definitions: checks that the stored definition already fails are not applied to
//! its update. Otherwise a definition from an older release could be neither changed nor deleted.

use std::collections::{HashMap, HashSet};

use super::{schema, structural};
use crate::validation::{At, Errors};

/// The facts of the stored definition that relax validation. The default is that of a create.
#[derive(Default)]
pub(super) struct Previous<'d> {
    versions: HashMap<&'d str, At<'d>>,
    /// It has `preserveUnknownFields`, so its schemas may never have been required to be structural.
    pub(super) preserved_unknown: bool,
    /// A version has no schema.
    pub(super) lacks_schema: bool,
    /// A schema is not structural, and need not become so while nothing is pruned or defaulted.
    pub(super) is_unstructured: bool,
    /// The items of a list of type `set` or `map` are invalid.
    pub(super) has_invalid_items: bool,
    /// The texts of its rules and message expressions.
    pub(super) expressions: HashSet<&'d str>,
}

impl<'d> Previous<'d> {
    pub(super) fn of(old: At<'d>, new: At<'_>) -> Self {
        let versions = old.path(&["spec", "versions"]).items();
        let roots = versions.clone().map(schema::of_version);
        let all: Vec<At<'d>> = roots.clone().flat_map(schema::all).collect();
        let fails = |at: At<'_>, check: fn(&mut Errors, At<'_>)| {
            let mut errors = Errors::default();
            check(&mut errors, at);
            !errors.is_empty()
        };
        let rules = all
            .iter()
            .flat_map(|at| at.get("x-kubernetes-validations").items());
        let mut present = roots.clone().filter(|root| root.is_set());
        Self {
            versions: versions.map(|one| (one.get("name").str(), one)).collect(),
            preserved_unknown: old.path(&["spec", "preserveUnknownFields"]).flag(),
            lacks_schema: !roots.clone().all(At::is_set),
            is_unstructured: new.path(&["spec", "preserveUnknownFields"]).flag()
                && !schema::any(new.get("spec"), needs_structure)
                && present.any(|root| fails(root, structural::validate)),
            has_invalid_items: all.iter().any(|at| fails(*at, schema::list_items)),
            expressions: rules
                .flat_map(|rule| ["rule", "messageExpression"].map(|key| rule.get(key).str()))
                .collect(),
        }
    }

    /// Whether a version had the same value at a path.
    pub(super) fn keeps(&self, version: At<'_>, path: &[&'static str]) -> bool {
        let old = self.versions.get(version.get("name").str());
        old.is_some_and(|old| old.path(path).node() == version.path(path).node())
    }
}

fn needs_structure(at: At<'_>) -> bool {
    at.items()
        .any(|one| one.key() == "default" || one.key().starts_with("x-kubernetes-"))
}
