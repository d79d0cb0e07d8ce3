//! The public key and the current problem, as the Node's annotations.

use client::pod_encryption::{KEY_ANNOTATION, PROBLEM_ANNOTATION};
use serde_json::{Value, json};

use super::peers::Key;
use crate::network::views::NodeView;

#[derive(Debug, Clone, PartialEq)]
pub(in crate::network) struct Status {
    pub(super) key: Option<Key>,
    /// Whether a published key stays while `key` is unknown: the device may still work with it.
    pub(super) keeps_key: bool,
    pub(super) problem: Option<String>,
}

pub(in crate::network) fn changes(wanted: &Status, node: &NodeView) -> Option<Value> {
    let published = node.network.wireguard.key;
    let key = wanted.key.or(published.filter(|_| wanted.keeps_key));
    let annotations = json!({ KEY_ANNOTATION: key, PROBLEM_ANNOTATION: wanted.problem });
    (key != published || wanted.problem != node.wireguard_problem).then_some(annotations)
}
