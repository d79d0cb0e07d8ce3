//! Why a PersistentVolumeClaim is not bound or resized, and why a PersistentVolume is not reclaimed.

use api::values::Quantity;

use super::conditions::{is_fault, last_warning};
use super::facts::{Facts, Object, items, text};
use super::pods::{self, Delay};
use super::report::{Finding, Report, State};

const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// It takes precedence over `spec.storageClassName`.
const BETA_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

pub(super) fn claim(facts: &Facts) -> Report {
    let claim = &facts.subject;
    let volume = text(&claim.spec()["volumeName"]);
    match text(&claim.status()["phase"]) {
        "Bound" => bound(facts, volume),
        "Lost" => {
            let findings = Vec::from_iter(last_warning(facts, claim));
            Report::new(
                claim,
                State::Unhealthy,
                &format!("has lost its volume {volume}"),
                findings,
            )
        }
        _ => {
            let delays = unbound(facts, volume);
            let state = if delays.iter().any(Delay::is_blocked) {
                State::Stuck
            } else {
                State::Pending
            };
            Report::new(claim, state, "is not bound", pods::findings(delays))
        }
    }
}

pub(super) fn volume(facts: &Facts) -> Report {
    let volume = &facts.subject;
    let reference = &volume.spec()["claimRef"];
    let claim = format!(
        "{}/{}",
        text(&reference["namespace"]),
        text(&reference["name"])
    );
    let mut findings = Vec::from_iter(last_warning(facts, volume));
    let (state, summary) = match text(&volume.status()["phase"]) {
        "Available" if reference.is_object() => {
            (State::Healthy, format!("is reserved for the claim {claim}"))
        }
        "Available" => (State::Healthy, "is available".to_string()),
        "Bound" => (State::Healthy, format!("is bound to the claim {claim}")),
        "Failed" => (
            State::Unhealthy,
            format!(
                "could not be reclaimed: {}",
                text(&volume.status()["message"])
            ),
        ),
        "Released" if volume.spec()["persistentVolumeReclaimPolicy"] == "Retain" => {
            // Without any claimRef, a pending claim of any namespace could take the volume and overwrite its data.
            findings.push(Finding::new(volume, "its reclaim policy is Retain, so no claim can bind it").advise(format!(
                "To reserve it, with its data, for a new claim of the same name and namespace:\nkubectl patch {} -p '{{\"spec\":{{\"claimRef\":{{\"uid\":null}}}}}}'",
                volume.arguments()
            )));
            (State::Pending, format!("was released by the claim {claim}"))
        }
        "Released" => {
            let state = if findings.is_empty() {
                State::Pending
            } else {
                State::Stuck
            };
            (
                state,
                format!(
                    "was released by the claim {claim}, and waits for its provisioner to reclaim it"
                ),
            )
        }
        _ => (
            State::Pending,
            "waits for the volume controller".to_string(),
        ),
    };
    Report::new(volume, state, &summary, findings)
}

/// Whether a pod has the claim among its volumes.
pub(super) fn mounts(pod: &Object, claim: &Object) -> bool {
    pod.namespace() == claim.namespace() && claim_names(pod).any(|name| name == claim.name())
}

/// The pod's claims, including those of its ephemeral volumes.
pub(super) fn claim_names(pod: &Object) -> impl Iterator<Item = String> {
    items(&pod.spec()["volumes"])
        .iter()
        .filter_map(move |volume| {
            if volume["ephemeral"].is_object() {
                return Some(format!("{}-{}", pod.name(), text(&volume["name"])));
            }
            volume["persistentVolumeClaim"]["claimName"]
                .as_str()
                .map(String::from)
        })
}

fn bound(facts: &Facts, volume: &str) -> Report {
    let claim = &facts.subject;
    let changes = claim
        .conditions()
        .filter(|one| one.status == "True" && one.kind != "Unused");
    let mut findings = Vec::from_iter(changes.map(|one| Finding::new(claim, one.to_string())));
    let requested = text(&claim.spec()["resources"]["requests"]["storage"]);
    let capacity = text(&claim.status()["capacity"]["storage"]);
    if let (Ok(wanted), Ok(present)) = (Quantity::parse(requested), Quantity::parse(capacity))
        && wanted > present
    {
        findings.push(Finding::new(
            claim,
            format!("requests {requested} and has {capacity}"),
        ));
    }
    if findings.is_empty() {
        return Report::new(
            claim,
            State::Healthy,
            &format!("is bound to the volume {volume}"),
            findings,
        );
    }
    let warning = last_warning(facts, claim);
    let has_failed = warning.is_some() || claim.conditions().any(|one| is_fault(&one));
    findings.extend(warning);
    let state = if has_failed {
        State::Stuck
    } else {
        State::Progressing
    };
    Report::new(
        claim,
        state,
        &format!("waits for a change of its volume {volume}"),
        findings,
    )
}

fn unbound(facts: &Facts, volume: &str) -> Vec<Delay> {
    let claim = &facts.subject;
    let annotations = &claim.metadata()["annotations"];
    let name = annotations[BETA_CLASS]
        .as_str()
        .unwrap_or(text(&claim.spec()["storageClassName"]));
    let class = facts.of_kind("StorageClass").find(|one| one.name() == name);
    let blocked = |reason: String| Delay::Blocked(Finding::new(claim, reason));
    let waiting = |reason: String| Delay::Transient(Finding::new(claim, reason));
    let cause = match class.map(|class| &class.value) {
        _ if !volume.is_empty() => match facts.of_kind("PersistentVolume").next() {
            None if facts.has_all("PersistentVolume") => {
                blocked(format!("its volume {volume} does not exist"))
            }
            _ => waiting(format!("waits for its volume {volume}")),
        },
        _ if name.is_empty() => {
            blocked("it has no StorageClass, and no existing volume has matched it".into())
        }
        None if facts.has_all("StorageClass") => {
            let reason = format!(
                "its StorageClass {name} does not exist, and no existing volume has matched it"
            );
            let advice = "Create the class, or recreate the claim with one of these:\nkubectl get storageclasses";
            return vec![Delay::Blocked(Finding::new(claim, reason).advise(advice))];
        }
        None => waiting(format!(
            "it is unknown whether its StorageClass {name} exists"
        )),
        Some(class)
            if class["volumeBindingMode"] == "WaitForFirstConsumer"
                && annotations[SELECTED_NODE].is_null() =>
        {
            return consumers(facts);
        }
        Some(class) => match text(&class["provisioner"]) {
            NO_PROVISIONER => blocked(format!(
                "its StorageClass {name} has no provisioner, and no existing volume has matched it"
            )),
            provisioner => Delay::Transient(
                Finding::new(claim, format!("waits for the provisioner {provisioner}"))
                    .advise("If that lasts, check that it runs."),
            ),
        },
    };
    let warning = last_warning(facts, claim).map(Delay::Blocked);
    [cause].into_iter().chain(warning).collect()
}

/// For a claim that is bound only when a pod is scheduled.
fn consumers(facts: &Facts) -> Vec<Delay> {
    let claim = &facts.subject;
    let users = Vec::from_iter(facts.pods().filter(|pod| mounts(pod, claim)));
    if let Some(pod) = users.iter().find(|pod| pod.spec()["nodeName"].is_string()) {
        let finding = Finding::new(
            pod,
            "sets spec.nodeName, so the scheduler never selects a node for the claim",
        );
        return vec![Delay::Blocked(
            finding.advise("Use a nodeSelector instead."),
        )];
    }
    let mut delays = pods::delays(facts, users);
    delays.push(Delay::Transient(Finding::new(
        claim,
        "waits for a pod that uses it to be scheduled (WaitForFirstConsumer)",
    )));
    delays
}
