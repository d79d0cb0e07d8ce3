//! Objects without an explanation of their own, such as custom resources, by the conventions for conditions.

use serde_json::Value;

use super::facts::{Condition, Facts, Object, items, text};
use super::report::{Finding, Report, State};

/// Conditions that prove health if True and a fault if False.
const PROOFS: [&str; 6] = [
    "Ready",
    "Available",
    "Established",
    "Healthy",
    "Programmed",
    "Succeeded",
];
/// Conditions that prove a fault if False, and nothing if True.
const PREREQUISITES: [&str; 5] = [
    "Accepted",
    "NamesAccepted",
    "Reconciled",
    "ResolvedRefs",
    "Synced",
];
/// Endings of the conditions that prove a fault if True.
const FAULTS: [&str; 9] = [
    "Degraded",
    "Denied",
    "Error",
    "Failed",
    "Failure",
    "Pressure",
    "Stalled",
    "Unavailable",
    "Unhealthy",
];

pub(super) fn report(facts: &Facts) -> Report {
    let subject = &facts.subject;
    // Gateway API's routes have conditions for each parent.
    let parents = items(&subject.status()["parents"]).iter();
    let lists = parents.chain([subject.status()]);
    let values: Vec<&Value> = lists.flat_map(|one| items(&one["conditions"])).collect();
    let all: Vec<Condition> = values.iter().map(|one| Condition::of(one)).collect();
    let phase = text(&subject.status()["phase"]);

    let mut decisive = values
        .iter()
        .filter(|one| PROOFS.contains(&text(&one["type"])));
    let is_outdated =
        subject.is_newer_than(subject.status()) || decisive.any(|one| subject.is_newer_than(one));
    let is_proven = all.iter().any(|one| PROOFS.contains(&one.kind))
        && all
            .iter()
            .all(|one| !is_required(one) || one.status == "True");
    let (state, summary) = if all.iter().any(is_fault) || ["Failed", "Error"].contains(&phase) {
        (State::Unhealthy, "reports a failure")
    } else if is_outdated {
        (
            State::Unknown,
            "has a change that its controller has not seen, so its health is unknown",
        )
    } else if subject.holds("Reconciling").is_some() {
        (State::Progressing, "is being reconciled")
    } else if is_proven {
        (State::Healthy, "is healthy by its conditions")
    } else if subject.is("", "Namespace") && phase == "Active" {
        (State::Healthy, "is not being deleted")
    } else {
        (
            State::Unknown,
            "is not being deleted, but its health is unknown: nothing in its status proves it",
        )
    };
    let shown = all
        .iter()
        .filter(|one| state != State::Unhealthy || is_fault(one));
    let mut findings = Vec::from_iter(shown.map(|one| Finding::new(subject, one.to_string())));
    if !phase.is_empty() && state != State::Healthy {
        findings.push(Finding::new(subject, format!("its phase is {phase}")));
    }
    findings.extend(last_warning(facts, subject));
    Report::new(subject, state, summary, findings)
}

pub(super) fn is_fault(condition: &Condition) -> bool {
    match condition.status {
        "False" => is_required(condition),
        "True" => FAULTS.iter().any(|end| condition.kind.ends_with(end)),
        _ => false,
    }
}

pub(super) fn last_warning(facts: &Facts, object: &Object) -> Option<Finding> {
    Some(Finding::new(object, facts.warning(object)?))
}

fn is_required(condition: &Condition) -> bool {
    PROOFS.contains(&condition.kind) || PREREQUISITES.contains(&condition.kind)
}
