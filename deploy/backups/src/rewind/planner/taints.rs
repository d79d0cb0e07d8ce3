//! The decisions about cordons, taints and the labels of trusted nodes. They describe a machine, which a restore does not rewind.

use std::collections::BTreeMap;

use apiserver_access::admission::RESTRICTED_DOMAIN;
use client::dynamic::{items, text};
use client::node::{CONTROL_PLANE_LABEL, OUT_OF_SERVICE, UNINITIALIZED_TAINT};
use serde_json::Value;

use super::Planner;
use crate::rewind::report::Finding;

impl Planner {
    /// Gives a Node the labels by which it is trusted `now`, such as to run Traefik, which reads all Secrets.
    pub(super) fn trust(&mut self, name: &str, node: &mut Value, now: &Value) {
        let (earlier, present) = (trust_labels(node), trust_labels(now));
        if earlier == present {
            return;
        }
        self.report.add(Finding::KeptTrust, name);
        self.relabelled_nodes.insert(name.into());
        let labels = &mut node["metadata"]["labels"];
        if let Some(labels) = labels.as_object_mut() {
            labels.retain(|key, _| !earlier.contains_key(key));
        }
        for (key, value) in present {
            labels[key] = value;
        }
    }

    /// Gives a Node the cordon and the deliberate taints that it has `now`.
    pub(super) fn taints(&mut self, name: &str, node: &mut Value, now: Option<&Value>) {
        let Some(now) = now else {
            // It says that the machine is off, which may have changed.
            if let Some(Value::Array(taints)) = node.pointer_mut("/spec/taints") {
                taints.retain(|taint| taint["key"] != OUT_OF_SERVICE);
            }
            if deliberate(node).any(|taint| taint["effect"] == "NoExecute") {
                self.report.add(Finding::EvictingNode, name);
            }
            return;
        };
        let is_cordoned = |node: &Value| node["spec"]["unschedulable"] == true;
        if is_cordoned(node) == is_cordoned(now) && deliberate(node).eq(deliberate(now)) {
            return;
        }
        self.report.add(Finding::KeptTaints, name);
        let restored = items(&node["spec"]["taints"]).iter();
        let derived = restored.filter(|taint| !is_deliberate(taint));
        let taints: Vec<Value> = derived.chain(deliberate(now)).cloned().collect();
        node["spec"]["taints"] = taints.into();
        node["spec"]["unschedulable"] = is_cordoned(now).into();
    }
}

fn trust_labels(node: &Value) -> BTreeMap<String, Value> {
    let restricted = format!("{RESTRICTED_DOMAIN}/");
    let labels = node["metadata"]["labels"].as_object().into_iter().flatten();
    labels
        .filter(|(key, _)| *key == CONTROL_PLANE_LABEL || key.contains(&restricted))
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

fn deliberate(node: &Value) -> impl Iterator<Item = &Value> {
    let taints = items(&node["spec"]["taints"]).iter();
    taints.filter(|taint| is_deliberate(taint))
}

/// Controllers derive the other taints from the Node's fields, so those are restored with the fields.
fn is_deliberate(taint: &Value) -> bool {
    let key = text(&taint["key"]);
    key == OUT_OF_SERVICE || !(key.starts_with("node.kubernetes.io/") || key == UNINITIALIZED_TAINT)
}
