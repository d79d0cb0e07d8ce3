//! The node affinity of a PersistentVolume, by labels. `matchFields` are left to the scheduler.

use api::selector::{Operator, Requirement};
use k8s_openapi::api::core::v1::{Node, NodeSelectorRequirement, NodeSelectorTerm};

pub(super) fn matches_term(term: &NodeSelectorTerm, node: &Node) -> bool {
    let mut requirements = term.match_expressions.iter().flatten();
    requirements.all(|requirement| matches(requirement, node))
}

fn matches(requirement: &NodeSelectorRequirement, node: &Node) -> bool {
    let operator = match requirement.operator.as_str() {
        "In" => Operator::In,
        "NotIn" => Operator::NotIn,
        "Exists" => Operator::Exists,
        "DoesNotExist" => Operator::DoesNotExist,
        "Gt" => Operator::GreaterThan,
        "Lt" => Operator::LessThan,
        _ => return false,
    };
    let (key, values) = (&requirement.key, requirement.values.clone());
    let label = node.metadata.labels.as_ref().and_then(|all| all.get(key));
    let requirement = Requirement::new(key, operator, values.unwrap_or_default());
    requirement.is_ok_and(|one| one.matches(label.map(String::as_str)))
}
