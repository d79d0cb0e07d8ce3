//! From where drivers reach volumes: by labels of their own in place of those of zones.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};

use super::InTree;

pub(super) const ZONE: &str = "topology.kubernetes.io/zone";
pub(super) const BETA_ZONE: &str = "failure-domain.beta.kubernetes.io/zone";
const REGION: &str = "topology.kubernetes.io/region";
const BETA_REGION: &str = "failure-domain.beta.kubernetes.io/region";
/// Between several zones in one label.
pub(super) const SEVERAL: &str = "__";

impl InTree {
    /// The nodes from which the driver reaches the volume, of those from which the plugin did and of the
    /// volume's labels.
    pub fn affinity(
        &self,
        labels: Option<&BTreeMap<String, String>>,
        required: Option<&NodeSelector>,
    ) -> Option<NodeSelector> {
        let Some(drivers_own) = self.plugin.zone() else {
            return required.cloned();
        };
        let label = |key: &str| labels.and_then(|labels| labels.get(key));
        let selects =
            |key: &str| required.is_some_and(|all| requirements(all).any(|one| one.key == key));
        let is_beta = !selects(ZONE)
            && (selects(BETA_ZONE) || label(ZONE).is_none() && label(BETA_ZONE).is_some());
        let zone = if is_beta { BETA_ZONE } else { ZONE };

        let mut selector = required.cloned().unwrap_or_default();
        if has_values(&selector, zone) {
            rename(&mut selector, zone, drivers_own);
        } else if let Some(zones) = label(zone) {
            add(&mut selector, drivers_own, zones);
        }
        // Nodes bear the beta label of the region no more.
        if is_beta && has_values(&selector, BETA_REGION) {
            rename(&mut selector, BETA_REGION, REGION);
        }
        (required.is_some() || !selector.node_selector_terms.is_empty()).then_some(selector)
    }
}

fn requirements(selector: &NodeSelector) -> impl Iterator<Item = &NodeSelectorRequirement> {
    let terms = selector.node_selector_terms.iter();
    terms.flat_map(|term| term.match_expressions.iter().flatten())
}

fn has_values(selector: &NodeSelector, key: &str) -> bool {
    let mut all = requirements(selector).filter(|one| one.key == key);
    all.any(|one| one.values.iter().flatten().next().is_some())
}

fn rename(selector: &mut NodeSelector, old: &str, new: &str) {
    let terms = selector.node_selector_terms.iter_mut();
    for one in terms.flat_map(|term| term.match_expressions.iter_mut().flatten()) {
        if one.key == old {
            one.key = new.to_string();
        }
    }
}

/// Demands zones, joined as in a label, in every term.
fn add(selector: &mut NodeSelector, key: &str, zones: &str) {
    let zones = zones.split(SEVERAL).map(str::trim);
    let zones: BTreeSet<&str> = zones.filter(|zone| !zone.is_empty()).collect();
    if zones.is_empty() {
        return;
    }
    if selector.node_selector_terms.is_empty() {
        selector
            .node_selector_terms
            .push(NodeSelectorTerm::default());
    }
    for term in &mut selector.node_selector_terms {
        let all = term.match_expressions.get_or_insert_default();
        all.push(NodeSelectorRequirement {
            key: key.to_string(),
            operator: "In".to_string(),
            values: Some(zones.iter().map(ToString::to_string).collect()),
        });
    }
}
