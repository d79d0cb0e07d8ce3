//! The layers of the API server and of the program: a top-level module imports only from its own layer and lower ones, without cycles.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;

use crate::tree::Tree;

/// The modules of each layer, lowest first. ARCHITECTURE.md describes them.
pub(crate) const API_SERVER: &[&str] = &[
    "disruptions flow leases reservations resource_metrics stall trace",
    "aggregation compact_feed policy_feed",
    "registry",
    "allocation instance",
    "endpoints estimate handler health heartbeats in_process server streams tls tracking",
    "controllers definitions start",
    "cost storage_suite testing",
];

/// Likewise for `cli/src/`.
pub(crate) const PROGRAM: &[&str] = &[
    "embedded cli",
    "base",
    "topology",
    "roles",
    "commands",
    "console",
    "dev",
];

/// The modules in `dir` that each one imports from, tests aside. `parent` is their parent's path.
fn imports<'t>(tree: &'t Tree, dir: &str, parent: &str) -> BTreeMap<&'t str, BTreeSet<&'t str>> {
    let below =
        |parent: &str| Regex::new(&format!(r"\b(?:{parent})::(?:(\w+)|\{{([^;]*)\}};)")).unwrap();
    let (in_module, in_child) = (below(&format!("{parent}|super")), below(parent));
    let nested = Regex::new(r"::\{[^}]*\}|::\w+").unwrap();
    let mut imports: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (file, text) in tree.rust_files() {
        let Some(file) = file.strip_prefix(dir).filter(|file| *file != "lib.rs") else {
            continue;
        };
        let mut parts = file.split(['/', '.']);
        let module = parts.next().unwrap();
        let used = imports.entry(module).or_default();
        if parts.any(|part| matches!(part, "tests" | "testing" | "suite" | "fake")) {
            continue;
        }
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let path = if file.contains('/') {
            &in_child
        } else {
            &in_module
        };
        for found in path.captures_iter(code) {
            let start = found.get(0).unwrap().start();
            if code[..start].rsplit('\n').next().unwrap().contains("//") {
                continue;
            }
            let names = found.get(1).or(found.get(2)).unwrap().as_str();
            let names = nested.split(names).flat_map(|names| names.split(','));
            used.extend(
                names
                    .map(str::trim)
                    .filter(|name| !name.is_empty() && *name != module),
            );
        }
    }
    imports
}

/// Complains about modules without a layer, upward imports, and cycles.
pub(crate) fn check(tree: &Tree, dir: &str, layers: &[&str]) -> Vec<String> {
    let layer = |module: &str| {
        layers
            .iter()
            .position(|layer| layer.split_whitespace().any(|name| name == module))
    };
    let imports = imports(tree, dir, "crate");
    let mut complaints = Vec::new();
    for (module, used) in &imports {
        if layer(module).is_none() {
            complaints.push(format!("{dir}{module} has no layer"));
            continue;
        }
        let above = used.iter().filter(|used| layer(used) > layer(module));
        complaints.extend(
            above.map(|used| format!("{dir}{module} imports {used}, which is in a higher layer")),
        );
    }
    complaints.extend(cycle(tree, dir, "crate"));
    complaints
}

/// Complains about an import cycle among the modules in `dir`, the children of `parent`.
pub(crate) fn cycle(tree: &Tree, dir: &str, parent: &str) -> Option<String> {
    let mut imports = imports(tree, dir, parent);
    assert!(!imports.is_empty(), "{dir} has no modules");
    // Peel off the modules that import nothing, or that nothing imports. Cycles remain.
    while let Some(free) = imports.keys().copied().find(|module| {
        !imports[module]
            .iter()
            .any(|used| imports.contains_key(used))
            || !imports.values().any(|used| used.contains(module))
    }) {
        imports.remove(free);
    }
    let cycle = Vec::from_iter(imports.into_keys());
    (!cycle.is_empty()).then(|| format!("an import cycle joins {}", cycle.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cycle_within_a_layer_is_found() {
        let tree = Tree::of(&[
            ("base/a.rs", "use super::b;"),
            ("base/b/x.rs", "use crate::base::a::A;\nuse super::c;"),
            ("base/c.rs", "use crate::base::b;"),
        ]);
        assert_eq!(
            cycle(&tree, "base/", "crate::base").unwrap(),
            "an import cycle joins a, b"
        );
    }

    #[test]
    fn upward_imports_and_cycles_are_found() {
        let tree = Tree::of(&[
            (
                "apiserver/src/a.rs",
                "/// [`crate::d`]\nuse crate::{b::{X, Y}, c::Z};",
            ),
            ("apiserver/src/a/tests.rs", "use crate::d;"),
            ("apiserver/src/b/x.rs", "fn f() { crate::a::g() }"),
            ("apiserver/src/c.rs", ""),
            ("apiserver/src/d.rs", "use crate::a;"),
            ("apiserver/src/e.rs", ""),
        ]);
        assert_eq!(
            check(&tree, "apiserver/src/", &["a b", "c d"]),
            [
                "apiserver/src/a imports c, which is in a higher layer",
                "apiserver/src/e has no layer",
                "an import cycle joins a, b",
            ]
        );
    }
}
