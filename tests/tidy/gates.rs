//! The manual lists exactly the feature gates that the schema marks as missing.

use std::collections::BTreeSet;

use crate::tree::Tree;

const TABLE: &str = "lib/api/schema/gates.txt";
const PAGE: &str = "docs/reference/compatibility.md";
const HEADING: &str = "### Missing feature gates";

/// Complains about gates that only one of the two files calls missing.
pub(crate) fn check(tree: &Tree) -> Vec<String> {
    let table = tree.text(TABLE).unwrap().lines();
    let missing: BTreeSet<&str> = table
        .filter_map(|line| line.strip_suffix(" missing")?.split(' ').next())
        .collect();
    let page = tree.text(PAGE).unwrap().lines();
    let listed: BTreeSet<&str> = page
        .skip_while(|line| *line != HEADING)
        .skip(1)
        .take_while(|line| !line.starts_with('#'))
        .filter(|line| line.starts_with('|'))
        .flat_map(|row| row.split('`').skip(1).step_by(2))
        .collect();
    missing
        .symmetric_difference(&listed)
        .map(|gate| format!("{gate}: {TABLE} and {PAGE} disagree on whether it is missing"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_and_stale_gates_are_found() {
        let table = "A on on missing\nB - on missing\nC on on implemented";
        let page = format!("{HEADING}\n| Nodes | `A`, `C` |\n## Next\n| `B` |");
        let found = check(&Tree::of(&[(TABLE, table), (PAGE, &page)]));
        assert_eq!(Vec::from_iter(found.iter().map(|it| &it[..1])), ["B", "C"]);
    }
}
