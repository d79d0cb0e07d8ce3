//! The architecture, checked: what ARCHITECTURE.md and CONTRIBUTING.md promise about the shape of
//! the source holds for the source as it is. No compiler, no network; it reads files.
//!
//! Each check is a function from a [`Tree`] to complaints, and its unit tests show on small trees
//! in memory that it can fail.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test that reads the repository itself"
)]

mod dependencies;
mod fields;
mod floors;
mod gates;
mod layers;
mod links;
mod lints;
mod map;
mod protos;
mod registries;
mod sources;
mod tree;

use tree::Tree;

/// Fails with all complaints of a check about this repository.
fn holds(check: impl Fn(&Tree) -> Vec<String>) {
    let complaints = check(&Tree::of_this_repository());
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
}

#[test]
fn crates_depend_only_on_what_the_table_allows() {
    holds(dependencies::check);
}

#[test]
fn imports_between_folders_point_one_way() {
    holds(floors::check);
}

#[test]
fn the_api_server_imports_down_its_layers() {
    holds(|tree| {
        let mut complaints = layers::check(tree, "apiserver/src/", layers::API_SERVER);
        for part in ["access", "protocol", "strategies"] {
            let dir = format!("apiserver/{part}/src/");
            complaints.extend(layers::cycle(tree, &dir, "crate"));
        }
        complaints
    });
}

#[test]
fn the_api_server_names_fields_that_exist() {
    holds(fields::check);
}

#[test]
fn the_program_imports_down_its_layers() {
    holds(|tree| {
        let mut complaints = layers::check(tree, "cli/src/", layers::PROGRAM);
        for layer in ["base", "roles", "commands"] {
            let dir = format!("cli/src/{layer}/");
            complaints.extend(layers::cycle(tree, &dir, &format!("crate::{layer}")));
        }
        complaints
    });
}

#[test]
fn every_crate_is_a_member_and_inherits_the_lints() {
    holds(lints::check);
}

#[test]
fn every_file_opens_by_saying_what_it_is_for() {
    holds(sources::headers);
}

#[test]
fn openraft_stays_behind_one_module() {
    holds(sources::openraft);
}

#[test]
fn components_share_one_json_parser() {
    holds(sources::json_parsers);
}

#[test]
fn certificate_subjects_have_one_parser() {
    holds(sources::identity_parsers);
    let second = Tree::of(&[("node/src/a.rs", "subject.iter_common_name()")]);
    assert_eq!(sources::identity_parsers(&second).len(), 1);
}

#[test]
fn text_has_one_decoder() {
    holds(sources::text_decoders);
    let second = Tree::of(&[("node/src/a.rs", "String::from_utf16_lossy(units)")]);
    assert_eq!(sources::text_decoders(&second).len(), 1);
}

#[test]
fn header_values_are_built_from_bytes() {
    holds(sources::ascii_headers);
    let from_string = Tree::of(&[("node/src/a.rs", "HeaderValue::try_from(name)")]);
    assert_eq!(sources::ascii_headers(&from_string).len(), 1);
}

#[test]
fn every_source_file_is_part_of_a_crate() {
    holds(sources::reachable);
}

#[test]
fn long_files_are_listed_with_a_reason() {
    holds(|tree| sources::lengths(tree, sources::LONG_FILES));
}

#[test]
fn documents_name_files_that_exist() {
    holds(map::files);
}

#[test]
fn links_lead_to_files_and_headings_that_exist() {
    holds(|tree| [links::in_documents(tree), links::in_sources(tree)].concat());
}

#[test]
fn every_page_is_in_the_summary() {
    holds(links::summary);
}

#[test]
fn missing_feature_gates_are_documented() {
    holds(gates::check);
}

#[test]
fn tables_of_modules_name_modules_that_exist() {
    holds(map::tables);
}

#[test]
fn every_lib_says_what_its_modules_are_for() {
    holds(map::openings);
}

#[test]
fn every_protocol_definition_is_compiled() {
    holds(protos::check);
}

#[test]
fn nothing_names_a_registry_host() {
    holds(registries::check);
}
