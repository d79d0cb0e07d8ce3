//! Why a PodDisruptionBudget blocks evictions.

use super::facts::{Facts, number};
use super::pods;
use super::report::{CHECK_CONTROLLERS, Finding, Report, State};

pub(super) fn report(facts: &Facts) -> Report {
    let budget = &facts.subject;
    let count = |field: &str| number(&budget.status()[field]);
    if let Some(failure) = budget.conditions().find(|one| one.reason == "SyncFailed") {
        return Report::new(
            budget,
            State::Stuck,
            "blocks evictions",
            vec![Finding::new(budget, failure.to_string())],
        );
    }
    if count("observedGeneration") < number(&budget.metadata()["generation"]) {
        let finding = Finding::new(budget, "waits for its controller").advise(CHECK_CONTROLLERS);
        return Report::new(
            budget,
            State::Unknown,
            "has not been evaluated, so its health is unknown",
            vec![finding],
        );
    }
    let (healthy, needed, expected) = (
        count("currentHealthy"),
        count("desiredHealthy"),
        count("expectedPods"),
    );
    let mut findings = pods::findings(pods::delays(facts, facts.pods()));
    let seems_empty = expected == 0 && healthy == 0 && findings.is_empty();
    let is_unread = budget.spec()["selector"].is_object() && !facts.has_all("Pod");
    let (state, summary) = if seems_empty && is_unread {
        (State::Unknown, "protects an unknown number of pods")
    } else if seems_empty {
        findings.push(Finding::new(budget, "its selector matches no pod"));
        (State::Pending, "protects nothing")
    } else if count("disruptionsAllowed") > 0 {
        (State::Healthy, "allows evictions")
    } else if healthy < needed {
        (State::Unhealthy, "is not met, and blocks evictions")
    } else {
        if expected == 0 {
            findings.push(Finding::new(
                budget,
                "its pods have no controller, so only a number in minAvailable works",
            ));
        } else if needed >= expected {
            let finding = Finding::new(
                budget,
                "it requires every pod, so their nodes cannot be drained",
            );
            findings
                .push(finding.advise("Add a replica, lower minAvailable or raise maxUnavailable."));
        }
        (State::Stuck, "blocks evictions")
    };
    let summary =
        format!("{summary}: {healthy} of {expected} pods are healthy, {needed} are required");
    Report::new(budget, state, &summary, findings)
}
