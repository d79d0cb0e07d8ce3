//! Which crate may depend on which: the table of ARCHITECTURE.md.

use toml::{Table, Value};

use crate::tree::{Member, Tree};

/// A row: the crate, what it may depend on, and what its tests may use beyond that.
struct Row {
    name: &'static str,
    may: &'static [&'static str],
    tests_may: &'static [&'static str],
}

/// All libraries below `program` but those that every crate may use.
const ALL: &[&str] = &[
    "api",
    "apiserver",
    "backups",
    "client",
    "controllers",
    "deploy",
    "diagnosis",
    "expression",
    "go-http",
    "hosts",
    "local",
    "machines",
    "network-policy",
    "node",
    "node-base",
    "node-network",
    "raft-store",
    "scheduler",
    "services",
    "terminal",
    "tunnel",
    "upgrader",
];

/// The components that evaluate CEL.
const EVALUATING: &[&str] = &["api", "client", "expression"];

/// Components meet the real API conventions in their tests.
const SERVER: &[&str] = &["apiserver"];

const TABLE: &[Row] = &[
    Row {
        name: "api",
        may: &[],
        tests_may: &[],
    },
    Row {
        name: "raft-store",
        may: &[],
        tests_may: &[],
    },
    Row {
        name: "plain-text",
        may: &[],
        tests_may: &[],
    },
    Row {
        name: "seams",
        may: &[],
        tests_may: &[],
    },
    Row {
        name: "spans",
        may: &[],
        tests_may: &[],
    },
    Row {
        name: "x509",
        may: &[],
        tests_may: &[],
    },
    Row {
        name: "go-http",
        may: &["api"],
        tests_may: &[],
    },
    Row {
        name: "tunnel",
        may: &[],
        tests_may: &[],
    },
    Row {
        name: "cni-files",
        may: &[],
        tests_may: &[],
    },
    Row {
        name: "grpc-socket",
        may: &[],
        tests_may: &[],
    },
    Row {
        name: "scripted",
        may: &["client", "grpc-socket", "hosts"],
        tests_may: &[],
    },
    // In the place of a published crate, for openraft alone.
    Row {
        name: "base2histogram",
        may: &[],
        tests_may: &[],
    },
    Row {
        name: "network-policy",
        may: &["api"],
        tests_may: &[],
    },
    Row {
        name: "compact-watch",
        may: &["api"],
        tests_may: &[],
    },
    Row {
        name: "expression",
        may: &["api"],
        tests_may: &[],
    },
    Row {
        name: "client",
        may: &["api", "compact-watch"],
        tests_may: SERVER,
    },
    Row {
        name: "apiserver",
        may: &[
            "api",
            "compact-watch",
            "expression",
            "go-http",
            "network-policy",
            "raft-store",
            "tunnel",
        ],
        tests_may: &[],
    },
    Row {
        name: "controllers",
        may: EVALUATING,
        tests_may: SERVER,
    },
    Row {
        name: "machines",
        may: &["api", "client", "controllers", "scheduler"],
        tests_may: SERVER,
    },
    Row {
        name: "scheduler",
        may: EVALUATING,
        tests_may: SERVER,
    },
    Row {
        name: "node",
        may: &[
            "api",
            "client",
            "cni-files",
            "go-http",
            "grpc-socket",
            "network-policy",
            "node-base",
            "node-network",
            "tunnel",
        ],
        tests_may: &["apiserver", "hosts"],
    },
    Row {
        name: "node-network",
        may: &[
            "api",
            "client",
            "cni-files",
            "compact-watch",
            "network-policy",
            "node-base",
        ],
        tests_may: &["apiserver", "hosts"],
    },
    Row {
        name: "node-base",
        may: &["client"],
        tests_may: &[],
    },
    Row {
        name: "harness",
        may: &[],
        tests_may: &[],
    },
    Row {
        name: "hosts",
        may: &[],
        tests_may: &[],
    },
    Row {
        name: "local",
        may: &["api", "deploy", "go-http", "hosts"],
        tests_may: &[],
    },
    Row {
        name: "deploy",
        may: &[
            "api",
            "client",
            "cni-files",
            "hosts",
            "network-policy",
            "raft-store",
        ],
        tests_may: &[],
    },
    Row {
        name: "terminal",
        may: &["api"],
        tests_may: &[],
    },
    Row {
        name: "backups",
        may: &[
            "api",
            "apiserver",
            "client",
            "deploy",
            "raft-store",
            "terminal",
        ],
        tests_may: &[],
    },
    Row {
        name: "diagnosis",
        may: &[
            "api",
            "client",
            "controllers",
            "network-policy",
            "scheduler",
            "terminal",
        ],
        tests_may: &[],
    },
    Row {
        name: "upgrader",
        may: &["deploy"],
        tests_may: &[],
    },
    Row {
        name: "services",
        may: &[
            "api",
            "apiserver",
            "client",
            "controllers",
            "deploy",
            "machines",
            "node-network",
            "raft-store",
            "upgrader",
        ],
        tests_may: &[],
    },
    // None of these ever enters the binary, which ships to users.
    Row {
        name: "chaos",
        may: &[
            "api",
            "client",
            "harness",
            "hosts",
            "raft-store",
            "scripted",
            "terminal",
        ],
        tests_may: ALL,
    },
    Row {
        name: "simulation",
        may: &["chaos", "raft-store"],
        tests_may: &[],
    },
    Row {
        name: "bench",
        may: &[
            "chaos",
            "client",
            "compact-watch",
            "deploy",
            "harness",
            "hosts",
            "local",
            "network-policy",
            "node",
            "raft-store",
            "scripted",
            "tunnel",
        ],
        tests_may: &[],
    },
    Row {
        name: "program",
        may: ALL,
        tests_may: &[],
    },
    Row {
        name: "trireme",
        may: &["program"],
        tests_may: ALL,
    },
    Row {
        name: "test-features",
        may: &[],
        tests_may: &["apiserver", "chaos", "program", "raft-store"],
    },
    Row {
        name: "tidy",
        may: &[],
        tests_may: &[],
    },
];

/// Free for every crate.
const FREE: [&str; 4] = ["plain-text", "seams", "spans", "x509"];
/// Free for the tests of every crate. They never enter the binary.
const FREE_IN_TESTS: [&str; 3] = ["harness", "scripted", "simulation"];

/// Components that consist of several crates, named `COMPONENT-PART`.
const SPLIT: [&str; 2] = ["apiserver", "raft-store"];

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
        let Some(row) = TABLE.iter().find(|row| row.name == component(&member.name)) else {
            complaints.push(format!(
                "{} has no row in the dependency table of tests/tidy/dependencies.rs",
                member.name
            ));
            continue;
        };
        for (dependency, for_tests) in dependencies(member) {
            let used = component(&dependency);
            let allowed = used == row.name
                || FREE.contains(&used)
                || row.may.contains(&used)
                || (for_tests && FREE_IN_TESTS.contains(&used))
                || (for_tests && row.tests_may.contains(&used));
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
