//! A node's account of its enforcement: a summary on its Node, and details on its kubelet API.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The path of the [`Report`] on the kubelet API.
pub const PATH: &str = "/networkpolicy";
/// The Node annotation with the [`NodeStatus`]. Nodes with another CNI plugin lack it.
pub const ANNOTATION: &str = "trireme.io/network-policy";

/// The mode that a node has applied, or why it has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeStatus {
    /// Denied packets are dropped.
    Enforce,
    /// Denied packets are recorded and pass.
    Audit,
    /// The node has no rules.
    Off,
    /// No API server serves policies to nodes.
    Unsupported,
    /// The node has no data yet.
    #[default]
    Pending,
    /// The rules cannot be loaded.
    Failed,
}

/// The state of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The summary.
    pub status: NodeStatus,
    /// The rules include every write up to this revision.
    pub revision: u64,
    /// Whether the node receives changes.
    pub connected: bool,
    /// The current failure of the rules, or else of the stream, or else of the audit of open connections.
    pub error: Option<String>,
    /// Namespaces whose policies are unusable or unknown, with the cause.
    pub isolated_namespaces: BTreeMap<String, String>,
    /// Recently denied traffic. In `audit` it has passed.
    pub drops: Vec<DroppedFlow>,
}

/// Denied packets of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedFlow {
    /// The sender.
    pub source: IpAddr,
    /// The receiver, after a Service's translation.
    pub destination: IpAddr,
    /// `TCP`, `UDP`, `SCTP`, or the protocol's number.
    pub protocol: String,
    /// The destination port.
    pub port: u16,
    /// The number of packets.
    pub packets: u64,
    /// In `audit`, the open connections of any age that `enforce` would end.
    #[serde(default)]
    pub open: u64,
}

impl NodeStatus {
    /// All values.
    pub const ALL: [Self; 6] = [
        Self::Enforce,
        Self::Audit,
        Self::Off,
        Self::Unsupported,
        Self::Pending,
        Self::Failed,
    ];

    /// The value of the annotation.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Enforce => "enforce",
            Self::Audit => "audit",
            Self::Off => "off",
            Self::Unsupported => "unsupported",
            Self::Pending => "pending",
            Self::Failed => "failed",
        }
    }

    /// Reads the annotation.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|status| status.as_str() == text)
    }
}
