//! Why a volume is not attached to a pod's node.

use jiff::SignedDuration;

use super::super::facts::{Facts, Object, items, quote, text};
use super::super::pods::{Delay, node_name};
use super::super::report::{CHECK_CONTROLLERS, Finding};
use super::uses::Volume;

/// A running attacher adds its finalizer at once, before it calls the driver.
const PICKUP_TIMEOUT: SignedDuration = SignedDuration::from_secs(15);
/// After this time the controller reports a timeout too.
const ATTACH_TIMEOUT: SignedDuration = SignedDuration::from_secs(120);
const CHECK_ATTACHER: &str =
    "Check that the driver's controller runs with its csi-attacher, and read their logs.";

/// `None` if the volume is attached, needs no attachment, or its state is unknown.
pub(super) fn delay(facts: &Facts, pod: &Object, volume: &Volume) -> Option<Delay> {
    let persistent = volume
        .persistent
        .filter(|_| volume.needs_attachment(facts))?;
    let attachments = facts.attachments.as_ref()?.iter();
    let (own, others): (Vec<_>, Vec<_>) = attachments
        .filter(|one| one.spec()["source"]["persistentVolumeName"] == volume.name)
        .partition(|one| one.spec()["nodeName"] == node_name(pod));
    let waits = |detail: &str| Finding::new(pod, volume.waits_at("attach", detail));
    if let Some(attachment) = own.first() {
        return incomplete(facts, attachment, waits);
    }
    let mut modes = items(&persistent.spec()["accessModes"]).iter();
    let is_exclusive = !modes.any(|mode| text(mode).ends_with("Many"));
    let Some(other) = others.first().filter(|_| is_exclusive) else {
        let finding = waits("it has no VolumeAttachment yet").advise(CHECK_CONTROLLERS);
        return Some(match super::last_warning(facts, pod) {
            None | Some(("FailedScheduling", _)) => Delay::Transient(finding),
            Some((_, warning)) => Delay::Blocked(Finding {
                reason: format!("{}; last warning: {warning}", finding.reason),
                ..finding
            }),
        });
    };
    let node = text(&other.spec()["nodeName"]);
    Some(Delay::Blocked(if other.is_terminating() {
        waits(&detaching(other)).advise(CHECK_ATTACHER)
    } else {
        waits(&format!(
            "it is attached to node {node}, and its access mode allows only one node"
        ))
        .advise(format!(
            "Stop the pods that use it there. If there are none, look for a failing unstage in that node's log.\n\
             Only if that node is powered off:\n\
             kubectl taint node {} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute\n\
             or, if its Node was deleted: kubectl delete volumeattachment {}",
            quote(node),
            quote(other.name())
        ))
    }))
}

fn incomplete(
    facts: &Facts,
    attachment: &Object,
    waits: impl Fn(&str) -> Finding,
) -> Option<Delay> {
    let status = attachment.status();
    let is_older_than = |age: SignedDuration| {
        attachment
            .creation_time()
            .is_some_and(|time| facts.now.duration_since(time) > age)
    };
    let obstacle = if attachment.is_terminating() {
        detaching(attachment)
    } else if status["attached"] == true {
        return None;
    } else if let Some(error) = status["attachError"]["message"].as_str() {
        error.into()
    } else if attachment.finalizers().next().is_none() && is_older_than(PICKUP_TIMEOUT) {
        format!("no attacher has picked up {attachment}")
    } else if is_older_than(ATTACH_TIMEOUT) {
        format!("the attacher has not completed {attachment}")
    } else {
        return Some(Delay::Transient(waits("it is being attached")));
    };
    Some(Delay::Blocked(waits(&obstacle).advise(CHECK_ATTACHER)))
}

fn detaching(attachment: &Object) -> String {
    let node = text(&attachment.spec()["nodeName"]);
    match attachment.status()["detachError"]["message"].as_str() {
        Some(error) => format!("it cannot be detached from node {node}: {error}"),
        None => format!("it is still being detached from node {node}"),
    }
}
