//! Matches the node selector terms of pods and PersistentVolumes against a Node.

use api::selector::{Operator, Requirement};
use client::View;
use k8s_openapi::api::core::v1::{Node, NodeSelectorRequirement, NodeSelectorTerm};

pub(crate) fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.metadata.labels.as_ref()?.get(key).map(String::as_str)
}

/// An empty term matches no node.
pub(crate) fn matches_term(term: &NodeSelectorTerm, node: &Node) -> bool {
    let labels = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    let field = |key: &str| (key == "metadata.name").then(|| node.name());
    !(labels.is_empty() && fields.is_empty())
        && labels.iter().all(|one| matches(one, label(node, &one.key)))
        && fields.iter().all(|one| matches(one, field(&one.key)))
}

fn matches(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let Some(operator) = Operator::of_node_selector(&requirement.operator) else {
        return false;
    };
    let mut values = requirement.values.clone().unwrap_or_default();
    values.sort();
    // Not `Requirement::new`: a node's name may be longer than a label's value.
    let key = requirement.key.clone();
    Requirement {
        key,
        operator,
        values,
    }
    .matches(value)
}
