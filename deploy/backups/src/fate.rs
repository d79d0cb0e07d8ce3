//! What has become of a backup's Jobs, pods and volumes. Every kind of restore plans by these rules. No IO.

use client::dynamic::{condition, is_finished, is_terminating, text};
use client::local_path::{
    DELETED, ERASE, KEPT, KeptList, NODE, PROVISIONED_BY, PROVISIONER, REQUEST_PREFIX, SUPPORTED,
};
use serde_json::Value;

/// Whether a deletion has decided the status of a Job or pod. Undoing it may be the purpose of the restore.
///
/// A deletion ends a pod. That of a namespace removes the pods first, which can fail their Job.
pub(crate) fn is_killed(task: &Value, is_namespace_terminating: bool) -> bool {
    let has = |name: &str| condition(&task["status"], name).is_some();
    (is_terminating(task) && !has("Complete"))
        || (is_namespace_terminating && (has("FailureTarget") || has("Failed")))
}

/// Whether a Job or pod has ended by itself, and so must not run again.
pub(crate) fn has_run(task: &Value, is_namespace_terminating: bool) -> bool {
    is_finished(task) && !is_killed(task, is_namespace_terminating)
}

/// The state of a claim's former PersistentVolume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Volume {
    /// It still refers to the claim.
    Retained,
    /// It refers to no claim, so others may have used it since.
    Unclaimed,
    /// It is intact, and is erased with its present claim.
    AtRisk,
    /// It was, or is being, deleted or erased.
    Gone,
    /// The object was deleted, under a policy that leaves the storage.
    ObjectDeleted,
    /// It belongs to this other claim.
    Taken(String),
    /// It was, or will be, deleted, and this node keeps its directory.
    Kept(String),
    /// It was deleted, and this node does not say whether it has the directory.
    MaybeKept(String),
    /// It was deleted, and so was this Node, which had its directory.
    NodeGone(String),
}

/// The node that has the directory of a local-path volume.
pub(crate) fn local_path_node(volume: &Value) -> Option<&str> {
    let annotations = &volume["metadata"]["annotations"];
    let node = annotations[NODE].as_str();
    node.filter(|_| annotations[PROVISIONED_BY] == PROVISIONER)
}

/// Makes the pods of a local-path volume fail without its directory. A `hostPath` would otherwise get an empty one.
pub(crate) fn require_directory(volume: &mut Value) {
    if local_path_node(volume).is_some()
        && let Some(kind) = volume.pointer_mut("/spec/hostPath/type")
    {
        *kind = "Directory".into();
    }
}

/// What a Node says about the directories of deleted volumes.
#[derive(Debug, Default)]
pub(crate) struct Keeper {
    /// Only Trireme's agent erases directories.
    is_agent: bool,
    /// `None` if it erases them with their volumes, as 0.3.0 does.
    pub(crate) list: Option<KeptList>,
    /// The volumes whose deletion it has just served.
    served: Vec<String>,
}

impl Keeper {
    pub(crate) fn of(node: &Value) -> Self {
        let annotations = &node["metadata"]["annotations"];
        let all = annotations.as_object().into_iter().flatten();
        let answers = all.filter(|(_, value)| *value == DELETED);
        let served = answers.filter_map(|(key, _)| key.strip_prefix(REQUEST_PREFIX));
        Self {
            is_agent: annotations[SUPPORTED] == "true",
            list: KeptList::parse(annotations[KEPT].as_str()),
            served: served.map(String::from).collect(),
        }
    }
}

/// `NAMESPACE/NAME` of a volume's claim.
fn claim_of(volume: &Value) -> String {
    let reference = &volume["spec"]["claimRef"];
    [text(&reference["namespace"]), text(&reference["name"])].join("/")
}

impl Volume {
    /// `then` is the volume in the backup, or null. `now` is the one in the cluster.
    pub(crate) fn of(namespace: &str, claim: &str, then: &Value, now: Option<&Value>) -> Volume {
        let policy =
            |volume: &Value| text(&volume["spec"]["persistentVolumeReclaimPolicy"]).to_string();
        let erased = match now.map(|volume| text(&volume["status"]["phase"])) {
            None | Some("Released" | "Failed") => Volume::Gone,
            Some(_) => Volume::AtRisk,
        };
        let Some(volume) = now.filter(|volume| !is_terminating(volume)) else {
            return match &*policy(now.unwrap_or(then)) {
                "Delete" | "Recycle" => erased,
                _ => Volume::ObjectDeleted,
            };
        };
        let reference = &volume["spec"]["claimRef"];
        match (
            text(&reference["namespace"]),
            text(&reference["name"]),
            &*policy(volume),
        ) {
            (_, "", "Recycle") => Volume::Gone,
            (_, "", _) => Volume::Unclaimed,
            (other, name, _) if (other, name) != (namespace, claim) => {
                Volume::Taken(format!("{other}/{name}"))
            }
            (_, _, "Retain") => Volume::Retained,
            // Without a UID it is reserved, and nothing reclaims it.
            (_, _, "Delete") if text(&reference["uid"]).is_empty() => Volume::Retained,
            _ => erased,
        }
    }

    /// Corrects the state of a local-path volume by the report of its node, which is `None` if the Node is gone.
    pub(crate) fn on_node(
        self,
        then: &Value,
        now: Option<&Value>,
        keeper: Option<&Keeper>,
    ) -> Self {
        let is_deleted = matches!(self, Self::Gone | Self::AtRisk | Self::ObjectDeleted);
        let Some(node) = local_path_node(then).filter(|_| is_deleted) else {
            return self;
        };
        if now.is_some_and(|now| now["metadata"]["annotations"][ERASE].is_string()) {
            return Self::Gone;
        }
        let name = text(&then["metadata"]["name"]);
        let Some(keeper) = keeper else {
            return match self {
                Self::Gone => Self::NodeGone(node.into()),
                other => other,
            };
        };
        let Some(list) = &keeper.list else {
            return match self {
                Self::Gone if !keeper.is_agent => Self::MaybeKept(node.into()),
                other => other,
            };
        };
        // Until the node has served the deletion, the directory is as the pods left it.
        let untouched = now.filter(|_| {
            self != Self::ObjectDeleted && !keeper.served.iter().any(|one| one == name)
        });
        let listed = list.volumes.get(name).map(|kept| kept.claim.clone());
        match untouched.map(claim_of).or(listed) {
            Some(claim) if claim.is_empty() || claim == claim_of(then) => Self::Kept(node.into()),
            Some(claim) => Self::Taken(terminal::printable(&claim)),
            None if self == Self::Gone && list.unlisted > 0 => Self::MaybeKept(node.into()),
            None => self,
        }
    }

    /// Whether the PersistentVolume can be reserved for the claim.
    pub(crate) fn is_usable(&self) -> bool {
        matches!(self, Volume::Retained | Volume::Unclaimed)
    }

    /// Whether the claim gets its directory back, with a PersistentVolume from the backup if need be.
    pub(crate) fn is_revivable(&self) -> bool {
        matches!(self, Volume::Kept(_) | Volume::MaybeKept(_))
    }
}
