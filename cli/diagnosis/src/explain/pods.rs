//! Why a pod is not ready, or has not stopped.

use serde_json::Value;

use super::drivers;
use super::facts::{Facts, Object, items, number, quote, text};
use super::report::{Finding, Report, State};

/// States of a container that pass by themselves.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];

/// Reasons of events that keep the whole pod from starting.
const BLOCKING_EVENTS: [&str; 3] = ["FailedMount", "PodNameInUse", client::restore::HOLD_REASON];

/// Why a pod is not yet in the state that it should reach.
pub(super) enum Delay {
    /// Nothing is known to be wrong.
    Transient(Finding),
    Blocked(Finding),
}

pub(super) fn report(facts: &Facts) -> Report {
    let pod = &facts.subject;
    let (state, summary, finding) = match delay(facts, pod) {
        None => (State::Healthy, "is ready or has completed", None),
        Some(Delay::Transient(finding) | Delay::Blocked(finding)) if node_name(pod).is_empty() => {
            // Its advice is to run this very command.
            let finding = Finding::new(pod, finding.reason);
            (State::Pending, "is pending", Some(finding))
        }
        Some(Delay::Transient(finding)) => (State::Progressing, "is starting", Some(finding)),
        Some(Delay::Blocked(finding)) => (State::Unhealthy, "is not ready", Some(finding)),
    };
    let findings = finding.into_iter().chain(drivers::provisioning(facts, pod));
    Report::new(pod, state, summary, findings.collect())
}

pub(super) fn delay(facts: &Facts, pod: &Object) -> Option<Delay> {
    let status = pod.status();
    if pod.is_ready() || status["phase"] == "Succeeded" {
        return None;
    }
    if node_name(pod).is_empty() {
        return Some(unscheduled(pod));
    }
    if let Some(finding) = lost_node(facts, pod) {
        return Some(Delay::Blocked(finding));
    }
    if let Some(finding) = drivers::finishing(facts, pod).filter(|_| status["phase"] != "Failed") {
        return Some(Delay::Blocked(finding));
    }
    if let Some(delay) = drivers::starting(facts, pod) {
        return Some(delay);
    }
    if let Some(finding) = blocked_start(facts, pod).or_else(|| failing_container(pod)) {
        return Some(Delay::Blocked(finding));
    }
    if status["phase"] == "Failed" {
        let reason = format!(
            "has failed: {} {}",
            text(&status["reason"]),
            text(&status["message"])
        );
        return Some(Delay::Blocked(Finding::new(pod, reason)));
    }
    let gates = items(&pod.spec()["readinessGates"])
        .iter()
        .map(|gate| text(&gate["conditionType"]));
    let mut closed = gates.filter(|gate| {
        pod.condition(gate)
            .is_none_or(|condition| condition.status != "True")
    });
    let mut running =
        containers(pod).filter(|one| one["state"]["running"].is_object() && one["ready"] != true);
    let reason = match (running.next(), closed.next()) {
        (Some(container), _) => format!(
            "container {} is running but not ready",
            text(&container["name"])
        ),
        (None, Some(gate)) => {
            return Some(Delay::Blocked(Finding::new(
                pod,
                format!("readiness gate {gate} is not True"),
            )));
        }
        (None, None) => "its containers have not started".to_string(),
    };
    Some(
        match facts
            .warning(pod)
            .filter(|warning| !warning.contains("FailedScheduling"))
        {
            Some(warning) => Delay::Blocked(Finding::new(pod, format!("{reason}; {warning}"))),
            None => Delay::Transient(Finding::new(pod, reason)),
        },
    )
}

/// Why the node has not confirmed the end of a terminating pod; `None` if it has.
pub(super) fn stopping(facts: &Facts, pod: &Object) -> Option<Delay> {
    if number(&pod.metadata()["deletionGracePeriodSeconds"]) == 0 {
        return None;
    }
    if let Some(finding) = lost_node(facts, pod) {
        let node = quote(node_name(pod));
        return Some(Delay::Blocked(finding.advise(format!(
            "Only the node can confirm that the containers have stopped. If it is powered off for good:\n\
             kubectl delete node {node}"
        ))));
    }
    if let Some(finding) = drivers::stopping(facts, pod) {
        return Some(Delay::Blocked(finding));
    }
    if pod.deletion_time().is_some_and(|end| end > facts.now) {
        return Some(Delay::Transient(Finding::new(
            pod,
            "is shutting down within its grace period",
        )));
    }
    let warning = facts
        .warning(pod)
        .map(|warning| format!("; {warning}"))
        .unwrap_or_default();
    let reason = format!(
        "its grace period is over, and node {} has not removed it{warning}",
        node_name(pod)
    );
    Some(Delay::Blocked(Finding::new(pod, reason).advise(
        "Look for a container or mount that does not stop in the node agent's log.",
    )))
}

/// The delays of several pods, terminating ones included.
pub(super) fn delays<'a>(facts: &Facts, pods: impl IntoIterator<Item = &'a Object>) -> Vec<Delay> {
    let of_pod = |pod: &Object| match pod.is_terminating() {
        true => stopping(facts, pod),
        false => delay(facts, pod),
    };
    pods.into_iter().filter_map(of_pod).collect()
}

/// The findings, obstacles first.
pub(super) fn findings(mut delays: Vec<Delay>) -> Vec<Finding> {
    delays.sort_by_key(|delay| !delay.is_blocked());
    delays.into_iter().map(Delay::finding).collect()
}

impl Delay {
    pub(super) fn is_blocked(&self) -> bool {
        matches!(self, Delay::Blocked(_))
    }

    pub(super) fn finding(self) -> Finding {
        let (Delay::Transient(finding) | Delay::Blocked(finding)) = self;
        finding
    }
}

pub(super) fn node_name(pod: &Object) -> &str {
    text(&pod.spec()["nodeName"])
}

pub(super) fn containers(pod: &Object) -> impl Iterator<Item = &Value> {
    let lists = ["initContainerStatuses", "containerStatuses"];
    lists
        .into_iter()
        .flat_map(|list| items(&pod.status()[list]))
}

fn unscheduled(pod: &Object) -> Delay {
    let gates = Vec::from_iter(
        items(&pod.spec()["schedulingGates"])
            .iter()
            .map(|gate| text(&gate["name"])),
    );
    if !gates.is_empty() {
        return Delay::Blocked(Finding::new(
            pod,
            format!("is held by the scheduling gates {}", gates.join(", ")),
        ));
    }
    match pod.condition("PodScheduled") {
        Some(condition) => {
            let finding = Finding::new(pod, format!("cannot be scheduled: {}", condition.message));
            Delay::Blocked(finding.advise(format!("trireme explain {}", pod.arguments())))
        }
        None => Delay::Transient(Finding::new(
            pod,
            format!(
                "waits for the scheduler {}",
                text(&pod.spec()["schedulerName"])
            ),
        )),
    }
}

fn lost_node(facts: &Facts, pod: &Object) -> Option<Finding> {
    let name = node_name(pod);
    let reason = match facts.nodes.get(name)? {
        None => format!("its node {name} does not exist"),
        Some(node) if node.is_ready() => return None,
        Some(node) => {
            let condition = node.condition("Ready").map(|ready| format!(" ({ready})"));
            format!(
                "its node {name} is not ready{}",
                condition.unwrap_or_default()
            )
        }
    };
    Some(Finding::new(pod, reason))
}

/// After a reboot or a restore, the containers show an old exit, which is not why they stay down.
fn blocked_start(facts: &Facts, pod: &Object) -> Option<Finding> {
    let (reason, _) = drivers::last_warning(facts, pod)?;
    let warning = facts.warning(pod)?;
    (drivers::uses::is_preparing(pod) && BLOCKING_EVENTS.contains(&reason))
        .then(|| Finding::new(pod, format!("its containers have not started; {warning}")))
}

fn failing_container(pod: &Object) -> Option<Finding> {
    containers(pod).find_map(|container| {
        let (name, state) = (text(&container["name"]), &container["state"]);
        let waiting = text(&state["waiting"]["reason"]);
        let exit = match waiting {
            "CrashLoopBackOff" => &container["lastState"]["terminated"],
            _ => &state["terminated"],
        };
        if waiting == "CrashLoopBackOff" || number(&exit["exitCode"]) != 0 {
            let how = format!(
                "exited with code {} ({})",
                number(&exit["exitCode"]),
                text(&exit["reason"])
            );
            let (how, previous) = match waiting {
                "" => (how, ""),
                _ => (format!("is in {waiting}: it last {how}"), " --previous"),
            };
            let logs = format!(
                "kubectl logs {} -c {}{previous}",
                pod.arguments(),
                quote(name)
            );
            return Some(Finding::new(pod, format!("container {name} {how}")).advise(logs));
        }
        let reason = format!(
            "container {name} is in {waiting}: {}",
            text(&state["waiting"]["message"])
        );
        (!waiting.is_empty() && !STARTING.contains(&waiting)).then(|| Finding::new(pod, reason))
    })
}
