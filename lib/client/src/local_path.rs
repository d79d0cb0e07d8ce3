//! The marks of local-path volumes, for the provisioner, nodes, restores and `trireme volume`.
//!
//! `docs/design/volumes.md` describes the protocol.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The `provisioner` of StorageClasses, and the finalizer of their volumes.
pub const PROVISIONER: &str = "trireme.io/local-path";
/// The parent of the directories on every node.
pub const ROOT: &str = "/var/lib/trireme-volumes";
/// On a volume: who created it.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// On a volume: the node that has its directory.
pub const NODE: &str = "trireme.io/local-path-node";
/// On a volume, with any value: its directory is not kept after the deletion.
pub const ERASE: &str = "trireme.io/local-path-erase";
/// `true` on a Node whose agent serves requests.
pub const SUPPORTED: &str = "trireme.io/local-path";
/// On a Node, followed by a volume's name: a request, or its answer.
pub const REQUEST_PREFIX: &str = "local-path.trireme.io/";
/// The answer after which a released volume is deleted.
pub const DELETED: &str = "deleted";
/// On a Node whose agent keeps the directories of deleted volumes: a [`KeptList`].
pub const KEPT: &str = "trireme.io/kept-volumes";

/// The namespace of [`RETENTION_MAP`].
pub const RETENTION_NAMESPACE: &str = "kube-system";
/// The ConfigMap that tells nodes how long to keep a directory.
pub const RETENTION_MAP: &str = "trireme-kept-volumes";
/// Its only key.
pub const RETENTION_KEY: &str = "seconds";

/// Parses the value of [`RETENTION_KEY`].
pub fn parse_retention(seconds: &str) -> Option<Duration> {
    seconds.parse().ok().map(Duration::from_secs)
}

/// Whether the provisioner could have chosen this name. Such a name is safe in a path.
pub fn is_volume_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    name.starts_with("pvc-") && name.bytes().all(is_plain)
}

/// The deleted volumes whose directories a node still has. It is a report: nothing is erased or bound on its word alone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptList {
    /// The newest ones, by name.
    pub volumes: BTreeMap<String, KeptVolume>,
    /// The number of older ones.
    pub unlisted: usize,
}

/// A deleted volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptVolume {
    /// `NAMESPACE/NAME` of its last claim; empty if the node's record was damaged.
    pub claim: String,
    /// The time of the deletion by the node's clock, in RFC 3339; empty likewise.
    pub deleted: String,
}

impl KeptList {
    /// Parses the annotation [`KEPT`]; `None` if it is missing or malformed.
    pub fn parse(annotation: Option<&str>) -> Option<Self> {
        serde_json::from_str(annotation?).ok()
    }

    /// Whether the node keeps no directory.
    pub fn is_empty(&self) -> bool {
        self.volumes.is_empty() && self.unlisted == 0
    }
}
