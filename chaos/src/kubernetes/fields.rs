//! Fields of objects that the workloads of the controllers and their checkers both read.

pub(super) use client::dynamic::is_terminating;
use serde_json::{Value, json};

/// The label that names the workload of an object.
const WORKLOAD_LABEL: &str = "chaos-workload";

/// The string at a JSON pointer; empty if there is none.
pub(super) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    let found = object.pointer(pointer);
    found.and_then(Value::as_str).unwrap_or_default()
}

/// The integer at a JSON pointer; zero if there is none.
pub(super) fn number(object: &Value, pointer: &str) -> i64 {
    let found = object.pointer(pointer);
    found.and_then(Value::as_i64).unwrap_or_default()
}

/// The array at a JSON pointer; empty if there is none.
pub(super) fn array<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    let found = object.pointer(pointer).and_then(Value::as_array);
    found.map_or(&[], Vec::as_slice)
}

/// The labels of a workload's objects.
pub(super) fn labels(workload: &str) -> Value {
    json!({WORKLOAD_LABEL: workload})
}

/// The label selector of a workload's objects.
pub(super) fn selector(workload: &str) -> String {
    format!("{WORKLOAD_LABEL}={workload}")
}

pub(super) fn belongs_to(object: &Value, workload: &str) -> bool {
    object["metadata"]["labels"][WORKLOAD_LABEL] == workload
}

pub(super) fn owners(object: &Value) -> &[Value] {
    array(object, "/metadata/ownerReferences")
}

/// The UID of an object's first owner; empty if it has none.
pub(super) fn owner_uid(object: &Value) -> &str {
    text(object, "/metadata/ownerReferences/0/uid")
}

pub(super) fn node_name(pod: &Value) -> &str {
    text(pod, "/spec/nodeName")
}

pub(super) fn phase(pod: &Value) -> &str {
    text(pod, "/status/phase")
}

pub(super) fn is_terminal(pod: &Value) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Whether a pod counts as a replica.
pub(super) fn is_active(pod: &Value) -> bool {
    !is_terminal(pod) && !is_terminating(pod)
}

pub(super) fn has_condition(object: &Value, kind: &str) -> bool {
    client::dynamic::condition(&object["status"], kind).is_some()
}

/// The holder of a Lease; empty if it is released.
pub(super) fn holder(lease: &Value) -> &str {
    text(lease, "/spec/holderIdentity")
}

/// A CPU quantity in whole cores or millicores, as millicores.
pub(super) fn millicores(quantity: &str) -> Option<i64> {
    match quantity.strip_suffix('m') {
        Some(millis) => millis.parse().ok(),
        None => quantity.parse::<i64>().ok()?.checked_mul(1000),
    }
}
