//! The step at which a pod waits for a storage or device driver.
//!
//! Provisioning, [`attachment`] and registration show in API objects, which [`uses`] finds. The steps
//! on the node show only in the pod's events.

mod attachment;
pub(super) mod uses;

use self::uses::Volume;
use super::facts::{Facts, Object, Reference, items, quote};
use super::pods::{Delay, node_name};
use super::report::Finding;

const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
const NOT_REGISTERED: &str = "not found in the list of registered CSI drivers";

/// Steps, by the operation that an event's message starts with.
const SET_UP: &[(&str, &str)] = &[
    ("AttachVolume.Attach", "attach"),
    ("MountVolume.WaitForAttach", "attach"),
    ("MapVolume.WaitForAttach", "attach"),
    ("MountVolume.MountDevice", "stage"),
    ("MapVolume.SetUpDevice", "stage"),
    ("MountVolume.SetUp", "publish"),
    ("MapVolume.MapPodDevice", "publish"),
    ("MountVolume.NodeExpandVolume", "expand"),
    ("MapVolume.NodeExpandVolume", "expand"),
];
const TEAR_DOWN: &[(&str, &str)] = &[
    ("UnmountVolume.TearDown", "unpublish"),
    ("UnmapVolume.UnmapPodDevice", "unpublish"),
];

/// The pod's claims that wait for a provisioner.
pub(super) fn provisioning(facts: &Facts, pod: &Object) -> Vec<Finding> {
    let pending = uses::claims(facts, pod).into_iter();
    let pending = pending.filter(|claim| claim.status()["phase"] == "Pending");
    let finding = |claim: &Object| {
        let provisioner = claim.metadata()["annotations"][PROVISIONER].as_str()?;
        let detail = facts.warning(claim);
        let detail = detail
            .as_deref()
            .unwrap_or("the provisioner has not answered");
        let reason = format!("waits at step provision of {provisioner}: {detail}");
        Some(Finding::new(claim, reason).advise(format!("trireme explain {}", claim.arguments())))
    };
    pending.filter_map(finding).collect()
}

/// For a pod on a node. An obstacle takes precedence over a step that is under way.
pub(super) fn starting(facts: &Facts, pod: &Object) -> Option<Delay> {
    if !uses::is_preparing(pod) {
        return None;
    }
    let volumes = uses::volumes(facts, pod);
    let attaching = volumes
        .iter()
        .filter_map(|volume| attachment::delay(facts, pod, volume));
    let unregistered = volumes
        .iter()
        .filter_map(|volume| unregistered(facts, pod, volume));
    let failed = failed_step(facts, pod, &volumes, SET_UP)
        .into_iter()
        .chain(failed_claims(
            facts,
            pod,
            "FailedPrepareDynamicResources",
            "prepare",
        ))
        .chain(failed_allocation(facts, pod));
    // Without its node ID, the attach of an unregistered driver fails too.
    let delays = unregistered
        .map(Delay::Blocked)
        .chain(attaching)
        .chain(failed.map(Delay::Blocked));
    delays.min_by_key(|delay| !delay.is_blocked())
}

/// For a terminating pod.
pub(super) fn stopping(facts: &Facts, pod: &Object) -> Option<Finding> {
    failed_step(facts, pod, &uses::volumes(facts, pod), TEAR_DOWN).or_else(|| finishing(facts, pod))
}

/// For a pod whose containers have ended. It gets its final phase once its claims are unprepared.
pub(super) fn finishing(facts: &Facts, pod: &Object) -> Option<Finding> {
    failed_claims(facts, pod, "FailedUnprepareDynamicResources", "unprepare")
}

fn unregistered(facts: &Facts, pod: &Object, volume: &Volume) -> Option<Finding> {
    let node = node_name(pod);
    let driver = volume.driver;
    let is_unlisted = facts
        .get(Reference::CsiNode(node.into()))
        .is_some_and(|csi_node| {
            let mut entries = items(&csi_node.spec()["drivers"]).iter();
            !entries.any(|entry| entry["name"] == driver)
        });
    // An entry can outlive its driver.
    let is_reported = last_warning(facts, pod)
        .is_some_and(|(_, message)| message.contains(&format!(" {driver} {NOT_REGISTERED}")));
    let detail = format!("the driver is not registered on node {node}");
    (is_unlisted || is_reported).then(|| on_node(pod, volume.waits_at("register", &detail)))
}

fn failed_step(
    facts: &Facts,
    pod: &Object,
    volumes: &[Volume],
    steps: &[(&str, &str)],
) -> Option<Finding> {
    let (operation, rest) = last_warning(facts, pod)?
        .1
        .split_once(" failed for volume \"")?;
    let (name, error) = rest.split_once('"')?;
    let (_, step) = steps.iter().find(|(known, _)| *known == operation)?;
    let volume = volumes.iter().find(|volume| volume.name == name)?;
    let error = error.trim_end_matches(&format!(" (CSI driver {})", volume.driver));
    let reason = volume.waits_at(step, error.trim_start_matches([' ', ':']));
    match *step {
        // The VolumeAttachment is more recent than the event.
        "attach" if facts.attachments.is_some() => None,
        "attach" => Some(Finding::new(pod, reason)),
        _ => Some(on_node(pod, reason)),
    }
}

fn failed_claims(facts: &Facts, pod: &Object, event: &str, step: &str) -> Option<Finding> {
    let (_, message) = last_warning(facts, pod).filter(|(reason, _)| *reason == event)?;
    let mut drivers = uses::device_drivers(facts, pod);
    if drivers.iter().any(|driver| message.contains(driver)) {
        drivers.retain(|driver| message.contains(driver));
    }
    let driver = match Vec::from_iter(drivers).join(" or ").as_str() {
        "" => "their DRA driver".into(),
        names => format!("DRA driver {names}"),
    };
    Some(on_node(
        pod,
        format!("its ResourceClaims wait at step {step} of {driver}: {message}"),
    ))
}

/// The message names the resource, which is all that identifies a device plugin.
fn failed_allocation(facts: &Facts, pod: &Object) -> Option<Finding> {
    let (reason, message) = last_warning(facts, pod)?;
    let finding = format!("its devices wait at step allocate of their device plugin: {message}");
    (reason == "FailedAllocateDevices").then(|| on_node(pod, finding))
}

/// The reason and the message.
pub(super) fn last_warning<'a>(facts: &'a Facts, pod: &Object) -> Option<(&'a str, &'a str)> {
    facts.warnings.get(pod.uid())?.split_once(": ")
}

fn on_node(pod: &Object, reason: String) -> Finding {
    Finding::new(pod, reason).advise(format!(
        "Check that the driver's pod runs on the node, and read its log:\n\
         kubectl get pods --all-namespaces --field-selector spec.nodeName={}",
        quote(node_name(pod))
    ))
}
