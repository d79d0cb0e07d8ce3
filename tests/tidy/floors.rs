//! Imports between top-level folders point one way: the picture at the top of ARCHITECTURE.md.

use crate::dependencies::{component, dependencies};
use crate::tree::{Member, Tree};

/// The folders from top to bottom, and from left to right within a floor. The root package comes first.
const FOLDERS: &str =
    "tests bench chaos cli deploy apiserver controllers scheduler node raft-store lib";

/// Complains about crates outside these folders, and about dependencies on an earlier folder.
pub(crate) fn check(tree: &Tree) -> Vec<String> {
    let members = tree.members();
    let mut complaints = Vec::new();
    for member in members.iter().filter(|member| !member.dir.is_empty()) {
        let Some(own) = position(member) else {
            complaints.push(format!("{} is on no floor", member.dir));
            continue;
        };
        for (name, for_tests) in dependencies(member) {
            let used = members.iter().find(|other| other.name == name);
            let is_above = used.and_then(position).is_some_and(|used| used < own);
            if is_above && !(for_tests && component(&name) == "apiserver") {
                complaints.push(format!("{} imports {name}, which is above it", member.dir));
            }
        }
    }
    complaints
}

fn position(member: &Member) -> Option<usize> {
    let folder = member.dir.split('/').next()?;
    FOLDERS.split(' ').position(|known| known == folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_import_upwards_and_only_the_api_server() {
        let library = "[package]\nname = 'a'\n[dev-dependencies]\napiserver = '1'\nnode = '1'";
        let node = "[package]\nname = 'node'\n[dependencies]\na = '1'\napiserver = '1'";
        let tree = Tree::of(&[
            ("apiserver/Cargo.toml", "[package]\nname = 'apiserver'"),
            ("lib/a/Cargo.toml", library),
            ("misc/Cargo.toml", "[package]\nname = 'misc'"),
            ("node/Cargo.toml", node),
        ]);
        assert_eq!(
            check(&tree),
            [
                "lib/a/ imports node, which is above it",
                "misc/ is on no floor",
                "node/ imports apiserver, which is above it",
            ]
        );
    }
}
