//! Why a HorizontalPodAutoscaler does not scale.

use super::facts::{Condition, Facts, number, text};
use super::report::{CHECK_CONTROLLERS, Finding, Report, State};

const REQUIRED: [&str; 2] = ["AbleToScale", "ScalingActive"];

pub(super) fn report(facts: &Facts) -> Report {
    let scaler = &facts.subject;
    let target = &scaler.spec()["scaleTargetRef"];
    let target = format!("{} {}", text(&target["kind"]), text(&target["name"]));
    let finding = |condition: Condition| Finding {
        advice: advice(condition.reason).map(str::to_string),
        ..Finding::new(scaler, condition.to_string())
    };
    let mut conditions = REQUIRED.iter().filter_map(|kind| scaler.condition(kind));
    if let Some(failing) = conditions.find(|one| one.status == "False") {
        let state = if failing.reason == "ScalingDisabled" {
            State::Pending
        } else {
            State::Stuck
        };
        return Report::new(
            scaler,
            state,
            &format!("cannot scale {target}"),
            vec![finding(failing)],
        );
    }
    if scaler.is_newer_than(scaler.status())
        || REQUIRED.iter().any(|kind| scaler.holds(kind).is_none())
    {
        let finding = Finding::new(scaler, "waits for its controller").advise(CHECK_CONTROLLERS);
        return Report::new(
            scaler,
            State::Unknown,
            "has not been evaluated, so its health is unknown",
            vec![finding],
        );
    }
    let [current, desired] =
        ["currentReplicas", "desiredReplicas"].map(|field| number(&scaler.status()[field]));
    let limit = scaler.holds("ScalingLimited");
    let (state, verb) = match &limit {
        _ if current != desired => (State::Progressing, "is scaling"),
        Some(limit) if limit.reason == "TooManyReplicas" => (State::Stuck, "is at its maximum for"),
        _ => (State::Healthy, "scales"),
    };
    let summary = format!("{verb} {target}: {current} of {desired} replicas");
    Report::new(scaler, state, &summary, Vec::from_iter(limit.map(finding)))
}

fn advice(reason: &str) -> Option<&'static str> {
    Some(match reason {
        "FailedGetScale" => "Create the target, or correct spec.scaleTargetRef.",
        "ScalingDisabled" => "Scale the target above 0 to resume autoscaling.",
        "TooManyReplicas" => "Raise spec.maxReplicas.",
        "FailedGetResourceMetric" | "FailedGetContainerResourceMetric" => {
            "The pods must be ready and appear in `kubectl top pods`. For a utilization, each container needs a request."
        }
        "FailedGetPodsMetric" | "FailedGetObjectMetric" | "FailedGetExternalMetric" => {
            "Check the metrics adapter: kubectl get apiservices"
        }
        _ => return None,
    })
}
