//! Whether a finalizer is put on an object or taken off it, and what a claim's `Unused` condition says.

use client::View;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::pod::Pod;
use crate::status::time;
use crate::volumes::{Claim, Volume, claim_name, is_pod_terminated};

/// Keeps a volume while it is bound.
pub(super) const VOLUME_FINALIZER: &str = "kubernetes.io/pv-protection";
/// Keeps a claim while a pod on a node uses it.
pub(super) const CLAIM_FINALIZER: &str = "kubernetes.io/pvc-protection";
/// Keeps a VolumeAttributesClass while claims and volumes have it.
pub(super) const ATTRIBUTES_FINALIZER: &str = "kubernetes.io/vac-protection";
const UNUSED: &str = "Unused";

/// What to do with the finalizer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Add,
    Remove,
}

/// Whether the object waits for its finalizer only: whether it is used has to be found out.
pub(super) fn may_go(metadata: &ObjectMeta, finalizer: &str) -> bool {
    metadata.deletion_timestamp.is_some() && has(metadata, finalizer)
}

/// Whether there is anything to do.
pub(super) fn is_interesting(metadata: &ObjectMeta, finalizer: &str) -> bool {
    may_go(metadata, finalizer) || plan(metadata, finalizer, true).is_some()
}

/// What to do.
pub(super) fn plan(metadata: &ObjectMeta, finalizer: &str, is_used: bool) -> Option<Change> {
    match metadata.deletion_timestamp {
        Some(_) if has(metadata, finalizer) && !is_used => Some(Change::Remove),
        None if !has(metadata, finalizer) => Some(Change::Add),
        _ => None,
    }
}

/// The finalizers after a change.
pub(super) fn changed(metadata: &ObjectMeta, finalizer: &str, change: Change) -> Vec<String> {
    let mut all = metadata.finalizers.clone().unwrap_or_default();
    match change {
        Change::Add => all.push(finalizer.into()),
        Change::Remove => all.retain(|name| name != finalizer),
    }
    all
}

fn has(metadata: &ObjectMeta, finalizer: &str) -> bool {
    let mut all = metadata.finalizers.iter().flatten();
    all.any(|name| name == finalizer)
}

/// Whether a pod keeps a claim: it is on a node and names it, be it terminated; or the claim is
/// that of its ephemeral volume, until the node has shut it down.
pub(super) fn uses_claim(pod: &Pod, claim: &Claim) -> bool {
    let is_shut_down = pod.is_deleted() && pod.metadata.deletion_grace_period_seconds == Some(0);
    !pod.spec.node_name.is_empty() && references(pod, claim, !is_shut_down)
}

/// Whether a pod keeps a claim from being `Unused`. Unscheduled pods count, and terminated ones do not.
pub(super) fn needs_claim(pod: &Pod, claim: &Claim) -> bool {
    !is_pod_terminated(pod) && references(pod, claim, true)
}

fn references(pod: &Pod, claim: &Claim, counts_ephemeral: bool) -> bool {
    let uses = |volume| {
        let is_named = claim_name(pod, volume) == claim.name();
        let is_ephemeral = volume.claim_name.is_none();
        is_named && (!is_ephemeral || counts_ephemeral && claim.is_made_for(pod))
    };
    pod.namespace() == claim.namespace() && pod.spec.volumes.claims.iter().any(uses)
}

/// Whether the `Unused` condition must be written. Before a claim is bound, that would conflict with the binder.
pub(super) fn is_condition_stale(claim: &Claim, is_used: bool) -> bool {
    let condition = claim
        .status
        .conditions
        .iter()
        .find(|one| one.type_ == UNUSED);
    claim.status.phase == "Bound"
        && !claim.is_deleted()
        && condition.is_none_or(|one| (one.status == "True") == is_used)
}

/// Replaces the `Unused` condition.
pub(super) fn set_condition(claim: &mut PersistentVolumeClaim, is_used: bool, now: Timestamp) {
    let (status, reason, message) = match is_used {
        true => (
            "False",
            "PodUsingPVC",
            "A pod is currently referencing this PVC",
        ),
        false => (
            "True",
            "NoPodsUsingPVC",
            "No pods are currently referencing this PVC",
        ),
    };
    let conditions = claim
        .status
        .get_or_insert_default()
        .conditions
        .get_or_insert_default();
    conditions.retain(|one| one.type_ != UNUSED);
    conditions.push(PersistentVolumeClaimCondition {
        type_: UNUSED.into(),
        status: status.into(),
        reason: Some(reason.into()),
        message: Some(message.into()),
        last_transition_time: Some(time(now)),
        last_probe_time: None,
    });
}

/// The VolumeAttributesClasses that a claim has, wants or is getting.
pub(super) fn classes_of_claim(claim: &Claim) -> Vec<String> {
    let target = claim.status.modify_volume_status.as_ref();
    let target = target.map(|status| status.target_volume_attributes_class_name.clone());
    let all = [
        claim.spec.volume_attributes_class_name.clone(),
        claim.status.current_volume_attributes_class_name.clone(),
        target,
    ];
    let mut names: Vec<String> = all
        .into_iter()
        .flatten()
        .filter(|n| !n.is_empty())
        .collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// The VolumeAttributesClass that a volume has.
pub(super) fn classes_of_volume(volume: &Volume) -> Vec<String> {
    let name = volume.spec.volume_attributes_class_name.clone();
    name.into_iter().filter(|name| !name.is_empty()).collect()
}
