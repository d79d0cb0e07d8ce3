//! Why the rollout of a Deployment, StatefulSet, DaemonSet, ReplicaSet or ReplicationController is incomplete.

use super::facts::{Facts, Object, number, text};
use super::pods::{self, Delay};
use super::report::{Finding, Report, State};
use super::terminating;

/// The numbers of pods in a workload's status.
struct Counts {
    desired: i64,
    updated: i64,
    available: i64,
    existing: i64,
}

pub(super) fn applies(object: &Object) -> bool {
    ["Deployment", "StatefulSet", "DaemonSet"]
        .iter()
        .any(|kind| object.is("apps", kind))
        || is_replica_set(object)
}

/// These keep a number of pods and never update them.
fn is_replica_set(object: &Object) -> bool {
    object.is("apps", "ReplicaSet") || object.is("", "ReplicationController")
}

pub(super) fn report(facts: &Facts) -> Report {
    let workload = &facts.subject;
    let Counts {
        desired,
        updated,
        available,
        existing,
    } = counts(workload);
    let numbers = format!("{updated} of {desired} pods are updated, {available} are available");
    let is_observed = number(&workload.status()["observedGeneration"])
        >= number(&workload.metadata()["generation"]);
    if is_observed && updated >= desired && available >= desired && existing <= desired {
        let empty = (desired == 0 && workload.is("apps", "DaemonSet")).then(|| {
            Finding::new(
                workload,
                "no node matches its node selector, affinity and tolerations",
            )
        });
        return Report::new(
            workload,
            State::Healthy,
            &format!("is rolled out: {numbers}"),
            Vec::from_iter(empty),
        );
    }
    let mut delays = Vec::new();
    if !is_observed {
        let finding = Finding::new(workload, "its controller has not seen the latest change");
        delays.push(Delay::Transient(finding.advise(
            "If that lasts, check kube-controller-manager's Lease: trireme status",
        )));
    }
    let holds = holds(workload).filter(|_| updated < desired);
    delays.extend(
        holds
            .into_iter()
            .chain(failures(facts, existing < desired))
            .map(Delay::Blocked),
    );
    delays.extend(
        own_pods(facts)
            .into_iter()
            .flat_map(|pod| pod_delays(facts, pod)),
    );
    let (state, word) = match delays.iter().any(Delay::is_blocked) {
        true => (State::Stuck, "is stuck"),
        false if !facts.has_all("Pod") => (
            State::Unknown,
            "is incomplete, and the state of its pods is unknown",
        ),
        false => (State::Progressing, "is rolling out"),
    };
    let mut findings = pods::findings(delays);
    let seconds = number(&workload.spec()["minReadySeconds"]);
    if findings.is_empty() && seconds > 0 {
        findings.push(Finding::new(
            workload,
            format!("a pod is available after {seconds}s of being ready (minReadySeconds)"),
        ));
    }
    Report::new(workload, state, &format!("{word}: {numbers}"), findings)
}

fn counts(workload: &Object) -> Counts {
    let status = |field: &str| number(&workload.status()[field]);
    match workload.is("apps", "DaemonSet") {
        true => Counts {
            desired: status("desiredNumberScheduled"),
            updated: status("updatedNumberScheduled"),
            available: status("numberAvailable"),
            existing: status("currentNumberScheduled"),
        },
        false => Counts {
            desired: number(&workload.spec()["replicas"]),
            updated: status(if is_replica_set(workload) {
                "replicas"
            } else {
                "updatedReplicas"
            }),
            available: status("availableReplicas"),
            existing: status("replicas"),
        },
    }
}

/// A setting that keeps old pods on purpose.
fn holds(workload: &Object) -> Option<Finding> {
    let strategy = &workload.spec()["updateStrategy"];
    let partition = number(&strategy["rollingUpdate"]["partition"]);
    let (reason, advice) = if workload.spec()["paused"] == true {
        (
            "the rollout is paused".to_string(),
            format!("kubectl rollout resume {}", workload.arguments()),
        )
    } else if strategy["type"] == "OnDelete" {
        (
            "the update strategy is OnDelete".to_string(),
            "Delete the old pods to have them replaced.".to_string(),
        )
    } else if partition > 0 {
        let advice = "Lower spec.updateStrategy.rollingUpdate.partition to go on.";
        (
            format!("pods below ordinal {partition} are not updated"),
            advice.to_string(),
        )
    } else {
        return None;
    };
    Some(Finding::new(workload, reason).advise(advice))
}

/// The failures that the controller reports: in conditions for Deployments and replica sets, in events for the others.
fn failures(facts: &Facts, lacks_pods: bool) -> Vec<Finding> {
    let workload = &facts.subject;
    if !workload.is("apps", "Deployment") && !is_replica_set(workload) {
        let warning = facts.warning(workload).filter(|_| lacks_pods);
        return Vec::from_iter(warning.map(|warning| Finding::new(workload, warning)));
    }
    let failing =
        workload
            .conditions()
            .filter_map(|condition| match (condition.kind, condition.status) {
                ("ReplicaFailure", "True") => Some(Finding::new(workload, condition.to_string())),
                ("Progressing", "False") => {
                    let undo = format!("To go back: kubectl rollout undo {}", workload.arguments());
                    Some(Finding::new(workload, condition.to_string()).advise(undo))
                }
                _ => None,
            });
    failing.collect()
}

/// The pods of the subject, directly or through its ReplicaSets.
fn own_pods(facts: &Facts) -> Vec<&Object> {
    let direct: Vec<&Object> = facts
        .dependents(&facts.subject)
        .map(|(one, _)| one)
        .collect();
    let (mut pods, sets): (Vec<&Object>, Vec<&Object>) =
        direct.into_iter().partition(|one| one.is("", "Pod"));
    pods.extend(
        sets.into_iter()
            .flat_map(|set| facts.dependents(set).map(|(pod, _)| pod)),
    );
    pods
}

fn pod_delays(facts: &Facts, pod: &Object) -> Vec<Delay> {
    if pod.is_terminating() {
        return match pods::stopping(facts, pod) {
            Some(delay) => vec![delay],
            None => terminating::blockers(facts, pod)
                .into_iter()
                .map(Delay::Blocked)
                .collect(),
        };
    }
    Vec::from_iter(match pods::delay(facts, pod) {
        Some(Delay::Blocked(finding)) if awaits_deletion(&facts.subject, pod) => Some(Delay::Blocked(finding.advise(format!(
            "The StatefulSet does not replace an outdated pod before it is ready. To replace it now:\nkubectl delete {}",
            pod.arguments()
        )))),
        delay => delay,
    })
}

/// An ordered StatefulSet waits for a broken pod even after its template was repaired.
fn awaits_deletion(workload: &Object, pod: &Object) -> bool {
    let revision = text(&pod.metadata()["labels"]["controller-revision-hash"]);
    workload.spec()["podManagementPolicy"] == "OrderedReady"
        && workload.status()["updateRevision"] != revision
}
