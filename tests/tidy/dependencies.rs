//! Which crate may depend on which: the table of ARCHITECTURE.md.

use toml::{Table, Value};

use crate::tree::{Member, Tree};

/// All libraries below `program` but those that every crate may use.
const ALL: &str = "api apiserver backups client controllers deploy diagnosis expression go-http hosts local \
    machines network-policy node raft-store scheduler services terminal \
    tunnel upgrader";

/// Each crate, what it may depend on, and what its tests may use beyond that.
#[rustfmt::skip]
const TABLE: &[(&str, &str, &str)] = &[
    ("api", "", ""),
    ("raft-store", "", ""),
    ("plain-text", "", ""),
    ("seams", "", ""),
    ("spans", "", ""),
    ("x509", "", ""),
    ("go-http", "api", ""),
    ("tunnel", "", ""),
    ("cni-files", "", ""),
    ("grpc-socket", "", ""),
    ("scripted", "client grpc-socket hosts", ""),
    // In the place of a published crate, for openraft alone.
    ("base2histogram", "", ""),
    ("network-policy", "api", ""),
    ("compact-watch", "api", ""),
    ("expression", "api", ""),
    ("client", "api compact-watch", "apiserver"),
    ("apiserver", "api compact-watch expression go-http network-policy raft-store tunnel", ""),
    ("controllers", "api client expression", "apiserver"),
    ("machines", "api client controllers scheduler", "apiserver"),
    ("scheduler", "api client expression", "apiserver"),
    ("node", "api client cni-files compact-watch go-http grpc-socket network-policy tunnel", "apiserver hosts"),
    ("harness", "hosts", ""),
    ("hosts", "", ""),
    ("local", "api deploy go-http hosts", ""),
    ("deploy", "api client cni-files hosts network-policy raft-store", ""),
    ("terminal", "api", ""),
    ("backups", "api apiserver client deploy raft-store terminal", ""),
    ("diagnosis", "api client controllers network-policy scheduler terminal", ""),
    ("upgrader", "deploy", ""),
    ("services", "api apiserver client controllers deploy machines node raft-store terminal upgrader", ""),
    // None of these ever enters the binary, which ships to users.
    ("chaos", "api client harness hosts raft-store scripted terminal", ALL),
    ("simulation", "backups chaos deploy raft-store", ""),
    ("bench", "api chaos client compact-watch deploy harness hosts local network-policy node raft-store scripted tunnel", ""),
    ("program", ALL, ""),
    ("trireme", "program", ALL),
    ("test-features", "", "apiserver chaos program raft-store"),
    ("tidy", "", ""),
];

/// Free for every crate.
const FREE: [&str; 4] = ["plain-text", "seams", "spans", "x509"];
/// Free for the tests of every crate. They never enter the binary.
const FREE_IN_TESTS: [&str; 3] = ["harness", "scripted", "simulation"];

/// Components that consist of several crates, named `COMPONENT-PART`.
const SPLIT: [&str; 3] = ["apiserver", "node", "raft-store"];

/// The row of a crate: the parts of a component share one, and may use each other.
pub(crate) fn component(name: &str) -> &str {
    let is_part = |whole: &&str| name.starts_with(&format!("{whole}-"));
    SPLIT.into_iter().find(is_part).unwrap_or(name)
}

/// Complains about dependencies that the table does not allow and about crates without a row.
pub(crate) fn check(tree: &Tree) -> Vec<String> {
    let members = tree.members();
    let ours: Vec<&str> = members.iter().map(|m| m.name.as_str()).collect();
    let mut complaints = Vec::new();
    for member in &members {
        let own = component(&member.name);
        let Some((_, may, tests_may)) = TABLE.iter().find(|row| row.0 == own) else {
            complaints.push(format!(
                "{} has no row in the dependency table of tests/tidy/dependencies.rs",
                member.name
            ));
            continue;
        };
        for (dependency, for_tests) in dependencies(member) {
            let used = component(&dependency);
            let is_in = |names: &str| names.split(' ').any(|name| name == used);
            let allowed = used == own
                || FREE.contains(&used)
                || is_in(may)
                || (for_tests && FREE_IN_TESTS.contains(&used))
                || (for_tests && is_in(tests_may));
            if ours.contains(&dependency.as_str()) && !allowed {
                let scope = if for_tests { "in its tests " } else { "" };
                complaints.push(format!(
                    "{} must not {scope}depend on {dependency}: ARCHITECTURE.md has the table",
                    member.name
                ));
            }
        }
    }
    complaints
}

/// Package names of all dependencies; `true` for those of tests.
pub(crate) fn dependencies(member: &Member) -> Vec<(String, bool)> {
    let mut found = Vec::new();
    collect(&member.manifest, &mut found);
    if let Some(Value::Table(targets)) = member.manifest.get("target") {
        for target in targets.values().filter_map(Value::as_table) {
            collect(target, &mut found);
        }
    }
    found
}

fn collect(table: &Table, found: &mut Vec<(String, bool)>) {
    for section in ["dependencies", "build-dependencies", "dev-dependencies"] {
        let Some(Value::Table(rows)) = table.get(section) else {
            continue;
        };
        for (key, row) in rows {
            let name = row.get("package").and_then(Value::as_str).unwrap_or(key);
            found.push((name.to_string(), section == "dev-dependencies"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complaints(client: &str) -> Vec<String> {
        check(&Tree::of(&[
            ("lib/api/Cargo.toml", "[package]\nname = 'api'"),
            ("lib/seams/Cargo.toml", "[package]\nname = 'seams'"),
            ("apiserver/Cargo.toml", "[package]\nname = 'apiserver'"),
            (
                "apiserver/storage/Cargo.toml",
                "[package]\nname = 'apiserver-storage'",
            ),
            ("chaos/Cargo.toml", "[package]\nname = 'chaos'"),
            (
                "lib/client/Cargo.toml",
                &format!("[package]\nname = 'client'\n{client}"),
            ),
        ]))
    }

    #[test]
    fn allowed_dependencies_pass() {
        assert_eq!(
            complaints(
                "[dependencies]\napi.workspace = true\nseams.workspace = true\nserde = '1'\n\
                 [dev-dependencies]\napiserver.workspace = true"
            ),
            Vec::<String>::new()
        );
    }

    #[test]
    fn a_forbidden_dependency_is_found_wherever_it_hides() {
        for hiding in [
            "[dependencies]\napiserver.workspace = true",
            "[dependencies]\napiserver-storage.workspace = true",
            "[build-dependencies]\napiserver = { path = '../apiserver' }",
            "[dependencies]\nserver = { package = 'apiserver', path = '../apiserver' }",
            "[target.'cfg(unix)'.dependencies]\napiserver.workspace = true",
        ] {
            assert_eq!(complaints(hiding).len(), 1, "{hiding}");
        }
    }

    #[test]
    fn tests_may_not_use_everything_either() {
        let found = complaints("[dev-dependencies]\nchaos.workspace = true");
        assert_eq!(found.len(), 1);
        assert!(
            found[0].contains("in its tests depend on chaos"),
            "{found:?}"
        );
    }

    #[test]
    fn a_crate_without_a_row_is_found() {
        let found = check(&Tree::of(&[(
            "extra/Cargo.toml",
            "[package]\nname = 'extra'",
        )]));
        assert!(found[0].contains("extra has no row"), "{found:?}");
    }
}
