//! Out-of-service taints that are still in place. The masters remove their own, unless the provider is gone.

use std::collections::BTreeMap;

use client::node::{OUT_OF_SERVICE, REGION_FENCE};
use controllers::node::{Node, REGION_LABEL};
use seams::{Finding, Weight};
use terminal::counted;

const CODE: &str = "fence";

/// A finding for each fenced region, and one for the other nodes that are ready although they have the taint.
pub(super) fn findings(nodes: &[Node]) -> Vec<Finding> {
    let mut regions = BTreeMap::<&str, Vec<&Node>>::new();
    let mut returned = Vec::new();
    for node in nodes {
        let region = node.label(REGION_LABEL);
        if let Some(region) = region {
            regions.entry(region).or_default().push(node);
        }
        let is_with_region = region.is_some() && taint_value(node) == Some(REGION_FENCE);
        if taint_value(node).is_some() && node.is_ready() && !is_with_region {
            returned.push(node.name().to_owned());
        }
    }
    let of_regions = regions
        .iter()
        .filter_map(|(name, all)| of_region(name, all));
    of_regions.chain(of_returned(&returned)).collect()
}

fn taint_value(node: &Node) -> Option<&str> {
    let mut taints = node.spec.taints.iter();
    let taint = taints.find(|one| one.key == OUT_OF_SERVICE)?;
    Some(taint.value.as_deref().unwrap_or_default())
}

fn of_region(region: &str, nodes: &[&Node]) -> Option<Finding> {
    let names = |wanted: fn(&Node) -> bool| {
        let selected = nodes.iter().filter(|node| wanted(node));
        Vec::from_iter(selected.map(|node| node.name().to_owned()))
    };
    if names(|node| taint_value(node) == Some(REGION_FENCE)).is_empty() {
        return None;
    }
    let returned = names(|node| taint_value(node) == Some(REGION_FENCE) && node.is_ready());
    let missed = names(|node| taint_value(node).is_none() && !node.is_ready());
    let unfence = format!("run `trireme region unfence {region}`");
    let (message, remedy) = if !returned.is_empty() {
        let message = format!(
            "region {region} is fenced, so its ready nodes run no pods ({})",
            counted(&returned)
        );
        (message, unfence)
    } else if !missed.is_empty() {
        let message = format!(
            "region {region} is only partly fenced, so the volumes of some nodes stay attached ({})",
            counted(&missed)
        );
        (
            message,
            format!("if they are off, run `trireme region fence {region}`"),
        )
    } else {
        (
            format!("region {region} is fenced"),
            format!("when it is back, {unfence}"),
        )
    };
    Some(Finding {
        remedy,
        ..Finding::new(CODE, Weight::Warning, message)
    })
}

fn of_returned(names: &[String]) -> Option<Finding> {
    let remedy = format!(
        "once its old pods are gone, run `kubectl taint node {} {OUT_OF_SERVICE}-`",
        names.first()?
    );
    let message = format!(
        "ready nodes run no pods, because they are tainted as out of service ({})",
        counted(names)
    );
    Some(Finding {
        remedy,
        ..Finding::new(CODE, Weight::Warning, message)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each node is its region, its `Ready` status and the value of its taint, if it has one.
    fn messages(nodes: &[(&str, &str, Option<&str>)]) -> Vec<String> {
        let nodes = nodes
            .iter()
            .enumerate()
            .map(|(at, (region, ready, value))| {
                let taint = value.map(
                    |value| json!({"key": OUT_OF_SERVICE, "value": value, "effect": "NoExecute"}),
                );
                serde_json::from_value(json!({
                    "metadata": {"name": format!("n{at}"), "labels": {REGION_LABEL: region}},
                    "spec": {"taints": Vec::from_iter(taint)},
                    "status": {"conditions": [{"type": "Ready", "status": ready}]},
                }))
                .unwrap()
            });
        let findings = findings(&Vec::from_iter(nodes)).into_iter();
        findings.map(|one| one.message).collect()
    }

    #[test]
    fn a_fence_is_a_warning_until_it_is_removed() {
        let (fenced, alive) = (("a", "Unknown", Some(REGION_FENCE)), ("b", "True", None));
        assert_eq!(
            messages(&[("a", "Unknown", None), ("a", "False", Some("")), alive]),
            [""; 0]
        );
        assert_eq!(messages(&[fenced, alive]), ["region a is fenced"]);
        assert_eq!(
            messages(&[fenced, ("a", "Unknown", None), alive]),
            ["region a is only partly fenced, so the volumes of some nodes stay attached (1: n1)"]
        );
        assert_eq!(
            messages(&[
                fenced,
                ("a", "True", Some(REGION_FENCE)),
                ("b", "True", Some(""))
            ]),
            [
                "region a is fenced, so its ready nodes run no pods (1: n1)",
                "ready nodes run no pods, because they are tainted as out of service (1: n2)"
            ]
        );
    }
}
