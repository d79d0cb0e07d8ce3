//! The setting `pod-encryption`, and the objects through which masters, nodes and commands share it.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The namespace of [`CONFIG_MAP`].
pub const NAMESPACE: &str = "kube-system";
/// Records the cluster's mode. Joining machines may read it. It is absent until the setting is first given.
pub const CONFIG_MAP: &str = "trireme-pod-encryption";
/// The key of the mode in [`CONFIG_MAP`].
pub const MODE_KEY: &str = "mode";

/// On a Node, from the controllers: the mode that it must apply.
pub const MODE_ANNOTATION: &str = "trireme.io/pod-encryption";
/// On a Node, from its agent: the public key, in base64.
pub const KEY_ANNOTATION: &str = "trireme.io/wireguard-key";
/// On a Node, from its agent: why some of its encrypted traffic fails.
pub const PROBLEM_ANNOTATION: &str = "trireme.io/wireguard-problem";
/// On a Node, from an administrator: the `IP:PORT` at which other nodes reach it.
pub const ENDPOINT_ANNOTATION: &str = "trireme.io/wireguard-endpoint";

/// The pairs of nodes whose pod traffic is encrypted. A greater mode includes the lesser ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// None.
    #[default]
    Off,
    /// All but those that are known to share a region.
    Regions,
    /// All.
    All,
}

impl Mode {
    /// Reads the value in an object. An unknown one, as from a later release, is the strictest.
    pub fn of_stored(text: &str) -> Self {
        match text {
            "off" => Self::Off,
            "regions" => Self::Regions,
            _ => Self::All,
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Off => "off",
            Self::Regions => "regions",
            Self::All => "all",
        })
    }
}
