//! The next steps for one local-path volume, from its claim to its deletion.

use std::sync::Arc;

use client::View;
use client::local_path::{DELETED, ERASE, NODE, ROOT};
use k8s_openapi::api::core::v1::{
    HostPathVolumeSource, LocalVolumeSource, NodeSelector, NodeSelectorRequirement,
    NodeSelectorTerm, ObjectReference, PersistentVolume, PersistentVolumeSpec, VolumeNodeAffinity,
};
use kube::api::ObjectMeta;

use super::PROVISIONER;
use super::request::{self, CANCEL, CREATE, CREATED, DELETE, RECONNECT};
use crate::node::Node;
use crate::note::{Note, reference};
use crate::volumes::{Claim, Class, PROVISIONED_BY, SELECTED_NODE, STORAGE_PROVISIONER, Volume};

const HOSTNAME: &str = "kubernetes.io/hostname";

/// The cached objects that concern a volume.
pub(super) struct Observed<'a> {
    pub(super) name: &'a str,
    /// The claim that waits for it.
    pub(super) claim: Option<&'a Claim>,
    pub(super) class: Option<&'a Class>,
    pub(super) volume: Option<&'a Volume>,
    /// The node of [`node_name`].
    pub(super) node: Option<&'a Node>,
    /// The nodes with a request for it.
    pub(super) requested: &'a [Arc<Node>],
}

#[derive(Debug)]
pub(super) enum Step<'a> {
    /// Sets or removes the volume's annotation on a node.
    Request(&'a str, Option<&'static str>),
    /// Makes the scheduler select another node.
    Reschedule(&'a Claim),
    Create(Box<PersistentVolume>),
    Delete(&'a Volume),
    RemoveFinalizer(&'a Volume),
    NoteClaim(&'a Claim, Note),
    NoteVolume(&'a Volume, Note),
    /// Syncs again later even if nothing changes.
    Recheck,
}

/// The name of the volume that a claim expects from this provisioner.
pub(super) fn pending_volume(claim: &Claim) -> Option<String> {
    let is_pending = claim.annotation(STORAGE_PROVISIONER) == Some(PROVISIONER)
        && claim.spec.volume_name.is_empty()
        && !claim.is_deleted();
    is_pending.then(|| format!("pvc-{}", claim.uid()))
}

pub(super) fn is_ours(volume: &Volume) -> bool {
    volume.annotation(PROVISIONED_BY) == Some(PROVISIONER)
}

/// The node that has the directory, or shall get it.
pub(super) fn node_name<'a>(
    claim: Option<&'a Claim>,
    volume: Option<&'a Volume>,
) -> Option<&'a str> {
    match volume {
        Some(volume) => volume.annotation(NODE),
        None => claim?.annotation(SELECTED_NODE),
    }
}

pub(super) fn plan<'a>(observed: &Observed<'a>) -> Vec<Step<'a>> {
    let mut steps = match (observed.volume, observed.claim) {
        (Some(volume), _) if !is_ours(volume) => Vec::new(),
        (Some(volume), _) if is_reclaimable(volume) => reclaim(observed, volume),
        (Some(volume), _) => keep(observed, volume),
        (None, Some(claim)) => provision(observed, claim),
        (None, None) => Vec::new(),
    };
    // The claim is gone, or has moved to another node, before its volume was created.
    let own = observed.node.map(Node::name);
    for node in observed
        .requested
        .iter()
        .filter(|node| Some(node.name()) != own)
    {
        match request::state(node, observed.name).0 {
            CREATE | CREATED => steps.push(Step::Request(node.name(), Some(CANCEL))),
            CANCEL => {}
            _ => steps.push(Step::Request(node.name(), None)),
        }
    }
    steps
}

fn directory(name: &str) -> String {
    format!("{ROOT}/{name}")
}

fn provision<'a>(observed: &Observed<'a>, claim: &'a Claim) -> Vec<Step<'a>> {
    let failed = |why: &str| Step::NoteClaim(claim, Note::warning("ProvisioningFailed", why));
    // The binder reports a missing class.
    let Some(class) = observed.class else {
        return vec![Step::Recheck];
    };
    if let Some(why) = unsupported(claim, class) {
        return vec![failed(why)];
    }
    let node = match (observed.node, claim.annotation(SELECTED_NODE)) {
        (Some(node), _) => node,
        (None, Some(_)) => {
            return vec![
                failed("the selected node does not exist"),
                Step::Reschedule(claim),
            ];
        }
        (None, None) => return Vec::new(),
    };
    let Some(hostname) = node.label(HOSTNAME) else {
        let why = format!("node {} has no label {HOSTNAME}", node.name());
        return vec![failed(&why), Step::Recheck];
    };
    let (name, path, on) = (observed.name, directory(observed.name), node.name());
    let note = if !request::is_supported(node) {
        let message = format!(
            "node {on} does not run Trireme's node agent, so volume {name} is a hostPath: {path} \
             is writable by root only and is not removed with the volume"
        );
        Note::warning("ProvisionedAsHostPath", message)
    } else if let Some(error) = unanswered(node, name, CREATED) {
        let mut steps = send(node, name, CREATE);
        if !error.is_empty() {
            steps.push(failed(&format!(
                "cannot create {path} on node {on}: {error}"
            )));
        }
        return steps;
    } else {
        Note::normal(
            "ProvisioningSucceeded",
            format!("Successfully provisioned volume {name}"),
        )
    };
    let volume = new_volume(name, claim, class, node, hostname);
    vec![Step::Create(Box::new(volume)), Step::NoteClaim(claim, note)]
}

fn unsupported(claim: &Claim, class: &Class) -> Option<&'static str> {
    let spec = &claim.spec;
    let is_shared = spec.access_modes.iter().any(|mode| mode.ends_with("Many"));
    let waits = class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer");
    let is_block = spec.volume_mode.as_deref() == Some("Block");
    [
        (
            !waits,
            "local-path needs a StorageClass with volumeBindingMode WaitForFirstConsumer",
        ),
        (
            is_shared,
            "local-path supports only the access modes ReadWriteOnce and ReadWriteOncePod",
        ),
        (is_block, "local-path does not support volumeMode Block"),
        (
            spec.selector.is_some(),
            "local-path does not support selectors",
        ),
        (
            spec.data_source_ref.is_some(),
            "local-path does not support data sources",
        ),
    ]
    .into_iter()
    .find_map(|(applies, why)| applies.then_some(why))
}

fn new_volume(
    name: &str,
    claim: &Claim,
    class: &Class,
    node: &Node,
    hostname: &str,
) -> PersistentVolume {
    let on_node = NodeSelectorTerm {
        match_expressions: Some(vec![NodeSelectorRequirement {
            key: HOSTNAME.into(),
            operator: "In".into(),
            values: Some(vec![hostname.into()]),
        }]),
        match_fields: None,
    };
    let mut spec = PersistentVolumeSpec {
        access_modes: Some(claim.spec.access_modes.clone()),
        capacity: Some(claim.spec.resources.requests.clone()),
        claim_ref: Some(ObjectReference {
            resource_version: None,
            ..reference(claim)
        }),
        node_affinity: Some(VolumeNodeAffinity {
            required: Some(NodeSelector {
                node_selector_terms: vec![on_node],
            }),
        }),
        persistent_volume_reclaim_policy: class.reclaim_policy.clone(),
        storage_class_name: class.metadata.name.clone(),
        ..PersistentVolumeSpec::default()
    };
    let path = directory(name);
    if request::is_supported(node) {
        spec.local = Some(LocalVolumeSource {
            path,
            fs_type: None,
        });
    } else {
        let type_ = Some("DirectoryOrCreate".into());
        spec.host_path = Some(HostPathVolumeSource { path, type_ });
    }
    let annotations = [(PROVISIONED_BY, PROVISIONER), (NODE, node.name())];
    PersistentVolume {
        metadata: ObjectMeta {
            name: Some(name.into()),
            annotations: Some(
                annotations
                    .map(|(key, value)| (key.into(), value.into()))
                    .into(),
            ),
            finalizers: Some(vec![PROVISIONER.into()]),
            ..ObjectMeta::default()
        },
        spec: Some(spec),
        status: None,
    }
}

/// The node's last error (empty if none), unless it has given this answer.
fn unanswered<'a>(node: &'a Node, name: &str, answer: &str) -> Option<&'a str> {
    let (state, error) = request::state(node, name);
    (state != answer).then_some(error)
}

/// Sends a request unless it is pending or the node has too many.
fn send<'a>(node: &'a Node, name: &str, verb: &'static str) -> Vec<Step<'a>> {
    let state = request::state(node, name).0;
    if state == verb || (state.is_empty() && !request::has_room(node)) {
        return vec![Step::Recheck];
    }
    vec![Step::Request(node.name(), Some(verb)), Step::Recheck]
}

fn is_reclaimable(volume: &Volume) -> bool {
    volume.status.phase == "Released" && volume.spec.persistent_volume_reclaim_policy == "Delete"
}

fn has_finalizer(volume: &Volume) -> bool {
    let mut finalizers = volume.metadata.finalizers.iter().flatten();
    finalizers.any(|finalizer| finalizer == PROVISIONER)
}

/// A volume whose directory stays. That includes one which was rebound or set to `Retain` while a
/// deletion was pending: the request is withdrawn. If the node counts it as deleted, as after a restore, it is told.
fn keep<'a>(observed: &Observed<'a>, volume: &'a Volume) -> Vec<Step<'a>> {
    let (name, mut steps) = (observed.name, Vec::new());
    if let Some(node) = observed.node {
        if request::kept(node).contains(name) && volume.annotation(ERASE).is_none() {
            steps = send(node, name, RECONNECT);
        } else if node.annotation(&request::key(name)).is_some() {
            steps.push(Step::Request(node.name(), None));
        }
    }
    if volume.is_deleted() && volume.status.phase != "Bound" && has_finalizer(volume) {
        steps.push(Step::RemoveFinalizer(volume));
    }
    steps
}

fn reclaim<'a>(observed: &Observed<'a>, volume: &'a Volume) -> Vec<Step<'a>> {
    let name = observed.name;
    let source = volume
        .spec
        .local
        .as_ref()
        .or(volume.spec.host_path.as_ref());
    let path = source.map_or("", |source| source.path.as_str());
    let on = volume.annotation(NODE).unwrap_or_default();
    let left = |why: &str| {
        let message = format!("{path} is not removed from node {on}: {why}");
        vec![Step::NoteVolume(
            volume,
            Note::warning("DirectoryNotRemoved", message),
        )]
    };
    let mut steps = match observed.node {
        None => left("the node does not exist"),
        Some(node) if !request::is_supported(node) => left("it does not run Trireme's node agent"),
        Some(_) if path != directory(name) => left("the provisioner did not create it"),
        Some(node) => match unanswered(node, name, DELETED) {
            None => Vec::new(),
            Some(error) => {
                let note = match error {
                    "" => Note::normal(
                        "WaitingForNode",
                        format!("waiting for node {on} to release {path}"),
                    ),
                    _ => Note::warning(
                        "VolumeFailedDelete",
                        format!("cannot release {path} on node {on}: {error}"),
                    ),
                };
                let mut steps = send(node, name, DELETE);
                steps.push(Step::NoteVolume(volume, note));
                return steps;
            }
        },
    };
    if !volume.is_deleted() {
        steps.push(Step::Delete(volume));
    } else if has_finalizer(volume) {
        steps.push(Step::RemoveFinalizer(volume));
    }
    steps
}
