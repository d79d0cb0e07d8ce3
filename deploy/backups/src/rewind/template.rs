//! Whether a pod runs what a Job's template says. Anyone who may create pods can name a Job as their owner.

use client::dynamic::text;
use serde_json::Value;

/// The fields of a pod's spec that admission or the scheduler sets, and that give it no access.
const ASSIGNED: [&str; 15] = [
    "activeDeadlineSeconds",
    "affinity",
    "enableServiceLinks",
    "hostname",
    "imagePullSecrets",
    "nodeName",
    "nodeSelector",
    "overhead",
    "preemptionPolicy",
    "priority",
    "priorityClassName",
    "resources",
    "schedulingGates",
    "tolerations",
    "topologySpreadConstraints",
];
const TOKEN_VOLUME_PREFIX: &str = "kube-api-access-";

/// The part of a spec in which a pod equals its template, unless a user or a webhook has changed it.
pub(super) fn essence(spec: &Value) -> Value {
    let mut spec = spec.clone();
    let Some(fields) = spec.as_object_mut() else {
        return spec;
    };
    fields.retain(|name, value| {
        let is_default_account = name.starts_with("serviceAccount") && value == "default";
        !ASSIGNED.contains(&name.as_str()) && !is_default_account
    });
    let has_host_network = spec["hostNetwork"] == true;
    let is_token = |volume: &Value| text(&volume["name"]).starts_with(TOKEN_VOLUME_PREFIX);
    remove_from(&mut spec, "volumes", |volume| {
        is_token(volume) && volume["projected"].is_object()
    });
    for list in ["initContainers", "containers"] {
        let containers = spec.get_mut(list).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            remove_from(container, "volumeMounts", |mount| {
                is_token(mount)
                    && mount["mountPath"] == "/var/run/secrets/kubernetes.io/serviceaccount"
            });
            remove_from(container, "env", |variable| {
                variable["name"] == "JOB_COMPLETION_INDEX"
            });
            // On the host's network each port becomes a host port.
            remove_from(container, "ports", |_| has_host_network);
            if let Some(fields) = container.as_object_mut() {
                fields.retain(|name, _| name != "resources" && name != "imagePullPolicy");
            }
        }
    }
    spec
}

/// Removes items from a list, and the list if that leaves it empty.
fn remove_from(object: &mut Value, list: &str, is_removed: impl Fn(&Value) -> bool) {
    let Some(fields) = object.as_object_mut() else {
        return;
    };
    if let Some(Value::Array(items)) = fields.get_mut(list) {
        items.retain(|item| !is_removed(item));
        if items.is_empty() {
            fields.remove(list);
        }
    }
}
