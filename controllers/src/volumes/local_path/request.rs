//! Directory requests: annotations `local-path.trireme.io/VOLUME` on a Node. The node's half is
//! `node/src/local_path.rs`.
//!
//! | The controller writes | The node | and answers |
//! |---|---|---|
//! | `create` | creates the directory | `created` |
//! | `delete` | keeps it for a time and then erases it, if the volume is released and not mounted | `deleted` |
//! | `cancel` | removes it if it is empty | `deleted` |
//! | `reconnect` | will not erase it, if the volume has returned | `reconnected` |
//!
//! While the node retries a failure, the value is `REQUEST: ERROR`. The controller removes the
//! annotation once it has used the answer.

use std::collections::BTreeSet;

use client::local_path::{KEPT, KeptList, REQUEST_PREFIX as PREFIX, SUPPORTED};

use crate::node::Node;

pub(super) const CREATE: &str = "create";
pub(super) const CREATED: &str = "created";
pub(super) const DELETE: &str = "delete";
pub(super) const CANCEL: &str = "cancel";
pub(super) const RECONNECT: &str = "reconnect";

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

/// The deleted volumes whose directories a node lists.
pub(super) fn kept(node: &Node) -> BTreeSet<String> {
    let list = KeptList::parse(node.annotation(KEPT)).unwrap_or_default();
    list.volumes.into_keys().collect()
}

/// The volumes whose annotation differs between two versions of a node, and those that only the new one lists as kept.
pub(super) fn changed(old: Option<&Node>, new: Option<&Node>) -> Vec<String> {
    let [before, after] =
        [old, new].map(|node| node.into_iter().flat_map(all).collect::<BTreeSet<_>>());
    let changed = before.symmetric_difference(&after);
    let mut volumes = Vec::from_iter(changed.map(|(volume, _)| volume.to_string()));
    let [before, after] = [old, new].map(|node| node.and_then(|node| node.annotation(KEPT)));
    if before != after {
        let [before, after] = [old, new].map(|node| node.map(kept).unwrap_or_default());
        volumes.extend(after.difference(&before).cloned());
    }
    volumes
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
