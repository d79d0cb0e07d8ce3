//! The map is true: documents name files that exist, their tables modules that exist, and the opening of
//! every crate's `lib.rs` all of its modules.

use crate::sources::{Declared, declared};
use crate::tree::Tree;

/// Where people look for their way, besides the pages below `docs/`.
const DOCUMENTS: [&str; 5] = [
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "README.md",
    "SECURITY.md",
];

/// What stands between backticks and ends so is a file of the repository.
const FILES: [&str; 5] = [".md", ".proto", ".py", ".rs", ".sh"];

const LIB: &str = "/lib.rs";

pub(crate) fn documents(tree: &Tree) -> impl Iterator<Item = (&str, &str)> {
    let files = tree.files();
    files.filter(|(path, _)| DOCUMENTS.contains(path) || path.starts_with("docs/"))
}

/// Complains about files that documents name and that are nowhere.
pub(crate) fn files(tree: &Tree) -> Vec<String> {
    let is_there = |name: &str| {
        let inner = format!("/{name}");
        tree.files()
            .any(|(path, _)| path == name || path.ends_with(&inner))
    };
    let mut complaints = Vec::new();
    for (document, text) in documents(tree) {
        let names = quoted(text).filter(|word| !word.contains(char::is_whitespace));
        for name in names.filter(|name| FILES.iter().any(|end| name.ends_with(end))) {
            if !is_there(name) {
                complaints.push(format!("{document} names {name}, which does not exist"));
            }
        }
    }
    complaints
}

/// Complains about modules in the tables of documents that their crate does not have. Which crate it is, the
/// last `lib.rs` before the table says.
pub(crate) fn tables(tree: &Tree) -> Vec<String> {
    let mut complaints = Vec::new();
    for (document, text) in documents(tree) {
        let mut known: Option<(&str, Vec<String>)> = None;
        for line in text.lines() {
            if line.starts_with('#') {
                known = None;
            }
            if let Some(lib) = quoted(line).find(|word| word.ends_with(LIB)) {
                known = Some((lib, modules(tree.text(lib).unwrap_or_default())));
            }
            let cell = line
                .strip_prefix("| ")
                .and_then(|row| row.split('|').next());
            let (Some(cell), Some((lib, modules))) = (cell, &known) else {
                continue;
            };
            for name in quoted(cell).filter(|name| !modules.iter().any(|known| known == name)) {
                complaints.push(format!(
                    "{document} names {name}, which {lib} does not have"
                ));
            }
        }
    }
    complaints
}

/// Complains about modules that the opening of their `lib.rs` does not name.
pub(crate) fn openings(tree: &Tree) -> Vec<String> {
    let mut complaints = Vec::new();
    for (path, text) in tree.rust_files().filter(|(path, _)| path.ends_with(LIB)) {
        let end = text.find("\n\n").unwrap_or(text.len());
        let named: Vec<&str> = quoted(&text[..end]).map(module_of).collect();
        for module in modules(text) {
            if !named.contains(&&*module) {
                complaints.push(format!("{path} does not say what {module} is for"));
            }
        }
    }
    complaints
}

/// The module that a link goes to.
fn module_of(link: &str) -> &str {
    let path = link.trim_start_matches("mod@");
    path.split("::").next().unwrap_or(path)
}

fn modules(lib: &str) -> Vec<String> {
    let named = declared(lib).into_iter().filter_map(|module| match module {
        Declared::Named(name) => Some(name),
        Declared::At(_) => None,
    });
    named.collect()
}

/// What stands between backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_found_by_the_end_of_their_path() {
        let text =
            "`a.rs`, `src/a.rs` and `make run`, but not `b.rs`:\n```sh\nrun c.rs\n```\n`d/a.rs`";
        let tree = Tree::of(&[("README.md", text), ("x/src/a.rs", "")]);
        assert_eq!(
            files(&tree),
            [
                "README.md names b.rs, which does not exist",
                "README.md names d/a.rs, which does not exist",
            ]
        );
    }

    #[test]
    fn tables_are_held_against_the_crate_before_them() {
        let text = "In the order of `x/src/lib.rs`:\n\n| module | |\n|---|---|\n| `a`, `gone` | `b` |\n\
            # Other things\n| `c` | |";
        let tree = Tree::of(&[("ARCHITECTURE.md", text), ("x/src/lib.rs", "pub mod a;")]);
        assert_eq!(
            tables(&tree),
            ["ARCHITECTURE.md names gone, which x/src/lib.rs does not have"]
        );
    }

    #[test]
    fn a_lib_names_its_modules_before_anything_else() {
        let lib = "//! Things.\n//!\n//! - [`a`], [`mod@b`], [`c::Thing`]\n\n/// Not `d`.\n\
            mod a;\nmod b;\npub mod c;\npub mod d;\n";
        let tree = Tree::of(&[("x/src/lib.rs", lib)]);
        assert_eq!(openings(&tree), ["x/src/lib.rs does not say what d is for"]);
    }
}
