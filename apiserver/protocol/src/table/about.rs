//! What columns show, in the words of the API's own documentation, as `build.rs` found them.

// Kind, heading and text, sorted; kind `*` has what is the same everywhere.
include!(concat!(env!("OUT_DIR"), "/columns.rs"));

/// What a column of a kind shows; empty where no field says it.
pub(super) fn column(kind: &str, heading: &str) -> &'static str {
    let find = |kind| {
        let key = (kind, heading);
        let found = COLUMNS.binary_search_by(|row| (row.0, row.1).cmp(&key));
        found.ok().map(|at| COLUMNS[at].2)
    };
    find(kind).or_else(|| find("*")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_say_what_their_fields_do() {
        for (kind, heading, start) in [
            ("Pod", "IP", "podIP address allocated to the pod."),
            ("Pod", "Name", "Name must be unique within a namespace."),
            ("", "Created At", "CreationTimestamp is a timestamp"),
            ("Node", "Version", "Kubelet Version reported by the node."),
        ] {
            let text = column(kind, heading);
            assert!(text.starts_with(start), "{kind} {heading}: {text}");
        }
        assert_eq!(column("Node", "Roles"), "");
    }

    #[test]
    fn every_row_is_of_a_column() {
        for (kind, heading, _) in COLUMNS.iter().filter(|row| row.0 != "*") {
            let mut all = api::resources::resources().iter();
            let of_kind = |known: &&api::resources::Resource| {
                known.kind == *kind && known.columns.iter().any(|c| c.name == *heading)
            };
            let is_scale = *kind == "Scale";
            assert!(
                is_scale || all.any(|known| of_kind(&known)),
                "{kind} {heading}"
            );
        }
    }
}
