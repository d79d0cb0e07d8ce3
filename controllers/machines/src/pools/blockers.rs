//! Conditions that block a machine's removal. The annotations are those of cluster-autoscaler.

use std::collections::BTreeSet;
use std::sync::Arc;

use client::View;
use client::local_path::{KEPT, KeptList};
use controllers::node::{CONTROL_PLANE_LABEL, Node};
use controllers::volumes::{Claim, Present, SELECTED_NODE};
use k8s_openapi::api::core::v1::{self as core, NodeSelectorRequirement, NodeSelectorTerm};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;

use super::record::Removal;
use super::template::HOSTNAME_LABEL;

/// On a pool, with the store's cluster ID: its records from before a restore may be acted on.
pub(super) const CONFIRM_RESTORE: &str = "trireme.io/confirm-restore";
const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
const SAFE_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
const SCALE_DOWN_DISABLED: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Blocker {
    #[error("it holds the local volume {0}")]
    LocalVolume(String),
    #[error("it keeps the data of deleted volumes: see `trireme volume list`")]
    KeptVolumes,
    #[error("its Node is gone, and it may hold the volume {0}, which matches no other node")]
    UnmatchedVolume(String),
    #[error("a volume is being provisioned on it for the claim {0}")]
    Provisioning(String),
    #[error("its Node has the annotation {SCALE_DOWN_DISABLED}")]
    Disabled,
    #[error("the VolumeAttachment {0} is not detached yet")]
    Attached(String),
    #[error("it is a master")]
    Master,
    #[error("its record was restored from a backup")]
    Restored,
    #[error("a former leader's call to create it may still be in flight")]
    CreateInFlight,
    #[error("pod {0} has no controller")]
    BarePod(String),
    #[error("pod {0} is annotated as not safe to evict")]
    NotSafeToEvict(String),
    #[error("pod {0} has an emptyDir or hostPath volume")]
    LocalStorage(String),
    #[error("cannot evict pod {pod}: {message}")]
    Eviction { pod: String, message: String },
}

/// A PersistentVolume.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct Volume {
    metadata: ObjectMeta,
    spec: VolumeSpec,
}

client::view!(Volume, core::PersistentVolume);

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct VolumeSpec {
    local: Option<Present>,
    host_path: Option<Present>,
    node_affinity: Option<core::VolumeNodeAffinity>,
    claim_ref: Option<core::ObjectReference>,
}

/// The cluster's volumes and claims, and its nodes for comparing labels.
#[derive(Default)]
pub(super) struct Storage {
    pub claims: Vec<Claim>,
    pub volumes: Vec<Volume>,
    pub nodes: Vec<Arc<Node>>,
}

/// The checks that hold for dead nodes too.
pub(super) fn check_node(
    node: &Node,
    pods: &[core::Pod],
    storage: &Storage,
) -> Result<(), Blocker> {
    let is_provisioning = |claim: &&Claim| {
        claim.spec.volume_name.is_empty() && claim.annotation(SELECTED_NODE) == Some(node.name())
    };
    let is_local = |volume: &&Volume| volume.is_on(node, pods, &storage.nodes);
    // The list of a dead node would never expire.
    let kept = KeptList::parse(node.annotation(KEPT)).filter(|_| node.is_ready());
    if let Some(volume) = storage.volumes.iter().find(is_local) {
        Err(Blocker::LocalVolume(volume.name().to_string()))
    } else if let Some(claim) = storage.claims.iter().find(is_provisioning) {
        Err(Blocker::Provisioning(claim.key()))
    } else if kept.is_some_and(|kept| !kept.is_empty()) {
        Err(Blocker::KeptVolumes)
    } else if node.annotation(SCALE_DOWN_DISABLED) == Some("true") {
        Err(Blocker::Disabled)
    } else if node.has_label(CONTROL_PLANE_LABEL) {
        Err(Blocker::Master)
    } else {
        Ok(())
    }
}

/// The labels that CSI drivers set are lost with the Node, so a volume that needs an unknown label may be on its machine.
pub(super) fn check_deleted_node(storage: &Storage) -> Result<(), Blocker> {
    let labels = storage
        .nodes
        .iter()
        .flat_map(|node| node.metadata.labels.iter().flatten());
    let known = BTreeSet::from_iter(labels);
    let is_unknown = |one: &NodeSelectorRequirement| {
        one.operator == "In"
            && one.key != HOSTNAME_LABEL
            && !is_zonal(&one.key)
            && !one
                .values
                .iter()
                .flatten()
                .any(|value| known.contains(&(&one.key, value)))
    };
    let unmatched = storage.volumes.iter().find(|volume| {
        let selectors = volume
            .spec
            .node_affinity
            .iter()
            .flat_map(|one| &one.required);
        let terms = selectors.flat_map(|one| &one.node_selector_terms);
        terms
            .flat_map(|term| term.match_expressions.iter().flatten())
            .any(is_unknown)
    });
    unmatched.map_or(Ok(()), |volume| {
        Err(Blocker::UnmatchedVolume(volume.name().to_string()))
    })
}

/// A machine that is deleted with a disk attached can take the disk with it, or leave it locked. `pods` are those that a
/// drain leaves, and their volumes never detach.
pub(super) fn check_detached(
    node: &str,
    attachments: &[VolumeAttachment],
    pods: &[core::Pod],
    storage: &Storage,
) -> Result<(), Blocker> {
    let staying = Vec::from_iter(pods.iter().filter(|pod| belongs_to_node(*pod)));
    let stays = |attachment: &VolumeAttachment| match &attachment.spec.source.persistent_volume_name
    {
        Some(name) => storage.volumes.iter().any(|volume| {
            volume.name() == name && staying.iter().any(|pod| volume.is_used_by(pod))
        }),
        // An inline volume names no pod, so only its deletion shows that it is on its way out.
        None => !attachment.is_deleted(),
    };
    let attached = attachments
        .iter()
        .find(|one| one.spec.node_name == node && !stays(one));
    attached.map_or(Ok(()), |one| Err(Blocker::Attached(one.name().into())))
}

fn is_zonal(key: &str) -> bool {
    key.ends_with("zone") || key.ends_with("region")
}

impl Volume {
    /// In any phase: a released volume still has its data.
    fn is_on(&self, node: &Node, pods: &[core::Pod], nodes: &[Arc<Node>]) -> bool {
        let is_path = self.spec.local.is_some() || self.spec.host_path.is_some();
        let affinity = self.spec.node_affinity.as_ref();
        let Some(selector) = affinity.and_then(|affinity| affinity.required.as_ref()) else {
            return is_path && pods.iter().any(|pod| self.is_used_by(pod));
        };
        selector.node_selector_terms.iter().any(|term| {
            requirements(term).any(|one| identifies(one, node, nodes))
                || (is_path && requirements(term).all(|one| may_match(one, node)))
        })
    }

    fn is_used_by(&self, pod: &core::Pod) -> bool {
        let mut claims = volumes(pod).filter_map(|volume| match &volume.persistent_volume_claim {
            Some(claim) => Some(claim.claim_name.clone()),
            None => volume
                .ephemeral
                .as_ref()
                .map(|_| format!("{}-{}", pod.name(), volume.name)),
        });
        self.spec.claim_ref.as_ref().is_some_and(|bound| {
            bound.namespace == pod.metadata.namespace
                && claims.any(|claim| bound.name.as_ref() == Some(&claim))
        })
    }
}

fn requirements(term: &NodeSelectorTerm) -> impl Iterator<Item = &NodeSelectorRequirement> {
    term.match_expressions
        .iter()
        .chain(&term.match_fields)
        .flatten()
}

fn lists(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    requirement
        .values
        .iter()
        .flatten()
        .any(|one| Some(one.as_str()) == value)
}

/// Whether a requirement singles out the node: by its name, or by a label of its own, as local CSI drivers set.
fn identifies(requirement: &NodeSelectorRequirement, node: &Node, nodes: &[Arc<Node>]) -> bool {
    let key = requirement.key.as_str();
    let is_shared = || {
        let is_like =
            |other: &Arc<Node>| other.name() != node.name() && other.label(key) == node.label(key);
        key != HOSTNAME_LABEL && (is_zonal(key) || nodes.iter().any(is_like))
    };
    requirement.operator == "In"
        && (lists(requirement, Some(node.name()))
            || (lists(requirement, node.label(key)) && !is_shared()))
}

fn may_match(requirement: &NodeSelectorRequirement, node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    let value = labels
        .and_then(|labels| labels.get(&requirement.key))
        .map(String::as_str);
    match requirement.operator.as_str() {
        "In" => lists(requirement, value),
        "NotIn" => !lists(requirement, value),
        "DoesNotExist" => value.is_none(),
        _ => value.is_some(),
    }
}

fn volumes(pod: &core::Pod) -> impl Iterator<Item = &core::Volume> {
    pod.spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten())
}

/// DaemonSet and static pods end with their node.
pub(super) fn belongs_to_node(pod: &impl View) -> bool {
    pod.controller()
        .is_some_and(|owner| matches!(owner.kind.as_str(), "DaemonSet" | "Node"))
}

/// Whether a drain waits for the pod.
pub(super) fn must_leave(pod: &core::Pod) -> bool {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    !belongs_to_node(pod) && !matches!(phase, Some("Succeeded" | "Failed"))
}

/// Scratch space only blocks a removal that nobody asked for.
pub(super) fn check_pod(pod: &core::Pod, reason: Removal) -> Result<(), Blocker> {
    let name = client::Key::of(pod).to_string();
    let safe = pod.annotation(SAFE_VOLUMES).unwrap_or_default();
    let is_on_disk = |volume: &core::Volume| {
        let is_scratch = volume
            .empty_dir
            .as_ref()
            .is_some_and(|dir| dir.medium.as_deref() != Some("Memory"));
        (is_scratch || volume.host_path.is_some())
            && !safe.split(',').any(|one| one.trim() == volume.name)
    };
    match pod.annotation(SAFE_TO_EVICT) {
        Some("true") => Ok(()),
        Some("false") => Err(Blocker::NotSafeToEvict(name)),
        _ if pod.controller().is_none() => Err(Blocker::BarePod(name)),
        _ if reason == Removal::Idle && volumes(pod).any(is_on_disk) => {
            Err(Blocker::LocalStorage(name))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use client::from_value;
    use serde_json::json;

    use super::*;

    #[test]
    fn kept_volumes_hold_a_machine_while_it_is_ready() {
        let one = r#"{"volumes":{"pvc-1":{"claim":"a/b","deleted":""}},"unlisted":0}"#;
        for (list, ready, expected) in [
            (one, "True", Err(Blocker::KeptVolumes)),
            (one, "Unknown", Ok(())),
            (r#"{"volumes":{},"unlisted":0}"#, "True", Ok(())),
        ] {
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            let node = json!({"metadata": {"annotations": {KEPT: list}}, "status": status});
            let checked = check_node(&from_value(node).unwrap(), &[], &Storage::default());
            assert_eq!(checked, expected, "{list} {ready}");
        }
    }

    #[test]
    fn local_volumes_are_told_from_network_volumes() {
        let node = |name: &str| -> Arc<Node> {
            let own = format!("of-{name}");
            let labels = json!({HOSTNAME_LABEL: own, "lvm/id": own, "disk/zone": own, "rack": "1"});
            Arc::new(from_value(json!({"metadata": {"name": name, "labels": labels}})).unwrap())
        };
        for (source, key, value, is_local) in [
            ("local", HOSTNAME_LABEL, "of-a", true),
            ("local", HOSTNAME_LABEL, "of-b", false),
            ("local", "rack", "1", true),
            ("csi", "rack", "1", false),
            ("csi", "lvm/id", "of-a", true),
            ("csi", "label/removed", "a", true),
            ("csi", "disk/zone", "of-a", false),
        ] {
            let terms =
                json!([{"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}]);
            let spec =
                json!({source: {}, "nodeAffinity": {"required": {"nodeSelectorTerms": terms}}});
            let mut storage = Storage {
                volumes: vec![from_value(json!({"metadata": {}, "spec": spec})).unwrap()],
                nodes: vec![node("a"), node("b")],
                ..Storage::default()
            };
            assert_eq!(
                check_node(&node("a"), &[], &storage).is_err(),
                is_local,
                "{source} {key}={value}"
            );
            storage.nodes.remove(0);
            assert_eq!(
                check_deleted_node(&storage).is_err(),
                matches!(key, "lvm/id" | "label/removed"),
                "{key}"
            );
        }
    }

    #[test]
    fn pods_follow_the_conventions_of_cluster_autoscaler() {
        for (is_owned, annotations, reason, may_evict) in [
            (true, json!({}), Removal::Surplus, true),
            (true, json!({}), Removal::Idle, false),
            (true, json!({SAFE_VOLUMES: "x,tmp"}), Removal::Idle, true),
            (
                true,
                json!({SAFE_TO_EVICT: "false"}),
                Removal::Surplus,
                false,
            ),
            (false, json!({}), Removal::Surplus, false),
            (false, json!({SAFE_TO_EVICT: "true"}), Removal::Idle, true),
        ] {
            let pod = json!({
                "metadata": {"annotations": annotations, "ownerReferences": [{"kind": "Job", "controller": is_owned}]},
                "spec": {"volumes": [{"name": "tmp", "emptyDir": {}}]},
            });
            assert_eq!(
                check_pod(&from_value(pod.clone()).unwrap(), reason).is_ok(),
                may_evict,
                "{pod}"
            );
        }
    }
}
