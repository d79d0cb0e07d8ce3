//! Validation of the NodeAffinity plugin's `addedAffinity`. A malformed term would match no node.

use api::field::FieldError;
use api::selector::{Operator, Requirement};
use k8s_openapi::api::core::v1::{NodeAffinity, NodeSelectorTerm};

pub(super) fn validate(path: &str, affinity: &NodeAffinity, errors: &mut Vec<FieldError>) {
    let required = affinity
        .required_during_scheduling_ignored_during_execution
        .iter();
    for (at, one) in required
        .flat_map(|selector| &selector.node_selector_terms)
        .enumerate()
    {
        term(
            &format!(
                "{path}.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[{at}]"
            ),
            one,
            errors,
        );
    }
    let preferred = affinity
        .preferred_during_scheduling_ignored_during_execution
        .iter();
    for (at, one) in preferred
        .flatten()
        .enumerate()
        .filter(|(_, one)| one.weight != 0)
    {
        term(
            &format!("{path}.preferredDuringSchedulingIgnoredDuringExecution[{at}]"),
            &one.preference,
            errors,
        );
    }
}

fn term(path: &str, term: &NodeSelectorTerm, errors: &mut Vec<FieldError>) {
    for (at, one) in term.match_expressions.iter().flatten().enumerate() {
        let path = format!("{path}.matchExpressions[{at}]");
        let Some(operator) = Operator::of_node_selector(&one.operator) else {
            let known = Operator::NAMED.map(|(name, _)| name);
            errors.push(FieldError::not_supported(
                format!("{path}.operator"),
                &*one.operator,
                &known,
            ));
            continue;
        };
        if let Err(why) =
            Requirement::new(&one.key, operator, one.values.clone().unwrap_or_default())
        {
            errors.push(FieldError::invalid(path, &*one.key, why));
        }
    }
    for (at, one) in term.match_fields.iter().flatten().enumerate() {
        let (path, known) = (format!("{path}.matchFields[{at}]"), ["In", "NotIn"]);
        let values = one.values.as_deref().unwrap_or_default();
        if !known.contains(&&*one.operator) {
            errors.push(FieldError::not_supported(
                format!("{path}.operator"),
                &*one.operator,
                &known,
            ));
        } else if values.len() != 1 {
            errors.push(FieldError::invalid(
                format!("{path}.values"),
                values,
                "must have one element",
            ));
        }
    }
}
