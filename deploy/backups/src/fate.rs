//! What has become of a backup's Jobs, pods and volumes. Every kind of restore plans by these rules. No IO.

use client::dynamic::{condition, is_finished, is_terminating, text};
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

    pub(crate) fn is_usable(&self) -> bool {
        matches!(self, Volume::Retained | Volume::Unclaimed)
    }
}
