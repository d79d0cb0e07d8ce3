//! Turns a stored object into the bodies of the requests that restore it.

use std::collections::{BTreeMap, BTreeSet};

use client::restore::{CURRENT_REVISION, HOLD_LABEL, SCHEDULING_GATE, SUSPENDED};
use serde_json::{Map, Value, json};

use super::history::Outcome;
use super::kinds::{CLAIM, Id, VOLUME};
use super::plan::Edit;
use super::summary::{self, PENDING};
use super::{condition, is_finished, items, text};
use crate::access::{ACCOUNT_UID, TOKEN_TYPE};
use crate::fate::require_directory;

const ANNOTATIONS: &str = "/metadata/annotations";
const LABELS: &str = "/metadata/labels";
const JOB_UID_LABELS: &[&str] = &["controller-uid", "batch.kubernetes.io/controller-uid"];
/// What the binder, the scheduler and provisioners record on a claim.
const BINDING_ANNOTATIONS: &[&str] = &[
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "volume.kubernetes.io/selected-node",
    "volume.kubernetes.io/storage-provisioner",
    "volume.beta.kubernetes.io/storage-provisioner",
];
/// Counters that follow an object's updates.
const COUNTER_ANNOTATIONS: &[&str] = &[
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
];

/// The body of the create request. It has no owners, and the label [`PENDING`].
pub(super) fn creation(kind: &str, stored: &Value, edit: &Edit) -> Value {
    let mut object = portable(kind, stored);
    object["metadata"]["labels"][PENDING] = "true".into();
    match edit {
        Edit::Reconnect(_) | Edit::Revive(_) if object["spec"]["storageClassName"].is_null() => {
            // Admission would add the default class.
            object["spec"]["storageClassName"] = "".into();
        }
        Edit::NewVolume => remove(&mut object, "/spec", &["volumeName"]),
        Edit::NewAddresses(taken) => release(&mut object, taken),
        Edit::NewToken => remove_token(&mut object),
        Edit::Task(Outcome::Unknown) if kind == "pod" => {
            let mut gates = items(&object["spec"]["schedulingGates"]).to_vec();
            gates.retain(|gate| gate["name"] != SCHEDULING_GATE);
            gates.push(json!({"name": SCHEDULING_GATE}));
            object["spec"]["schedulingGates"] = gates.into();
        }
        _ => {}
    }
    if kind == "job.batch" || had_active_jobs(kind, stored) {
        object["spec"]["suspend"] = true.into();
    }
    if let Some(revision) = earlier_revision(kind, stored) {
        object["metadata"]["annotations"][CURRENT_REVISION] = revision.into();
    }
    if let Edit::Task(Outcome::Interrupted(_)) = edit
        && let Some(earlier) = stored["metadata"]["labels"].get(HOLD_LABEL)
    {
        // It was deleted while it waited for an earlier restore's confirmation.
        object["metadata"]["labels"][HOLD_LABEL] = earlier.clone();
    }
    object
}

/// The body that creates a deleted local-path volume again, for this claim only.
pub(super) fn revived_volume(stored: &Value, claim: &Value) -> Value {
    let mut volume = portable(VOLUME, stored);
    volume["spec"]["claimRef"]["uid"] = claim["metadata"]["uid"].clone();
    remove(&mut volume, "/spec/claimRef", &["resourceVersion"]);
    require_directory(&mut volume);
    volume
}

/// Whether this is a CronJob that must not start a Job before its status names the restored ones.
pub(super) fn had_active_jobs(kind: &str, stored: &Value) -> bool {
    kind == "cronjob.batch" && !items(&stored["status"]["active"]).is_empty()
}

/// The revision that a partly updated StatefulSet keeps below its partition.
pub(super) fn earlier_revision<'a>(kind: &str, stored: &'a Value) -> Option<&'a str> {
    let status = &stored["status"];
    let is_partly_updated =
        kind == "statefulset.apps" && status["currentRevision"] != status["updateRevision"];
    status["currentRevision"]
        .as_str()
        .filter(|_| is_partly_updated)
}

/// Adds to the [`completion`] of a Job or pod what lets it run, now or at the confirmation. A StatefulSet loses the
/// annotation that its status has replaced.
pub(super) fn resume(patch: &mut Value, kind: &str, stored: &Value, live: &Value, edit: &Edit) {
    if earlier_revision(kind, stored).is_some() {
        patch["metadata"]["annotations"] = json!({CURRENT_REVISION: null});
    }
    let is_suspended_by_user =
        stored["spec"]["suspend"] == true && stored["metadata"]["labels"][HOLD_LABEL] != SUSPENDED;
    if kind == "job.batch"
        && (is_finished(live) || matches!(edit, Edit::Task(Outcome::Interrupted(_))))
    {
        patch["spec"] = json!({"suspend": stored["spec"]["suspend"]});
    } else if *edit == Edit::Task(Outcome::Unknown) && !is_suspended_by_user {
        patch["metadata"]["labels"][HOLD_LABEL] = SUSPENDED.into();
    }
}

/// The body of the update that overwrites `live`, which keeps its identity, owners, finalizers and cluster IPs.
pub(super) fn replacement(kind: &str, stored: &Value, live: &Value, edit: &Edit) -> Value {
    let mut object = portable(kind, stored);
    for field in ["uid", "resourceVersion", "ownerReferences", "finalizers"] {
        object["metadata"][field] = live["metadata"][field].clone();
    }
    if let Edit::NewAddresses(taken) = edit {
        release(&mut object, taken);
    }
    if kind == "service" && object["spec"]["clusterIP"] != "None" {
        remove(
            &mut object,
            "/spec",
            &["clusterIP", "clusterIPs", "healthCheckNodePort"],
        );
    }
    object
}

/// The status to write to a new Job, StatefulSet or custom object, if any.
pub(super) fn status(kind: &str, stored: &Value, edit: &Edit) -> Option<Value> {
    if kind == "statefulset.apps" {
        return earlier_revision(kind, stored).map(|name| json!({"currentRevision": name}));
    }
    let mut status = match edit {
        Edit::Task(Outcome::Finished(later) | Outcome::Interrupted(later)) => later.clone(),
        _ => stored["status"].clone(),
    };
    if kind == "job.batch" {
        job_status(&mut status);
    } else {
        // Generations start again at 1, and no controller has seen the new object.
        let conditions =
            (0..items(&status["conditions"]).len()).map(|at| format!("/conditions/{at}"));
        for parent in conditions.chain([String::new()]) {
            let observed = status.pointer_mut(&format!("{parent}/observedGeneration"));
            if let Some(observed) = observed.filter(|observed| observed.is_number()) {
                *observed = 0.into();
            }
        }
    }
    status
        .as_object()
        .is_some_and(|map| !map.is_empty())
        .then_some(status)
}

fn job_status(status: &mut Value) {
    remove(
        status,
        "",
        &["active", "ready", "terminating", "uncountedTerminatedPods"],
    );
    for (end, decision) in [
        ("Complete", "SuccessCriteriaMet"),
        ("Failed", "FailureTarget"),
    ] {
        match (condition(status, end).cloned(), condition(status, decision)) {
            (None, None) => continue,
            // Validation demands a condition that Jobs from before Kubernetes 1.31 lack.
            (Some(mut added), None) => {
                added["type"] = decision.into();
                status["conditions"] = [&[added], items(&status["conditions"])].concat().into();
            }
            (_, Some(_)) => {}
        }
        return;
    }
    // An unfinished Job keeps its completions. Its failures may be pods that the deletion killed.
    remove(status, "", &["conditions", "startTime", "failed"]);
}

/// The merge patch that completes a created object. `uids` has the owners that exist now. The label stays while
/// `awaits_owner`, so that a later run adds the rest.
pub(super) fn completion(
    stored: &Value,
    live: &Value,
    uids: &BTreeMap<Id, String>,
    awaits_owner: bool,
) -> Value {
    let mut owners = items(&live["metadata"]["ownerReferences"]).to_vec();
    for reference in items(&stored["metadata"]["ownerReferences"]) {
        let Some(uid) = uids.get(&Id::of_owner(reference)) else {
            continue;
        };
        let excludes = |other: &Value| {
            other["uid"] == **uid
                || (other["controller"] == true && reference["controller"] == true)
        };
        if !owners.iter().any(excludes) {
            let mut reference = reference.clone();
            reference["uid"] = uid.as_str().into();
            owners.push(reference);
        }
    }
    let mut patch = field_managers(stored, live);
    let metadata = &mut patch["metadata"];
    if owners != items(&live["metadata"]["ownerReferences"]) {
        metadata["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
        metadata["ownerReferences"] = owners.into();
    }
    if !awaits_owner {
        metadata["labels"] = json!({PENDING: null});
    }
    patch
}

/// The merge patch that returns the fields to their former managers. A write makes its client the manager of what it
/// changes, which would conflict with the next server-side apply.
pub(super) fn field_managers(stored: &Value, live: &Value) -> Value {
    let mut metadata = json!({"uid": live["metadata"]["uid"]});
    if let Some(managers) = stored["metadata"].get("managedFields") {
        metadata["managedFields"] = managers.clone();
    }
    json!({"metadata": metadata})
}

/// What users have set in an object, without anything that a restore changes.
pub(super) fn content(kind: &str, stored: &Value) -> Value {
    let mut object = portable(kind, stored);
    remove(&mut object, "", &["apiVersion", "kind", "status"]);
    remove(
        &mut object,
        "/metadata",
        &["name", "generateName", "namespace", "finalizers"],
    );
    remove(&mut object, ANNOTATIONS, COUNTER_ANNOTATIONS);
    match kind {
        "service" => release(&mut object, &summary::addresses(stored)),
        "secret" if stored["type"] == TOKEN_TYPE => remove_token(&mut object),
        CLAIM => remove(&mut object, "/spec", &["volumeName", "storageClassName"]),
        _ => {}
    }
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|_, map| !map.as_object().is_some_and(Map::is_empty));
    }
    object.sort_all_objects();
    object
}

/// An object without what belongs to its former identity or placement. A create ignores the status, except for a
/// custom resource without that subresource.
fn portable(kind: &str, stored: &Value) -> Value {
    const KEPT: [&str; 6] = [
        "name",
        "generateName",
        "namespace",
        "labels",
        "annotations",
        "finalizers",
    ];
    let mut object = stored.clone();
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|field, _| KEPT.contains(&&**field));
    }
    remove(&mut object, LABELS, &[PENDING, HOLD_LABEL]);
    match kind {
        CLAIM => remove(&mut object, ANNOTATIONS, BINDING_ANNOTATIONS),
        "job.batch" if stored["spec"]["manualSelector"] != true => {
            remove(&mut object, "/spec", &["selector"]);
            remove(
                &mut object,
                "/spec/template/metadata/labels",
                JOB_UID_LABELS,
            );
            remove(&mut object, LABELS, JOB_UID_LABELS);
        }
        "statefulset.apps" => remove(&mut object, ANNOTATIONS, &[CURRENT_REVISION]),
        "pod" => {
            remove(
                &mut object,
                "/spec",
                &[
                    "ephemeralContainers",
                    "priority",
                    "preemptionPolicy",
                    "overhead",
                ],
            );
            if !is_pinned(stored) {
                remove(&mut object, "/spec", &["nodeName"]);
            }
        }
        _ => {}
    }
    object
}

/// Whether a user chose the pod's node. The scheduler's binding has no field manager.
fn is_pinned(pod: &Value) -> bool {
    let mut managers = items(&pod["metadata"]["managedFields"]).iter();
    managers.any(|manager| manager["fieldsV1"]["f:spec"]["f:nodeName"].is_object())
}

/// Leaves these cluster IPs and node ports of a Service to the allocator.
pub(super) fn release(service: &mut Value, addresses: &BTreeSet<String>) {
    let spec = &mut service["spec"];
    let is_released = |ip: &Value| addresses.contains(text(ip));
    if is_released(&spec["clusterIP"]) || items(&spec["clusterIPs"]).iter().any(is_released) {
        remove(spec, "", &["clusterIP", "clusterIPs"]);
    }
    if addresses.contains(&spec["healthCheckNodePort"].to_string()) {
        remove(spec, "", &["healthCheckNodePort"]);
    }
    for port in spec
        .get_mut("ports")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        if addresses.contains(&port["nodePort"].to_string()) {
            remove(port, "", &["nodePort"]);
        }
    }
}

fn remove_token(secret: &mut Value) {
    remove(secret, ANNOTATIONS, &[ACCOUNT_UID]);
    remove(secret, "/data", &["token", "ca.crt"]);
}

/// Removes fields from the map at a JSON pointer.
fn remove(object: &mut Value, pointer: &str, fields: &[&str]) {
    if let Some(map) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        map.retain(|field, _| !fields.contains(&&**field));
    }
}
