//! The strategic merge patch from a pod's stored status to the node's. Fields and conditions of
//! other writers are left alone.

use client::View;
use k8s_openapi::api::core::v1::{Pod, PodCondition, PodStatus};
use serde_json::{Map, Value, json};

use super::record::terminal_phase;
use super::status::{is_own_condition, is_own_disruption};

/// `None` if the stored status is up to date.
pub(super) fn patch(stored: &Pod, own: &PodStatus) -> Option<Value> {
    let mut old = stored.status.clone().unwrap_or_default();
    let old_conditions = old.conditions.take().unwrap_or_default();
    let has_phase = terminal_phase(stored).is_some();
    let new = PodStatus {
        conditions: None,
        phase: if has_phase { &old.phase } else { &own.phase }.clone(),
        reason: own.reason.clone().or(old.reason.clone()),
        message: own.message.clone().or(old.message.clone()),
        qos_class: old.qos_class.clone().or(own.qos_class.clone()),
        nominated_node_name: old.nominated_node_name.clone(),
        resource_claim_statuses: old.resource_claim_statuses.clone(),
        extended_resource_claim_status: old.extended_resource_claim_status.clone(),
        node_allocatable_resource_claim_statuses: old
            .node_allocatable_resource_claim_statuses
            .clone(),
        ..own.clone()
    };
    let mut status = difference(&json!(old), &json!(new));
    // These lists would be merged by address.
    for field in ["podIPs", "hostIPs"] {
        if let Some(Value::Array(list)) = status.get_mut(field) {
            list.push(json!({ "$patch": "replace" }));
        }
    }
    if let Some(conditions) = &own.conditions {
        status.extend(condition_changes(&old_conditions, conditions));
    }
    (!status.is_empty()).then(|| json!({ "metadata": { "uid": stored.uid() }, "status": status }))
}

fn condition_changes(old: &[PodCondition], own: &[PodCondition]) -> Map<String, Value> {
    let changed = own
        .iter()
        .filter(|condition| !old.contains(condition))
        .map(|condition| {
            // All fields, so that a stale `old` cannot leave a mixture of two conditions.
            let mut fields = json!({ "reason": null, "message": null, "lastProbeTime": null });
            if let (Value::Object(fields), Value::Object(set)) = (&mut fields, json!(condition)) {
                fields.extend(set);
            }
            fields
        });
    let changed: Vec<Value> = changed.collect();
    let is_obsolete = |condition: &&PodCondition| {
        is_own_condition(condition)
            && !is_own_disruption(condition)
            && own.iter().all(|one| one.type_ != condition.type_)
    };
    let (obsolete, kept): (Vec<_>, Vec<_>) = old.iter().partition(is_obsolete);
    if changed.is_empty() && obsolete.is_empty() {
        return Map::new();
    }
    let others = kept
        .iter()
        .copied()
        .filter(|kept| own.iter().all(|one| one.type_ != kept.type_));
    let order = others.chain(own).map(|condition| condition.type_.as_str());
    let mut patch = client::conditions::patch(order, changed);
    if let Value::Array(list) = &mut patch["conditions"] {
        list.extend(
            obsolete
                .iter()
                .map(|one| json!({ "$patch": "delete", "type": one.type_ })),
        );
    }
    match patch {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}

/// The merge patch between two objects.
fn difference(old: &Value, new: &Value) -> Map<String, Value> {
    let removed = old
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(key, _)| new.get(key).is_none());
    let mut patch: Map<_, _> = removed.map(|(key, _)| (key.clone(), Value::Null)).collect();
    for (key, value) in new.as_object().into_iter().flatten() {
        match old.get(key) {
            Some(held) if held == value => {}
            Some(held) if held.is_object() && value.is_object() => {
                patch.insert(key.clone(), difference(held, value).into());
            }
            _ => {
                patch.insert(key.clone(), value.clone());
            }
        }
    }
    patch
}
