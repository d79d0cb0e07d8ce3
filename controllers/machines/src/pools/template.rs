//! The labels and taints of a pool's nodes.

use std::collections::BTreeMap;

use controllers::node::{Node, REGION_LABEL, ZONE_LABEL};
use controllers::taint::{self, NO_SCHEDULE};
use k8s_openapi::api::core::v1::Taint;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::POOL_LABEL;
use crate::provider::{Join, NewMachine};

pub(super) const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
pub(super) const TYPE_LABEL: &str = "node.kubernetes.io/instance-type";
/// Keeps pods away until the controller has set the labels that a node may not set itself.
pub(super) const STARTUP_TAINT: &str = "trireme.io/uninitialized";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Template {
    pub machine_type: String,
    pub region: String,
    pub zone: String,
    pub labels: BTreeMap<String, String>,
    pub taints: Vec<Taint>,
}

impl Template {
    /// This template with the parts of `current` that an existing machine can take on.
    pub(super) fn updated(&self, current: &Self) -> Self {
        Self {
            labels: current.labels.clone(),
            taints: current.taints.clone(),
            ..self.clone()
        }
    }

    pub(super) fn node_labels(&self, pool: &str) -> BTreeMap<String, String> {
        let implied = [
            (POOL_LABEL, pool),
            (TYPE_LABEL, self.machine_type.as_str()),
            (REGION_LABEL, self.region.as_str()),
            (ZONE_LABEL, self.zone.as_str()),
        ];
        let implied = implied.into_iter().filter(|(_, value)| !value.is_empty());
        let mut labels = self.labels.clone();
        labels.extend(implied.map(|(key, value)| (key.to_string(), value.to_string())));
        labels
    }

    pub(super) fn request(&self, name: &str, pool: &str, join: Join) -> NewMachine {
        let labels = self.node_labels(pool).into_iter();
        let (restricted, labels): (BTreeMap<_, _>, _) =
            labels.partition(|(key, _)| is_restricted(key));
        let startup = (!restricted.is_empty()).then(|| taint::taint(STARTUP_TAINT, NO_SCHEDULE));
        let text = |taint: &Taint| match taint.value.as_deref().unwrap_or_default() {
            "" => format!("{}:{}", taint.key, taint.effect),
            value => format!("{}={value}:{}", taint.key, taint.effect),
        };
        NewMachine {
            name: name.to_string(),
            pool: pool.to_string(),
            machine_type: self.machine_type.clone(),
            region: self.region.clone(),
            zone: self.zone.clone(),
            labels,
            taints: self.taints.iter().chain(&startup).map(text).collect(),
            join,
        }
    }

    /// The merge patch that takes a node from `previous` to this template. Other labels and taints stay.
    pub(super) fn node_patch(&self, previous: &Self, pool: &str, node: &Node) -> Value {
        let mut labels = BTreeMap::from_iter(previous.labels.keys().map(|key| (key.clone(), None)));
        labels.extend(
            self.node_labels(pool)
                .into_iter()
                .map(|(key, value)| (key, Some(value))),
        );
        let is_managed = |taint: &Taint| {
            let mut managed = previous.taints.iter().chain(&self.taints);
            taint.key == STARTUP_TAINT
                || managed.any(|one| one.key == taint.key && one.effect == taint.effect)
        };
        let others = node.spec.taints.iter().filter(|taint| !is_managed(taint));
        json!({
            "metadata": {"resourceVersion": node.metadata.resource_version, "labels": labels},
            "spec": {"taints": Vec::from_iter(others.chain(&self.taints))},
        })
    }
}

/// Whether NodeRestriction may reject a Node that registers with this label.
fn is_restricted(key: &str) -> bool {
    (key.contains("kubernetes.io/") || key.contains("k8s.io/"))
        && ![TYPE_LABEL, REGION_LABEL, ZONE_LABEL].contains(&key)
}
