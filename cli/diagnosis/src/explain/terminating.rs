//! Why an object is still there after its deletion: finalizers, the objects that they wait for, and nodes.

use std::collections::HashSet;

use serde_json::json;

use super::facts::{Facts, Object, items, number, quote, text};
use super::report::{CHECK_CONTROLLERS, Finding, Report, State};
use super::{pods, volumes};

pub(super) const FOREGROUND: &str = "foregroundDeletion";
pub(super) const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
pub(super) const CRD_CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";

/// Finalizers of built-in controllers whose condition is not examined here.
const BUILT_IN: [(&str, &str); 5] = [
    ("orphan", "the garbage collector to release its dependents"),
    (
        "batch.kubernetes.io/job-tracking",
        "the Job controller to count it",
    ),
    (
        "service.kubernetes.io/load-balancer-cleanup",
        "the cloud controller manager to delete its load balancer",
    ),
    (
        "networking.k8s.io/service-cidr-finalizer",
        "the deletion of the Services with addresses in its range",
    ),
    (
        "kubernetes.io/vac-protection",
        "the deletion of the volumes and claims of this class",
    ),
];

pub(super) fn report(facts: &Facts) -> Report {
    let subject = &facts.subject;
    let mut findings = Vec::new();
    let mut pending = vec![subject];
    if subject.is("", "Namespace") {
        findings.extend(namespace(facts));
        pending.extend(&facts.related);
    }
    // Breadth first; owner references may form cycles.
    let mut seen: HashSet<&str> = pending.iter().map(|one| one.uid()).collect();
    let mut next = 0;
    while let Some(object) = pending.get(next).copied() {
        next += 1;
        findings.extend(blockers(facts, object));
        let awaited = object
            .finalizers()
            .flat_map(|finalizer| awaited(facts, object, finalizer));
        pending.extend(awaited.filter(|one| seen.insert(one.uid())));
    }
    if findings.is_empty() {
        findings.push(
            Finding::new(
                subject,
                "no obstacle was found; it waits for its controller",
            )
            .advise(CHECK_CONTROLLERS),
        );
    }
    let grace = number(&subject.metadata()["deletionGracePeriodSeconds"]);
    let seconds = subject.deletion_time().map_or(0, |time| {
        (facts.now.as_second() - time.as_second()).saturating_add(grace)
    });
    let age = jiff::SignedDuration::from_secs(seconds.max(0));
    Report::new(
        subject,
        State::Terminating,
        &format!("has been Terminating for {age:#}"),
        findings,
    )
}

/// The direct reasons for which one object remains.
pub(super) fn blockers(facts: &Facts, object: &Object) -> Vec<Finding> {
    if !object.is_terminating() {
        return vec![Finding::new(object, "is not deleted yet")];
    }
    let stopping = object
        .is("", "Pod")
        .then(|| pods::stopping(facts, object))
        .flatten();
    let finalizers = object
        .finalizers()
        .enumerate()
        .map(|(index, name)| finalizer(facts, object, index, name));
    stopping
        .map(pods::Delay::finding)
        .into_iter()
        .chain(finalizers)
        .collect()
}

/// The obstacles that belong to the namespace itself.
fn namespace(facts: &Facts) -> Vec<Finding> {
    let namespace = &facts.subject;
    let mut findings = Vec::new();
    for (group, version) in &facts.stale {
        let service = quote(&format!("{version}.{group}"));
        let finding = Finding::new(
            namespace,
            format!("the API {group}/{version} is unavailable, so its objects cannot be deleted"),
        );
        findings.push(finding.advise(format!(
            "Repair its server, or if that is gone for good:\nkubectl delete apiservice {service}"
        )));
    }
    let failures = namespace
        .conditions()
        .filter(|one| one.status == "True" && one.kind.ends_with("Failure"));
    let failures = failures
        .filter(|one| facts.stale.is_empty() || one.kind != "NamespaceDeletionDiscoveryFailure");
    findings.extend(failures.map(|condition| Finding::new(namespace, condition.to_string())));
    let foreign = items(&namespace.spec()["finalizers"])
        .iter()
        .map(text)
        .filter(|name| *name != "kubernetes");
    findings.extend(foreign.map(|name| {
        Finding::new(namespace, format!("spec.finalizers has {name}"))
            .advise("Its controller must remove it through the namespace's finalize subresource.")
    }));
    findings
}

/// The objects that must go before a finalizer is removed.
fn awaited<'a>(facts: &'a Facts, object: &'a Object, finalizer: &str) -> Vec<&'a Object> {
    match finalizer {
        FOREGROUND => {
            let blocking = facts
                .dependents(object)
                .filter(|(_, reference)| reference["blockOwnerDeletion"] == true);
            blocking.map(|(dependent, _)| dependent).collect()
        }
        CLAIM_PROTECTION => facts.pods().filter(|pod| uses(pod, object)).collect(),
        CRD_CLEANUP => {
            let is_instance =
                |one: &&Object| one.resource.qualified(&one.resource.name) == object.name();
            facts.related.iter().filter(is_instance).collect()
        }
        _ => Vec::new(),
    }
}

fn uses(pod: &Object, claim: &Object) -> bool {
    pod.spec()["nodeName"].is_string() && volumes::mounts(pod, claim)
}

fn finalizer(facts: &Facts, object: &Object, index: usize, name: &str) -> Finding {
    let waits = |what: &str| Finding::new(object, format!("finalizer {name} waits for {what}"));
    match (name, &awaited(facts, object, name)[..]) {
        (_, [only]) => waits(&format!("the deletion of {only}")),
        (_, [first, others @ ..]) => waits(&format!(
            "the deletion of {first} and {} more",
            others.len()
        )),
        (FOREGROUND | CLAIM_PROTECTION | CRD_CLEANUP, []) => {
            waits("its controller; no object was found that blocks it").advise(CHECK_CONTROLLERS)
        }
        ("kubernetes.io/pv-protection", []) => {
            let claim = &object.spec()["claimRef"];
            waits(&format!(
                "the release of the claim {}/{}",
                text(&claim["namespace"]),
                text(&claim["name"])
            ))
        }
        ("resource.kubernetes.io/delete-protection", []) => {
            let users = items(&object.status()["reservedFor"])
                .iter()
                .map(|user| text(&user["name"]));
            waits(&format!(
                "the deallocation of its devices, reserved for [{}]",
                Vec::from_iter(users).join(", ")
            ))
        }
        (_, []) => match BUILT_IN.iter().find(|(known, _)| *known == name) {
            Some((_, what)) => waits(what),
            None => foreign(facts, object, index, name),
        },
    }
}

/// A finalizer of some operator.
fn foreign(facts: &Facts, object: &Object, index: usize, name: &str) -> Finding {
    let field = format!("v:{}", json!(name));
    let mut entries = items(&object.metadata()["managedFields"]).iter();
    let entry =
        entries.find(|entry| !entry["fieldsV1"]["f:metadata"]["f:finalizers"][&field].is_null());
    let manager = entry
        .map(|entry| format!(", added by {},", text(&entry["manager"])))
        .unwrap_or_default();
    let warning = facts
        .warning(object)
        .map(|warning| format!("; {warning}"))
        .unwrap_or_default();
    let path = format!("/metadata/finalizers/{index}");
    let patch =
        json!([{"op": "test", "path": path, "value": name}, {"op": "remove", "path": path}]);
    Finding::new(object, format!("finalizer {name}{manager} has not been removed{warning}")).advise(format!(
        "Check that its controller runs. If that is gone for good, this skips its cleanup:\nkubectl patch {} --type=json -p {}",
        object.arguments(),
        quote(&patch.to_string())
    ))
}
