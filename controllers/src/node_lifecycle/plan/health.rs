//! A node's readiness, and the conditions of a silent node. `heartbeats` decides whether it is silent.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::NodeCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::node::Node;

/// The conditions that are unknown once nothing is heard of a node.
const CONDITIONS: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];

/// The result of a node's health check.
#[derive(Debug, Clone, PartialEq)]
pub struct Health {
    /// The conditions to write, if the node is silent and they do not say so yet.
    pub write: Option<Vec<NodeCondition>>,
    /// The status of Ready before this check.
    pub observed: Ready,
    /// The status of Ready after it; none if there never was one and the node still has time.
    pub current: Option<Ready>,
}

/// Whether a node is ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ready {
    /// It is.
    True,
    /// It says that it is not.
    False,
    /// Nothing is heard of it.
    Unknown,
}

impl Ready {
    /// The status of a node's condition Ready.
    pub fn of(node: &Node) -> Option<Ready> {
        Some(match node.condition("Ready")?.status.as_str() {
            "True" => Ready::True,
            "False" => Ready::False,
            _ => Ready::Unknown,
        })
    }
}

/// Checks a node's health. `now` only dates the conditions.
pub fn check(node: &Node, is_silent: bool, now: Timestamp) -> Health {
    let observed = Ready::of(node);
    let created = node
        .metadata
        .creation_timestamp
        .as_ref()
        .map_or(now, |time| time.0);
    let write = (is_silent && observed.is_none_or(|ready| ready != Ready::Unknown))
        .then(|| unknown(node, created, now));
    Health {
        current: if is_silent {
            Some(Ready::Unknown)
        } else {
            observed
        },
        write,
        observed: observed.unwrap_or(Ready::Unknown),
    }
}

/// The conditions of a node of which nothing is heard, those that change.
fn unknown(node: &Node, created: Timestamp, now: Timestamp) -> Vec<NodeCondition> {
    let condition = |kind: &str| {
        let (reason, message, heartbeat) = match node.condition(kind) {
            None => (
                "NodeStatusNeverUpdated",
                "Kubelet never posted node status.",
                Some(Time(created)),
            ),
            Some(old) if old.status == "Unknown" => return None,
            Some(old) => (
                "NodeStatusUnknown",
                "Kubelet stopped posting node status.",
                old.last_heartbeat_time.clone(),
            ),
        };
        Some(NodeCondition {
            type_: kind.to_owned(),
            status: "Unknown".to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            last_heartbeat_time: heartbeat,
            last_transition_time: Some(Time(now)),
        })
    };
    CONDITIONS
        .iter()
        .filter_map(|kind| condition(kind))
        .collect()
}
