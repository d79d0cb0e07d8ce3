//! Keeps a PersistentVolume for a restored claim.

use serde_json::{Value, json};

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
