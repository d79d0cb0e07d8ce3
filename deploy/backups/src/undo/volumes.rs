//! Whether a restored claim can have its former PersistentVolume.

use serde_json::{Value, json};

use super::{is_terminating, text};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Volume {
    /// It still refers to the claim.
    Retained,
    /// It refers to no claim, so others may have used it since.
    Unclaimed,
    /// It was, or is being, deleted or erased.
    Gone,
    /// The object was deleted, under a policy that leaves the storage.
    ObjectDeleted,
    /// It belongs to this other claim.
    Taken(String),
}

impl Volume {
    /// `then` is the volume in the backup, or null. `now` is the one in the cluster.
    pub(super) fn of(namespace: &str, claim: &str, then: &Value, now: Option<&Value>) -> Volume {
        let policy =
            |volume: &Value| text(&volume["spec"]["persistentVolumeReclaimPolicy"]).to_string();
        let Some(volume) = now.filter(|volume| !is_terminating(volume)) else {
            return match &*policy(now.unwrap_or(then)) {
                "Delete" | "Recycle" => Volume::Gone,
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
            _ => Volume::Gone,
        }
    }

    pub(super) fn is_usable(&self) -> bool {
        matches!(self, Volume::Retained | Volume::Unclaimed)
    }
}

/// Whether a volume is still intact, and is erased with the claims of a namespace.
pub(super) fn is_at_risk(volume: &Value, namespace: &str) -> bool {
    volume["spec"]["claimRef"]["namespace"] == namespace
        && volume["spec"]["persistentVolumeReclaimPolicy"] != "Retain"
        && volume["status"]["phase"] == "Bound"
}

/// The command that keeps the contents of volumes, whose names are separated by spaces.
pub(super) fn retain_command(names: &str) -> String {
    let patch = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    format!("kubectl patch pv {names} -p '{patch}'")
}

/// The merge patch that reserves a volume for a claim that does not exist yet. No other claim can bind it meanwhile.
pub(super) fn reservation(volume: &Value, namespace: &str, claim: &str) -> Value {
    json!({
        "metadata": {"resourceVersion": volume["metadata"]["resourceVersion"]},
        "spec": {"claimRef": {
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": namespace, "name": claim,
            "uid": null, "resourceVersion": null,
        }},
    })
}
