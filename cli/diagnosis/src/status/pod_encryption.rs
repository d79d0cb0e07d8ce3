//! The state of pod encryption, from the Nodes' annotations. No IO.

use client::pod_encryption::{KEY_ANNOTATION, MODE_ANNOTATION, Mode, PROBLEM_ANNOTATION};
use controllers::node::Node;
use serde::Serialize;

/// Nodes write the texts, so they are bounded here.
const PROBLEM_MAX_CHARS: usize = 400;
/// The text has this many problems; JSON has all.
const WARNINGS_MAX: usize = 5;

const NO_KEY: &str = "it has no WireGuard key and does not encrypt: \
    upgrade it, unless it is hollow or uses another CNI plugin";

/// The mode, and the nodes that fail to apply it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    mode: Mode,
    nodes_with_key: usize,
    /// Of Ready nodes; the others are reported as not ready.
    problems: Vec<String>,
}

impl Report {
    /// `None` while no node encrypts or is asked to.
    pub(super) fn of(nodes: &[Node]) -> Option<Report> {
        let modes = nodes
            .iter()
            .filter_map(|node| node.annotation(MODE_ANNOTATION));
        let mode = modes.map(Mode::of_stored).max().unwrap_or_default();
        let has_key = |node: &Node| node.annotation(KEY_ANNOTATION).is_some();
        let problem = |node: &Node| {
            let text = match (node.annotation(PROBLEM_ANNOTATION), mode, has_key(node)) {
                (Some(problem), ..) => problem,
                (None, Mode::Off, true) => {
                    "it still encrypts: run `trireme config set pod-encryption=MODE`"
                }
                (None, Mode::Regions | Mode::All, false) => NO_KEY,
                _ => return None,
            };
            let text: String = text.chars().take(PROBLEM_MAX_CHARS).collect();
            Some(format!("pod encryption on {}: {text}", node.name()))
        };
        let ready = nodes.iter().filter(|node| node.is_ready());
        let report = Report {
            mode,
            nodes_with_key: nodes.iter().filter(|node| has_key(node)).count(),
            problems: ready.filter_map(problem).collect(),
        };
        (mode != Mode::Off || !report.problems.is_empty()).then_some(report)
    }

    /// The mode and the counts, in one row.
    pub fn table(&self) -> String {
        let row = vec![
            self.mode.to_string(),
            self.nodes_with_key.to_string(),
            self.problems.len().to_string(),
        ];
        terminal::table(&["POD ENCRYPTION", "NODES WITH A KEY", "PROBLEMS"], &[row])
    }

    /// The first problems, one a line.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.problems.iter().take(WARNINGS_MAX).cloned()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn node(name: &str, annotations: Value) -> Node {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let metadata = json!({"name": name, "annotations": annotations});
        client::from_value(json!({"metadata": metadata, "status": status})).unwrap()
    }

    #[test]
    fn nodes_without_a_key_or_with_a_problem_are_named() {
        assert!(
            Report::of(&[
                node("a", json!({})),
                node("b", json!({MODE_ANNOTATION: "off"}))
            ])
            .is_none()
        );
        let report = Report::of(&[
            node("a", json!({MODE_ANNOTATION: "all", KEY_ANNOTATION: "k"})),
            node("b", json!({MODE_ANNOTATION: "all"})),
            node(
                "c",
                json!({KEY_ANNOTATION: "k", PROBLEM_ANNOTATION: "no handshake"}),
            ),
        ]);
        let expected = [
            format!("pod encryption on b: {NO_KEY}"),
            "pod encryption on c: no handshake".into(),
        ];
        assert_eq!(report.unwrap().problems, expected);
    }
}
