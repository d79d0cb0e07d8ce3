//! The scheduler's filters that a node repeats, for pods that were bound without a scheduler or
//! before the node changed: node affinity, node name, host ports and `NoExecute` taints.

use client::taint::tolerates;
use k8s_openapi::api::core::v1::{Node, Pod};
use node_base::spec::PodExt;

use super::{NodeFacts, Rejection, is_static};
use crate::node_selector::{label, matches_term};
use crate::pod::config::port_mappings;
use crate::runtime::cri::PortMapping;

pub(super) fn check(pod: &Pod, others: &[&Pod], facts: &NodeFacts<'_>) -> Result<(), Rejection> {
    let node_name = pod.pod_spec().node_name.as_ref();
    let (filter, cause) = if facts.node.is_some_and(|node| !is_selected(pod, node)) {
        ("NodeAffinity", "didn't match Pod's node affinity/selector")
    } else if node_name.is_some_and(|name| *name != facts.config.name) {
        ("NodeName", "didn't match the requested node name")
    } else if has_port_conflict(pod, others) {
        (
            "NodePorts",
            "didn't have free ports for the requested pod ports",
        )
    } else if !is_static(pod) && facts.node.is_some_and(|node| !tolerates_node(pod, node)) {
        ("TaintToleration", "had taints that the pod didn't tolerate")
    } else {
        return Ok(());
    };
    let message = format!("Predicate {filter} failed: node(s) {cause}");
    Err(Rejection::new(filter, message))
}

fn is_selected(pod: &Pod, node: &Node) -> bool {
    let spec = pod.pod_spec();
    let mut selector = spec.node_selector.iter().flatten();
    let affinity = spec
        .affinity
        .as_ref()
        .and_then(|all| all.node_affinity.as_ref());
    let required = affinity.and_then(|one| {
        one.required_during_scheduling_ignored_during_execution
            .as_ref()
    });
    selector.all(|(key, value)| label(node, key) == Some(value))
        && required.is_none_or(|one| {
            one.node_selector_terms
                .iter()
                .any(|term| matches_term(term, node))
        })
}

fn has_port_conflict(pod: &Pod, others: &[&Pod]) -> bool {
    let host_ports = |pod: &Pod| {
        let mut ports = port_mappings(pod);
        ports.retain(|port| port.host_port > 0);
        ports.sort_by_key(|port| (port.host_port, port.protocol));
        ports
    };
    let wanted = host_ports(pod);
    let is_wildcard = |port: &PortMapping| matches!(port.host_ip.as_str(), "" | "0.0.0.0");
    let conflicts = |used: PortMapping| {
        let key = |port: &PortMapping| (port.host_port, port.protocol);
        let first = wanted.partition_point(|port| key(port) < key(&used));
        let mut same = wanted[first..]
            .iter()
            .take_while(|port| key(port) == key(&used));
        same.any(|port| is_wildcard(port) || is_wildcard(&used) || port.host_ip == used.host_ip)
    };
    !wanted.is_empty()
        && others
            .iter()
            .flat_map(|other| host_ports(other))
            .any(conflicts)
}

fn tolerates_node(pod: &Pod, node: &Node) -> bool {
    let tolerations = pod.pod_spec().tolerations.as_deref().unwrap_or_default();
    let taints = node
        .spec
        .iter()
        .flat_map(|spec| spec.taints.iter().flatten());
    taints
        .filter(|taint| taint.effect == "NoExecute")
        .all(|taint| tolerations.iter().any(|one| tolerates(one, taint)))
}
