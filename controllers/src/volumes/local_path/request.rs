//! Directory requests: annotations `local-path.trireme.io/VOLUME` on a Node. The node's half is
//! `node/src/local_path.rs`.
//!
//! | The controller writes | The node | and answers |
//! |---|---|---|
//! | `create` | creates the directory | `created` |
//! | `delete` | removes it with its contents, if the volume is released and not mounted | `deleted` |
//! | `cancel` | removes it if it is empty | `deleted` |
//!
//! While the node retries a failure, the value is `REQUEST: ERROR`. The controller removes the
//! annotation once it has used the answer.

use std::collections::BTreeSet;

use crate::node::Node;

pub(super) const CREATE: &str = "create";
pub(super) const CREATED: &str = "created";
pub(super) const DELETE: &str = "delete";
pub(super) const CANCEL: &str = "cancel";
pub(super) const DELETED: &str = "deleted";

const PREFIX: &str = "local-path.trireme.io/";
/// `true` on a Node whose agent serves requests.
const SUPPORTED: &str = "trireme.io/local-path";
/// Bounds the size of a Node that does not answer.
const REQUESTS_MAX: usize = 128;

/// The annotation of a volume.
pub(super) fn key(volume: &str) -> String {
    format!("{PREFIX}{volume}")
}

/// The volumes that a node has an annotation for, with its value.
pub(super) fn all(node: &Node) -> impl Iterator<Item = (&str, &str)> {
    let annotations = node.metadata.annotations.iter().flatten();
    annotations.filter_map(|(key, value)| Some((key.strip_prefix(PREFIX)?, value.as_str())))
}

/// The volumes whose annotation differs between two versions of a node.
pub(super) fn changed(old: Option<&Node>, new: Option<&Node>) -> Vec<String> {
    let [old, new] = [old, new].map(|node| node.into_iter().flat_map(all).collect::<BTreeSet<_>>());
    let changed = old.symmetric_difference(&new);
    changed.map(|(volume, _)| volume.to_string()).collect()
}

/// The request or answer for a volume, and the node's last error; each is empty if there is none.
pub(super) fn state<'a>(node: &'a Node, volume: &str) -> (&'a str, &'a str) {
    let value = node.annotation(&key(volume)).unwrap_or_default();
    value.split_once(": ").unwrap_or((value, ""))
}

/// Hollow nodes and stock kubelets do not serve requests.
pub(super) fn is_supported(node: &Node) -> bool {
    node.annotation(SUPPORTED) == Some("true")
}

pub(super) fn has_room(node: &Node) -> bool {
    all(node).count() < REQUESTS_MAX
}
